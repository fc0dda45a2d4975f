//! Connects the table crates to this store: the object engine as their [`TableStore`](lakeport_table_read::TableStore), and
//! the catalog's tables as states that they can read.
//!
//! **Invariant:** the table crates know neither the engine nor the metadata, so they compile beside both.

mod catalog;
mod engine;

pub use catalog::CatalogTable;
pub use engine::EngineTableStore;
