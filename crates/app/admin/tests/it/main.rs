//! The API over a store in memory.
#![allow(clippy::unwrap_used, reason = "helpers of a test binary")]

mod backups;
mod cluster;
mod doctor;
mod document;
mod expansion;
mod leaving;
mod nodes;
mod providers;
mod recipients;
mod rights;
mod shares;
mod signing_key;
mod stopping;
mod table_access;
mod world;
