//! Caches every version of a Delta table alike: snapshots, commit times, parsed commits, and the versions that shares publish.
//! `index` does the same for files.
//!
//! A missing version is derived from the nearest cached one, by parsing only the commits between them. `delta_kernel`
//! loads it instead if one of those replaces the protocol or the metadata, or if a checkpoint lies between them.
//!
//! **Invariants:**
//! - A cached version is used only after a listing has shown the same [`ListedCommit`](crate::ListedCommit): the same object,
//!   in a log of which no file was replaced, deleted or released since.
//! - A cached version is used only while the files that it was read from can be decrypted.
//! - A version is derived only after one listing has shown both commits and all between them.
//! - Each read view of a log has its own versions and times. Parsed commits are shared by their objects. A view that only adds
//!   retained files to the live log may start from a live version, under the same rules.

mod by_version;
mod commits;
pub mod heads;
mod keys;
mod snapshots;
mod times;

pub(crate) use by_version::ByVersion;
pub(crate) use commits::CommitReader;
pub(crate) use keys::KeyCheck;
pub(crate) use times::{Bound, CommitTimes};
