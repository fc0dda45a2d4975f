//! Saves what files were mapped to in the rewrite cache, so that a node that has lost or never had them in memory need not look at
//! each file again. Format: `docs/internals/formats/rewrite-cache.md`.
//!
//! Marks mean nothing after a restart or on another node, so a saved file is validated in another way, once, when it is loaded:
//!
//! - It names its source objects with their commit orders, and one ordered scan compares those with the current ones (`scan`).
//! - Its segment is named after the *generation* of the table's entries, which ends when one of them is deleted (`segments`).
//!
//! From then on it is cached under the marks that were taken before the load, like a file that was just mapped.

mod load;
mod record;
mod saver;
mod scan;
mod segments;

pub(crate) use load::load;
pub use saver::Saver;
pub(crate) use saver::Unsaved;
