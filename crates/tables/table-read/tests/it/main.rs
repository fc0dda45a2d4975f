//! Tables in memory, written by hand or by other writers, and what is read of them.
#![allow(clippy::unwrap_used, reason = "helpers of a test binary")]

mod changes;
mod checkpoints;
mod delta_schema;
mod history;
mod hostile;
mod iceberg;
mod index;
mod listings;
mod log_files;
mod logs;
mod matching;
mod mutated;
mod pruning;
mod slow_clients;
mod support;
mod versions;
