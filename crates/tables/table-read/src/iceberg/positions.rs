use super::columns::{ColumnReader, WantedColumn};
use super::deletes::DeleteFile;
use super::files::{Files, explain};
use crate::error::Error;
use crate::limits::RESULT_BYTES_MAX;
use crate::worker::{Blob, Host, Task};
use arrow::array::{Array, AsArray};
use arrow::datatypes::Int64Type;
use lakeport_iceberg_format::DeletedRows;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;

/// What a file of deleted positions holds, by the data files that it names.
#[derive(Debug, Default)]
pub(crate) struct Positions(HashMap<Box<str>, DeletedRows>);

/// Returns the rows that a position delete file names in each data file, as deletion vectors.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReadPositions {
    uri: Box<str>,
    size: u64,
}

impl Task for ReadPositions {
    const NAME: &'static str = "position-deletes";
    type Output = Vec<(Box<str>, Blob)>;

    fn run(self, host: &Host) -> Result<Self::Output, Error> {
        let positions = Positions::decode(host.files(), &self)?;
        if positions.memory() > RESULT_BYTES_MAX {
            let what = format!(
                "a delete file whose positions take more than {} MiB (its owner can apply them with an engine's rewrite_data_files)",
                RESULT_BYTES_MAX >> 20
            );
            return Err(Error::Unsupported { what });
        }
        let vectors = positions.0.into_iter();
        Ok(vectors.map(|(path, rows)| (path, Blob(rows.to_blob().into()))).collect())
    }
}

impl Positions {
    /// Has a worker decode a delete file.
    pub(crate) fn read(files: &Files, file: &DeleteFile) -> Result<Self, Error> {
        let vectors = files.run(&ReadPositions { uri: file.uri.clone(), size: file.size })?;
        let rows = vectors.into_iter().map(|(path, Blob(vector))| {
            let rows = DeletedRows::from_blob(&vector);
            Ok((path, rows.map_err(|error| explain(&file.uri, error))?))
        });
        rows.collect::<Result<_, Error>>().map(Self)
    }

    fn decode(files: &Files, file: &ReadPositions) -> Result<Self, Error> {
        let wanted = [
            WantedColumn { id: 2_147_483_546, name: Some("file_path") },
            WantedColumn { id: 2_147_483_545, name: Some("pos") },
        ];
        let invalid = || {
            let what = format!("'{}' is not a position delete file", file.uri);
            Error::invalid_metadata(what)
        };
        let mut reader = ColumnReader::open(files, &file.uri, file.size, &wanted, None)?;
        let mut this = Self::default();
        while let Some(batch) = reader.next() {
            let (n_rows, columns) = batch?;
            let [Some(paths), Some(positions)] = &columns[..] else {
                return Err(invalid());
            };
            let paths = paths.as_string_opt::<i32>().ok_or_else(invalid)?;
            let positions = positions.as_primitive_opt::<Int64Type>().ok_or_else(invalid)?;
            if paths.null_count() + positions.null_count() > 0 {
                return Err(invalid());
            }
            // Rows are sorted by file, so each file is looked up once for many of them.
            let mut start = 0;
            while start < n_rows {
                let path = paths.value(start);
                let same = (start..n_rows).take_while(|at| paths.value(*at) == path);
                let end = start + same.count();
                let rows = positions.values()[start..end].iter();
                let rows: Result<Vec<u64>, _> = rows.map(|row| u64::try_from(*row)).collect();
                let rows = rows.map_err(|_| invalid())?;
                match this.0.get_mut(path) {
                    Some(known) => known.extend(rows),
                    None => {
                        this.0.insert(path.into(), rows.into_iter().collect());
                    }
                }
                start = end;
            }
        }
        Ok(this)
    }

    /// The rows of a data file.
    pub(crate) fn of(&self, uri: &str) -> Option<&DeletedRows> {
        self.0.get(uri)
    }

    /// Bytes of memory, about.
    pub(crate) fn memory(&self) -> usize {
        let files = self.0.iter();
        files.map(|(path, rows)| path.len() + rows.memory() + 128).sum()
    }
}
