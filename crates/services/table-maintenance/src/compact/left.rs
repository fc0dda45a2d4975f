//! Collects the files that compaction could not rewrite, and reports them in the run's status.

use lakeport_catalog::extension::{Error, Kind};
use lakeport_table_read::{Error as TableError, location_remedy};
use lakeport_table_write::{SkipReason, Skipped, SurveyedFile};
use lakeport_types::{ErrorClass, HasClass};
use std::collections::{BTreeMap, HashMap};

/// The most reasons that a status lists. Files from the same writer tend to share one.
const REASONS_MAX: usize = 5;

/// The files that a run has left unchanged. The run does not retry them.
#[derive(Default)]
pub(super) struct LeftFiles {
    /// The table's path as CLI commands take it, after the alias.
    pub(super) table: String,
    /// Files that the last survey could not read at all.
    pub(super) skipped: BTreeMap<SkipReason, Skipped>,
    /// The number of files whose rewrite the last pass discarded, because a concurrent writer
    /// changed them or the table.
    pub(super) n_overtaken: u64,
    /// The number of equality delete files that were surveyed and are still needed.
    pub(super) n_equality_files: u64,
    /// The reason for each file, by URI.
    files: HashMap<Box<str>, String>,
    /// The first error that fails the run.
    failure: Option<Error>,
}

impl LeftFiles {
    pub(super) fn has(&self, file: &SurveyedFile) -> bool {
        self.files.contains_key(&file.uri)
    }

    /// Records a file. One that can't be rewritten without loss, or that ends a worker, causes a
    /// warning. A damaged one fails the run.
    pub(super) fn add(&mut self, file: &SurveyedFile, why: &TableError) {
        let reason = match why {
            TableError::Unsupported { what } | TableError::Inaccessible { what } => what.clone(),
            TableError::Undecodable { path, why } if file.uri.ends_with(path.as_str()) => {
                format!("it can't be decoded: {why}")
            }
            // It names a delete file.
            TableError::Undecodable { .. } => why.to_string(),
            other => {
                let message = format!("'{}': {other}", file.uri);
                self.failure.get_or_insert_with(|| Error::invalid(message));
                other.to_string()
            }
        };
        self.files.insert(file.uri.clone(), reason);
    }

    /// Records a group of files that failed together, and fails the run.
    pub(super) fn fail<'a>(
        &mut self,
        files: impl IntoIterator<Item = &'a SurveyedFile>,
        why: &TableError,
    ) {
        let failure = self.explain(why);
        self.failure.get_or_insert(failure);
        let files = files.into_iter();
        self.files.extend(files.map(|file| (file.uri.clone(), why.to_string())));
    }

    /// Converts an error from reading the table into the run's error.
    pub(super) fn explain(&self, error: &TableError) -> Error {
        match (error, error.class()) {
            (TableError::OutsidePath { path }, _) => {
                Error::invalid(format!("'{path}': {}", self.outside(path)))
            }
            (_, ErrorClass::InvalidInput) => Error::invalid(error.to_string()),
            (_, ErrorClass::Unavailable | ErrorClass::Throttled) => {
                Error::new(Kind::NotNow, error.to_string())
            }
            _ => Error::new(Kind::Internal, error.to_string()),
        }
    }

    fn outside(&self, uri: &str) -> String {
        let remedy = location_remedy(&self.table, uri);
        format!("it is outside the table's locations; {remedy}")
    }

    /// Returns the run's warning, which is empty if no file was left. Fails with the first failure
    /// that was recorded.
    pub(super) fn end(self) -> Result<String, Error> {
        if let Some(failure) = self.failure {
            return Err(failure);
        }
        // For each reason, find the first file by URI and count the files.
        let mut reasons: BTreeMap<&str, (&str, u64)> = BTreeMap::new();
        for (uri, why) in &self.files {
            let uri: &str = uri;
            let (first, n_files) = reasons.entry(why).or_insert((uri, 0));
            *first = uri.min(*first);
            *n_files += 1;
        }
        let skipped = self.skipped.iter().map(|(reason, files)| {
            let why = match reason {
                SkipReason::Outside => self.outside(&files.example),
                SkipReason::Format => "it is not Parquet; rewrite it with an engine".to_owned(),
                SkipReason::Encrypted => "it is encrypted; rewrite it with an engine".to_owned(),
            };
            line(&files.example, files.n_files, &why)
        });
        let others = reasons.iter().take(REASONS_MAX);
        let others = others.map(|(why, (first, n_files))| line(first, *n_files, why));
        let mut lines: Vec<String> = skipped.chain(others).collect();
        let unnamed = reasons.values().skip(REASONS_MAX);
        if let n_files @ 1.. = unnamed.map(|(_, n_files)| n_files).sum::<u64>() {
            lines.push(format!("{n_files} more files for other reasons"));
        }
        if let n_files @ 1.. = self.n_overtaken {
            lines.push(format!(
                "{n_files} files, because a concurrent writer changed them or the table's schema; run it again"
            ));
        }
        if let n_files @ 1.. = self.n_equality_files {
            lines.push(format!(
                "{n_files} equality delete files, because they apply to data files that this run has left"
            ));
        }
        Ok(if lines.is_empty() {
            String::new()
        } else {
            format!("not compacted: {}", lines.join("; "))
        })
    }
}

fn line(first: &str, n_files: u64, why: &str) -> String {
    match n_files {
        0 | 1 => format!("'{first}': {why}"),
        _ => format!("'{first}' and {} more: {why}", n_files - 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_iceberg_format::PartitionKey;

    fn file(name: &str) -> SurveyedFile {
        SurveyedFile {
            uri: name.into(),
            size: 1,
            n_records: 1,
            sequence_number: 1,
            spec_id: 0,
            partition: PartitionKey::default(),
            manifest: "m".into(),
            is_due: false,
            needs_repair: false,
            is_misplaced: false,
            first_row_id: None,
            sort_order_id: None,
        }
    }

    fn unsupported(what: &str) -> TableError {
        TableError::Unsupported { what: what.to_owned() }
    }

    #[test]
    fn the_warning_groups_files_by_reason() {
        assert_eq!(LeftFiles::default().end(), Ok(String::new()));
        let mut left = LeftFiles::default();
        for name in ["c", "a", "b"] {
            left.add(&file(name), &unsupported("no ids"));
        }
        left.add(&file("d"), &unsupported("old times"));
        assert!(left.has(&file("d")) && !left.has(&file("e")));
        let expected = "not compacted: 'a' and 2 more: no ids; 'd': old times";
        assert_eq!(left.end().as_deref(), Ok(expected));
    }

    #[test]
    fn damage_is_a_failure() {
        let mut left = LeftFiles::default();
        left.add(&file("a"), &unsupported("no ids"));
        let what = "it is cut off".to_owned();
        left.add(&file("b"), &TableError::InvalidMetadata { what });
        let message = left.end().unwrap_err().message;
        assert!(message.starts_with("'b': ") && message.ends_with("it is cut off"));

        let mut left = LeftFiles::default();
        left.fail([&file("a"), &file("b")], &unsupported("a strange column"));
        assert!(left.has(&file("b")));
        assert!(left.end().is_err());
    }
}
