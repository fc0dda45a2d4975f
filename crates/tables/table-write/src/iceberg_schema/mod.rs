//! The Iceberg schema of a Delta table, and the field ids and metrics of data files in that schema.

mod columns;
mod layout;

pub use columns::{columns_of, field_json, iceberg_type, mapping_json};
pub use layout::{CopyLayout, copy_entry, stored_entry};
