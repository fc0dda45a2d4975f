//! Column lists, masks, filters and plain Parquet for shared tables, and the cache of rewritten files.
//!
//! [`Rewriter::resolve`] binds a table to a recipient and to its published version (`rules`).
//! [`Rewriter::open`] then gives a [`SourceTable`], whose metadata and files can be read only through its [`TableView`]. For
//! one version of a table the view has a plan (`plan`): which columns and rows recipients get. Each source file is then
//! listed as it is, left out, served in part under a generated footer (`spliced`),
//! or replaced by a rewritten copy (`copies`). Copies are objects of a hidden bucket (`cache`),
//! named by a keyed hash of all that determines their bytes. Those that are wanted together (`passes`) come of one
//! reading of their source (`split`) and share objects (`packs`). They end with their source (`erasure`). While the cache can't
//! be written, each node makes them in memory (`unstored`). What recipients were told is recorded (`reads`), so that they can
//! continue (`continuity`) in lists whose order lasts (`slots`).
//!
//! **Invariants:** whatever can't be evaluated exactly is refused. A view's metadata, paths, sizes and statistics are
//! made only of what it shares. A URL yields the bytes that it was issued for, or an error.

mod binding;
mod cache;
mod changes;
mod columns;
mod continuity;
mod convert;
mod copies;
mod decision;
mod delegate;
mod downloads;
mod epoch;
mod erasure;
mod estimate;
mod eviction;
mod file_plan;
mod files;
mod filter;
mod fingerprint;
mod hints;
mod iceberg;
mod known_partitions;
mod mask;
mod numbering;
mod output;
mod packs;
mod parts;
mod passes;
mod patched;
mod placeholder;
mod plan;
mod prefill;
mod prepare;
mod preview;
mod progress;
mod projection;
mod reads;
mod resets;
mod retention;
mod rewriter;
mod rules;
mod schema;
mod slots;
mod source;
mod spliced;
mod split;
mod surplus;
mod table;
#[cfg(test)]
mod tests;
mod times;
mod unchanged;
mod unstored;
mod view;

pub use epoch::{Epoch, Reading};
pub use erasure::Erased;
pub use estimate::CopyEstimate;
pub use files::{SourceBatch, SourceFiles, SourceItem};
pub use filter::parameters;
pub use iceberg::{IcebergCopies, SnapshotChain};
pub use preview::{Export, ExportFormat, MaskedField, Preview, TableNotes};
pub use progress::CopyProgress;
pub use reads::Reader;
pub use retention::{RetainedBytes, iceberg_sources, locations_of};
pub use rewriter::Rewriter;
pub use rules::{ResolvedTable, has_hash_mask};
pub use schema::KeptTypes;
pub use slots::Label;
pub use table::SourceTable;
pub use view::{ChangesView, ListedFiles, TableView};

use lakeport_table_read::Error;

fn internal(error: impl std::fmt::Display) -> Error {
    let what = error.to_string();
    Error::Internal { what }
}
