//! Reads the field ids of a data file's columns from the file itself.

use super::{Site, if_readable, on_own_thread};
use crate::error::{Error, Kind};
use crate::location::key_in;
use lakeport_iceberg_format::{DataFile, avro_column_ids};
use lakeport_object::{GetRequest, RangeSpec};
use lakeport_table_read::low_level::decode_schema;
use lakeport_table_read::{StoreError, TableReader, TableRef};
use lakeport_types::ObjectKey;

/// How much of a Parquet footer or an Avro header is read. Both begin with the schema, and this
/// holds that of ten thousand columns.
const SCHEMA_BYTES_MAX: u64 = 1024 * 1024;

/// A data file, as a manifest lists it.
pub(super) struct ListedFile {
    path: String,
    format: String,
    size: u64,
}

impl ListedFile {
    pub(super) fn of(file: &DataFile<'_>) -> Self {
        let format = file.format.to_ascii_lowercase();
        Self { path: file.path.to_owned(), format, size: file.size }
    }

    /// The field ids of its top-level columns. There are none if it has no ids, is neither Parquet
    /// nor Avro, or can't be read with the server's keys.
    pub(super) async fn column_ids(
        self,
        site: Site<'_>,
        reader: &TableReader,
    ) -> Result<Vec<i32>, Error> {
        let read = match (key_in(site.location.bucket(), &self.path), self.format.as_str()) {
            (Some(key), "parquet") => self.of_parquet(site, reader, key).await,
            (Some(key), "avro") => self.of_avro(site, key).await,
            _ => Ok(Vec::new()),
        };
        Ok(if_readable(read)?.unwrap_or_default())
    }

    async fn of_parquet(
        &self,
        site: Site<'_>,
        reader: &TableReader,
        key: &str,
    ) -> Result<Vec<i32>, Error> {
        let files = reader.files_in(TableRef::new(site.location.bucket(), ""));
        let footer = match files.footer(key, self.size, SCHEMA_BYTES_MAX).await {
            Ok(Some((footer, _))) => footer,
            Ok(None) => return Ok(Vec::new()),
            Err(StoreError::Unavailable { .. }) => {
                return Err(Error::new(Kind::NotNow, "a data file can't be read now, try again"));
            }
            Err(error) => return Err(Error::invalid(format!("{}: {error}", self.path))),
        };
        let decode = move || {
            let schema = decode_schema(&footer).ok();
            let columns = schema.iter().flat_map(|schema| schema.root_schema().get_fields());
            let columns = columns.map(|column| column.get_basic_info());
            Ok(columns.filter(|column| column.has_id()).map(|column| column.id()).collect())
        };
        on_own_thread(&self.path, decode).await
    }

    async fn of_avro(&self, site: Site<'_>, key: &str) -> Result<Vec<i32>, Error> {
        let key = ObjectKey::new(key).map_err(|error| Error::invalid(error.to_string()))?;
        let mut request = GetRequest::new(site.bucket, key);
        request.range = Some(RangeSpec::FromTo(0, SCHEMA_BYTES_MAX - 1));
        let failed = |error| Error::of_file(&error, &self.path);
        let body = site.engine.get(&request).await.map_err(failed)?.body;
        let start = body.collect(SCHEMA_BYTES_MAX).await.map_err(failed)?;
        on_own_thread(&self.path, move || avro_column_ids(&*start)).await
    }
}
