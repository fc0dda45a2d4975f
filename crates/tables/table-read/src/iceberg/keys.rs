//! The values that equality deletes compare, in a form in which equal values have equal bytes.

use super::columns::{ColumnReader, WantedColumn};
use super::equality::{KeyColumns, Told, as_common, common_type, comparison_type, is_comparable};
use super::fallbacks::NAME_MAPPING;
use super::files::Files;
use super::footers::NameMapping;
use crate::error::Error;
use crate::limits::RESULT_BYTES_MAX;
use crate::worker::{Blob, Host, Task};
use arrow::array::{ArrayRef, RecordBatch, UInt32Array, new_null_array};
use arrow::compute::take;
use arrow::datatypes::DataType;
use arrow::error::ArrowError;
use arrow::row::{RowConverter, Rows, SortField};
use arrow_ipc::reader::StreamReader;
use arrow_ipc::writer::StreamWriter;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Bytes of keys that a worker sends in one message.
const MESSAGE_BYTES: usize = 256 * 1024;

/// The compared columns of one data or delete file.
pub(super) struct KeyFile<'a> {
    pub(super) uri: &'a str,
    pub(super) size: u64,
    /// A delete file must have all compared columns.
    pub(super) is_delete_file: bool,
    pub(super) compared: &'a BTreeSet<i32>,
    pub(super) columns: &'a KeyColumns,
    pub(super) told: &'a Told<'a>,
    /// The types to compare in, if another file has settled them.
    pub(super) settled: &'a [DataType],
}

/// Decodes the keys of a file in this process, which must be a worker.
pub(super) struct Keys<'a> {
    uri: &'a str,
    reader: ColumnReader,
    pub(super) kinds: Vec<DataType>,
    /// For each column that the file lacks, the value of all rows, unless that is null.
    lacking: Vec<Option<ArrayRef>>,
    converter: RowConverter,
}

impl<'a> Keys<'a> {
    pub(super) fn open(files: &Files, file: &KeyFile<'a>) -> Result<Self, Error> {
        let KeyFile { uri, size, is_delete_file, compared, columns, told, settled } = *file;
        let wanted = compared.iter().map(|id| WantedColumn { id: *id, name: None });
        let wanted: Vec<WantedColumn> = wanted.collect();
        let reader = ColumnReader::open(files, uri, size, &wanted, told.mapping)?;
        if !reader.has_ids() && told.mapping.is_none() {
            let what = format!(
                "equality deletes can't be applied, because '{uri}' has no field ids; if it is a data \
                 file, set the table property {NAME_MAPPING}"
            );
            return Err(Error::Unsupported { what });
        }
        let mut kinds = Vec::new();
        let mut lacking = Vec::new();
        for (at, id) in compared.iter().enumerate() {
            let unsupported = |problem: String| Error::Unsupported {
                what: format!("equality deletes compare the column with id {id}, which {problem}"),
            };
            // A dropped column may be in none of the schemas that the table still has.
            let column = columns.get(id);
            let stored = reader.stored_type(at);
            let kind = settled.get(at).cloned();
            let kind = kind.or_else(|| common_type(column?.kind));
            let kind = kind.or_else(|| comparison_type(stored?));
            let kind =
                kind.ok_or_else(|| unsupported(format!("has no primitive type in '{uri}'")))?;
            if let Some(stored) = stored.filter(|stored| !is_comparable(stored, &kind)) {
                return Err(unsupported(format!("is {kind}, but {stored} in '{uri}'")));
            }
            let value = told.values.get(id).filter(|_| stored.is_none());
            if value.is_none() && stored.is_none() && column.is_some_and(|c| c.has_default) {
                return Err(unsupported(format!("has a default value that '{uri}' lacks")));
            }
            let value = value.map(|value| as_common(value, &kind)).transpose();
            lacking.push(value.map_err(|error| broken(uri, &error))?);
            kinds.push(kind);
        }
        if is_delete_file && !reader.has_all() {
            return Err(Error::invalid_metadata(format!("'{uri}' lacks its equality columns")));
        }
        let fields = kinds.iter().cloned().map(SortField::new).collect();
        Ok(Self {
            uri,
            reader,
            kinds,
            lacking,
            converter: RowConverter::new(fields).map_err(|error| broken(uri, &error))?,
        })
    }

    /// The next rows, each as the bytes of its values.
    pub(super) fn next(&mut self) -> Result<Option<Rows>, Error> {
        let Some(batch) = self.reader.next() else {
            return Ok(None);
        };
        let (n_rows, columns) = batch?;
        let columns = columns.into_iter().zip(&self.kinds).zip(&self.lacking);
        let columns = columns.map(|((column, kind), lacking)| match (column, lacking) {
            (Some(column), _) => as_common(&column, kind),
            (None, Some(value)) => take(value, &UInt32Array::from(vec![0; n_rows]), None),
            (None, None) => Ok(new_null_array(kind, n_rows)),
        });
        let columns: Result<Vec<ArrayRef>, ArrowError> = columns.collect();
        let rows = columns.and_then(|columns| self.converter.convert_columns(&columns));
        rows.map(Some).map_err(|error| broken(self.uri, &error))
    }
}

fn broken(uri: &str, error: &ArrowError) -> Error {
    Error::invalid_metadata(format!("the values of '{uri}' can't be compared: {error}"))
}

impl KeyFile<'_> {
    /// Has a worker decode the keys, and passes each to `each`. Returns the types in which they are compared.
    pub(super) fn read_in_worker(
        &self,
        files: &Files,
        mut each: impl FnMut(&[u8]) -> Result<(), Error>,
    ) -> Result<Vec<DataType>, Error> {
        let columns = self.compared.iter().filter_map(|id| Some((*id, *self.columns.get(id)?)));
        let values = self.told.values.iter().map(|(id, value)| Ok((*id, encode(value)?)));
        let mut running = files.start(&ReadKeys {
            uri: self.uri.to_owned(),
            size: self.size,
            is_delete_file: self.is_delete_file,
            compared: self.compared.clone(),
            columns: columns.collect(),
            mapping: self.told.mapping.cloned(),
            values: values.collect::<Result<_, ArrowError>>().map_err(internal)?,
            settled: self.settled.iter().map(DataType::to_string).collect(),
        })?;
        while let Some(message) = running.receive()? {
            let mut rest = &message.body[..];
            while let Some((len, after)) = rest.split_first_chunk() {
                let split = after.split_at_checked(u32::from_le_bytes(*len) as usize);
                let (key, after) = split.ok_or_else(|| internal("a key is truncated"))?;
                each(key)?;
                rest = after;
            }
        }
        parse_types(&running.finish()?)
    }
}

/// Sends the keys of a [`KeyFile`], each after its length, and returns their types.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReadKeys {
    uri: String,
    size: u64,
    is_delete_file: bool,
    compared: BTreeSet<i32>,
    columns: KeyColumns,
    mapping: Option<NameMapping>,
    /// [`Told::values`], in Arrow's IPC format.
    values: Vec<(i32, Blob)>,
    settled: Vec<String>,
}

impl Task for ReadKeys {
    const NAME: &'static str = "equality-keys";
    type Output = Vec<String>;

    fn variant(&self) -> String {
        format!("{:?}", self.compared)
    }

    fn run(self, host: &Host) -> Result<Vec<String>, Error> {
        let values = self.values.iter().map(|(id, value)| Ok((*id, decode(value)?)));
        let values = values.collect::<Result<_, Error>>()?;
        let file = KeyFile {
            uri: &self.uri,
            size: self.size,
            is_delete_file: self.is_delete_file,
            compared: &self.compared,
            columns: &self.columns,
            told: &Told { mapping: self.mapping.as_ref(), values },
            settled: &parse_types(&self.settled)?,
        };
        let mut keys = Keys::open(host.files(), &file)?;
        let object_key = host.files().key(&self.uri)?;
        let mut body = Vec::new();
        while let Some(rows) = keys.next()? {
            for row in &rows {
                let key: &[u8] = row.as_ref();
                let len = u32::try_from(key.len()).ok().filter(|_| key.len() <= RESULT_BYTES_MAX);
                let len = len.ok_or_else(|| Error::Undecodable {
                    path: object_key.to_owned(),
                    why: format!("one of its keys takes more than {} MiB", RESULT_BYTES_MAX >> 20),
                })?;
                body.extend_from_slice(&len.to_le_bytes());
                body.extend_from_slice(key);
                if body.len() >= MESSAGE_BYTES {
                    host.send(&(), &body)?;
                    body.clear();
                }
            }
        }
        host.send(&(), &body)?;
        Ok(keys.kinds.iter().map(DataType::to_string).collect())
    }
}

fn encode(value: &ArrayRef) -> Result<Blob, ArrowError> {
    let batch = RecordBatch::try_from_iter_with_nullable([("value", value.clone(), true)])?;
    let mut writer = StreamWriter::try_new(Vec::new(), batch.schema_ref())?;
    writer.write(&batch)?;
    Ok(Blob(writer.into_inner()?.into()))
}

fn decode(value: &Blob) -> Result<ArrayRef, Error> {
    let mut reader = StreamReader::try_new(&value.0[..], None).map_err(internal)?;
    let batch = reader.next().ok_or_else(|| internal("a value is missing"))?;
    Ok(batch.map_err(internal)?.column(0).clone())
}

fn parse_types(names: &[String]) -> Result<Vec<DataType>, Error> {
    names.iter().map(|name| name.parse().map_err(internal)).collect()
}

fn internal(error: impl ToString) -> Error {
    Error::Internal { what: error.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_iceberg_format::SimpleType as S;

    #[test]
    fn the_types_of_keys_survive_as_text() {
        let decimal = S::Decimal { precision: 9, scale: 2 };
        let times = [S::Date, S::Time, S::Timestamp, S::TimestampTz, S::TimestampTzNs];
        let all = [S::Boolean, S::Long, S::Double, decimal, S::String, S::Uuid].into_iter();
        let kinds: Vec<_> = all.chain(times).map(|kind| common_type(kind).unwrap()).collect();
        let names: Vec<_> = kinds.iter().map(DataType::to_string).collect();
        assert_eq!(parse_types(&names), Ok(kinds));
    }
}
