//! Reads and trims the change logs of the index groups, and describes changes as S3 events.
//!
//! Each group logs its own changes. A reader merges the logs by commit order, which keeps the order of a key's changes
//! even when its range has moved. The design is in `docs/internals/adr/0022-replication.md`.
//!
//! **Invariant:** a reader learns of every row that it has missed.

mod logs;
mod queues;
mod reader;
pub mod s3_event;
mod trim;
mod watch;

pub use logs::{Heads, Logs, Positions};
pub use queues::Queues;
pub use reader::{Page, Reader};
pub use watch::Watch;
