//! The public suite over every implementation, and what is special about each.
#![allow(unreachable_pub, clippy::unwrap_used, reason = "helpers of a test binary")]

mod local;
mod memory;
mod remote;
