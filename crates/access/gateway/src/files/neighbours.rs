//! Files that lie in the folder of an Iceberg table and are none of its own.
//!
//! A table of another format may share the data files, and keep its log beside them; engines that know no catalog keep a
//! hint there. No Iceberg table leads to these, and their writers write over them and clean them up all the time: a Delta
//! writer that can't note its last checkpoint reports a commit as failed that was made, and is run again.

/// Folders in which other formats keep their log.
const LOGS: [&str; 2] = ["_delta_log", ".hoodie"];

/// Names the last metadata file, for engines that read tables without a catalog.
const HINT: &str = "version-hint.text";

/// Whether a file in a table's location is one of them, by its name there.
pub(crate) fn is_neighbour(name: &str) -> bool {
    let mut parts = name.rsplit('/');
    parts.next() == Some(HINT) || parts.any(|folder| LOGS.contains(&folder))
}

#[cfg(test)]
mod tests {
    use super::is_neighbour;

    #[test]
    fn names_of_neighbours() {
        for name in [
            "_delta_log/_last_checkpoint",
            "_delta_log/00000000000000000000.json",
            ".hoodie/hoodie.properties",
            "metadata/version-hint.text",
        ] {
            assert!(is_neighbour(name), "{name}");
        }
        for name in [
            "data/_delta_log",
            "data/1.parquet",
            "data/version-hint.text/1.parquet",
            "metadata/00001-x.metadata.json",
        ] {
            assert!(!is_neighbour(name), "{name}");
        }
    }
}
