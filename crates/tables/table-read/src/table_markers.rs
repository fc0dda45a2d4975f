//! Recognises tables by the names of their metadata files, so that whoever deletes files in a folder can spare the other
//! tables in it.

/// A kind of table that keeps its metadata beside its data files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableKind {
    /// `_delta_log/`
    Delta,
    /// `.hoodie/`
    Hudi,
    /// `metadata/*.metadata.json`
    Iceberg,
    /// `schema/schema-N` and `snapshot/snapshot-N`
    Paimon,
    /// `_spark_metadata/`, the log of a Structured Streaming file sink.
    SparkStream,
}

impl TableKind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Delta => "Delta Lake",
            Self::Hudi => "Hudi",
            Self::Iceberg => "Iceberg",
            Self::Paimon => "Paimon",
            Self::SparkStream => "Spark streaming",
        }
    }
}

/// If `path` is a metadata file of a table: the table's folder and kind. The folder is a prefix of `path`: empty, or
/// ending with a slash.
pub fn table_of_marker(path: &str) -> Option<(&str, TableKind)> {
    let mut start = 0;
    while let Some((folder, below)) = path[start..].split_once('/') {
        let is_numbered = |prefix: &str| {
            let number = below.strip_prefix(prefix);
            number.is_some_and(|number| number.parse::<u64>().is_ok())
        };
        let kind = match folder {
            "_delta_log" => Some(TableKind::Delta),
            ".hoodie" => Some(TableKind::Hudi),
            // Converting a stream's output to another format leaves this log behind in the table's own folder.
            "_spark_metadata" if start > 0 => Some(TableKind::SparkStream),
            // Compressed files may have another suffix after this one.
            "metadata" if !below.contains('/') && below.contains(".metadata.json") => {
                Some(TableKind::Iceberg)
            }
            "schema" if is_numbered("schema-") => Some(TableKind::Paimon),
            "snapshot" if is_numbered("snapshot-") => Some(TableKind::Paimon),
            _ => None,
        };
        if let Some(kind) = kind {
            return Some((&path[..start], kind));
        }
        start += folder.len() + 1;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::TableKind::{Delta, Hudi, Iceberg, Paimon, SparkStream};
    use super::table_of_marker;

    #[test]
    fn markers_name_the_folder_of_their_table() {
        for (path, expected) in [
            ("part-0.parquet", None),
            ("_delta_log/0.json", Some(("", Delta))),
            ("a/b/_delta_log/_last_checkpoint", Some(("a/b/", Delta))),
            ("data/_delta_log", None),
            (".hoodie/hoodie.properties", Some(("", Hudi))),
            ("a/.hoodie/metadata/.hoodie/x", Some(("a/", Hudi))),
            ("metadata/v1.metadata.json", Some(("", Iceberg))),
            ("a/metadata/v1.metadata.json.gz", Some(("a/", Iceberg))),
            ("a/v1.metadata.json", None),
            ("mymetadata/v1.metadata.json", None),
            ("metadata/notes.json", None),
            ("a/schema/schema-0", Some(("a/", Paimon))),
            ("a/schema/schema-notes", None),
            ("a/_spark_metadata/0", Some(("a/", SparkStream))),
            ("_spark_metadata/0", None),
        ] {
            assert_eq!(table_of_marker(path), expected, "{path}");
        }
    }
}
