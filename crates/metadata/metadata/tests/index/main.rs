//! The index machine from outside: its rows and commands as they were released.
#![allow(clippy::unwrap_used, reason = "helpers of a test binary")]

mod golden;
mod script;
