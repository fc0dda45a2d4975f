//! The one way to read a Parquet file.
//!
//! The `parquet` crate recurses as deep as a schema goes, allocates what a file states, and decodes a fixed number of rows
//! at once, whatever their size. [`open_parquet`] checks the footer first, [`read_pages`] checks each page header, and
//! [`Batches`] and [`read_values`] limit a batch by its decoded bytes. `clippy.toml` refuses the crate's own entry points everywhere else.

mod batches;
mod encodings;
mod footer;
mod meter;
mod page_size;
mod pages;
#[cfg(test)]
mod tests;
mod thrift;
mod values;

pub use batches::{Batches, row_group_rows};
pub use footer::{decode_footer, decode_schema, open_parquet, read_footer, read_footer_to_rewrite};
pub use pages::{read_pages, read_pages_with_statistics};
pub use values::read_values;

use parquet::errors::ParquetError;

fn invalid(what: impl Into<String>) -> ParquetError {
    ParquetError::General(what.into())
}
