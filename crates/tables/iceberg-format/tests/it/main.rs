//! Metadata read, changed and written, through the public API only.

#![allow(clippy::unwrap_used)] // helpers of tests panic as tests do

mod avro;
mod creating;
mod evolution;
mod expiry;
mod foreign;
mod histories;
mod hostile;
mod json;
mod logs;
mod manifests;
mod reading;
mod requirements;
mod sizes;
mod support;
mod updates;
mod views;
