//! The API over metadata and tables in memory, asked as clients ask it.
#![allow(clippy::unwrap_used, reason = "helpers of a test binary")]

mod catalog;
mod changes;
mod formats;
mod holders;
mod iceberg;
mod lists;
mod negotiation;
mod pages;
mod queries;
mod recipients;
mod refresh;
mod streams;
mod support;
mod versions;
