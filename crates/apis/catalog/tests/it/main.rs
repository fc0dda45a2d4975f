//! The catalog over metadata and drives in memory, asked as clients ask it.
#![allow(clippy::unwrap_used, reason = "helpers of a test binary")]

mod branches;
mod commits;
mod config;
mod delta_entries;
#[allow(dead_code, reason = "shared with the tests of maintenance")]
mod engine;
mod faults;
mod leaving;
mod locations;
#[allow(dead_code, reason = "shared with the tests of maintenance")]
mod lossy;
mod messages;
mod namespaces;
mod once;
mod relocation;
mod repeats;
mod rights;
mod room;
mod signing;
mod staging;
#[allow(dead_code, reason = "shared with the tests of maintenance")]
mod support;
mod tables;
mod transactions;
mod undrop;
mod views;
mod warehouses;
mod wiring;
