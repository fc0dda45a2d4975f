use super::columns::{ColumnReader, WantedColumn};
use super::deletes::DeleteFile;
use super::files::Files;
use crate::error::Error;
use arrow::array::{Array, AsArray};
use arrow::datatypes::Int64Type;
use lakeport_iceberg_format::DeletedRows;
use std::collections::HashMap;

/// What a file of deleted positions holds, by the data files that it names.
#[derive(Debug, Default)]
pub(crate) struct Positions(HashMap<Box<str>, DeletedRows>);

impl Positions {
    pub(crate) fn read(files: &Files, file: &DeleteFile) -> Result<Self, Error> {
        let wanted = [
            WantedColumn { id: 2_147_483_546, name: Some("file_path") },
            WantedColumn { id: 2_147_483_545, name: Some("pos") },
        ];
        let invalid = || {
            let what = format!("'{}' is not a position delete file", file.uri);
            Error::invalid_metadata(what)
        };
        let mut reader = ColumnReader::of_deletes(files, file, &wanted)?;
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
