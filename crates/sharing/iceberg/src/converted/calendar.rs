//! Refuses files with early dates in Spark's legacy calendar, whose marks Iceberg readers ignore.

use lakeport_table_read::Error;
use lakeport_table_read::low_level::{Calendar, Files, Windows};
use parquet::file::metadata::ParquetMetaData;
use serde_json::Value;
use std::sync::Arc;

/// The paths of the columns whose lowest value in the Delta log is a timestamp after 1900. A footer has no bounds for
/// INT96, so without these every such column would have to be decoded.
#[derive(Default)]
pub(super) struct ModernColumns(Vec<Vec<String>>);

impl ModernColumns {
    pub(super) fn of(stats: Option<&str>) -> Self {
        let mut modern = Self::default();
        if let Some(Ok(stats)) = stats.map(serde_json::from_str::<Value>) {
            modern.add(&stats["minValues"], &mut Vec::new());
        }
        modern
    }

    fn add(&mut self, lowest: &Value, path: &mut Vec<String>) {
        let time = lowest.as_str().filter(|text| text.get(10..11) == Some("T"));
        let year = time.and_then(|time| time.split('-').next()?.parse::<u16>().ok());
        if year.is_some_and(|year| year > 1900) {
            self.0.push(path.clone());
        }
        for (name, inner) in lowest.as_object().into_iter().flatten() {
            path.push(name.clone());
            self.add(inner, path);
            path.pop();
        }
    }

    /// Fails with [`Error::Unsupported`] if Iceberg readers would get other dates from a file than Spark.
    pub(super) fn check(
        &self,
        files: &Files,
        key: &str,
        size: u64,
        footer: &ParquetMetaData,
    ) -> Result<(), Error> {
        let calendar = Calendar::of(footer);
        if !calendar.is_legacy() {
            return Ok(());
        }
        let uri = format!("s3://{}/{key}", files.table.bucket);
        let file = Arc::new(files.parquet_in(&uri, size, Windows::default())?);
        let shifted = calendar.shifted_column(&file, &|path| self.0.iter().any(|own| own == path));
        match shifted.map_err(|error| file.explain(&error))? {
            Some(column) => Err(Error::Unsupported { what: Calendar::warning(&column) }),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ModernColumns;

    #[test]
    fn only_a_lowest_timestamp_after_1900_saves_the_check() {
        let stats = r#"{"minValues": {"a": "0001-01-01T00:00:00.000Z", "b": "1900-01-01T00:30:00.000+01:00",
            "c": "-2020-01-01T00:00:00.000Z", "d": null, "s": {"at": "2026-01-01T00:00:00.000Z"}}}"#;
        assert_eq!(ModernColumns::of(Some(stats)).0, [["s", "at"]]);
        assert!(ModernColumns::of(Some("{")).0.is_empty());
    }
}
