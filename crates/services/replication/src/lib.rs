//! The readers of the change log: replication to a standby or to S3, and event delivery to webhooks.
//!
//! The control leader runs one `sender` for each replica, and hands its transfers to all nodes. A replica is a `target`:
//! a `standby` behind HTTP, or an off-site backup. The design is in `docs/internals/adr/0022-replication.md`.
//!
//! **Invariants:** a pointer reaches a replica after the files that it names, and a delete after the pointer that
//! stops naming its file. Nothing is acknowledged to the log before the replica has it.

mod access;
mod config;
mod discard;
mod erase;
mod error;
mod jobs;
mod keys;
mod manage;
mod node;
mod peers;
mod promotion;
mod rebuild;
mod restore;
mod roles;
mod rows;
mod sender;
mod standby;
mod status;
mod target;
#[cfg(test)]
mod tests;
mod timeline;
mod verify;
mod versions;
mod webhooks;
mod wire;

pub use config::REPLICA;
pub use error::Error;
pub use manage::NewReplica;
pub use node::{Deps, Replication, SimulatedNetwork};
pub use promotion::Promotion;
