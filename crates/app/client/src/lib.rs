//! The client side of every command: aliases, signed requests to a store, errors and output.
//!
//! A command sends signed requests ([`store`]) to the admin API ([`api`]), to the Iceberg catalog ([`catalog`]) or to S3
//! ([`s3`]), and prints the response ([`output`]). Nothing is kept between two commands but the aliases ([`alias_file`]).

pub mod alias_file;
pub mod api;
pub mod catalog;
pub mod change;
pub mod confirm;
mod context;
pub mod conversions;
pub mod credentials;
pub mod error;
pub mod names;
pub mod outlook;
pub mod output;
pub mod progress;
pub mod region;
pub mod registration;
pub mod s3;
pub mod store;
pub mod words;

pub use change::ChangeOptions;
pub use context::{Context, Task, alias_of, block_on, block_on_all_cpus};
pub use error::ClientError;
pub use lakeport_diagnostics::Advice;
pub use output::Output;
pub use store::Trust;
