//! The API over a store in memory, asked over a socket.
#![allow(clippy::unwrap_used, reason = "helpers of a test binary")]

mod live_tables;
mod requests;
mod rights;
mod signatures;
mod sts;
mod world;
