//! Backups of the metadata: their format and encryption, where they are kept, what makes one consistent, and how a
//! restore fits one to the drives that survive. `docs/internals/formats/backup.md` has the bytes.
//!
//! **Invariants:** a backup exists only once its manifest does, which is written last. No byte of it is used before it
//! is authenticated. A store can write backups but not read them. A restore plan depends only on the backup and the
//! surveys, so every node computes the same one.

mod access_snapshot;
mod archive;
mod error;
mod key;
mod location;
mod manifest;
mod repository;
pub mod restore;

pub use access_snapshot::{AccessSnapshot, NewestAccess};
pub use archive::{Files, Reader, Writer, verify};
pub use error::Error;
pub use key::{BackupKey, Recipient};
pub use location::{Location, S3Options};
pub use manifest::{BackupId, Summary, print_time};
pub use repository::{Listed, Repository};
