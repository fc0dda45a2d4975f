//! Gives the errors of a table the version numbers that its recipients see.

use lakeport_table_read::Error;

pub(crate) fn for_recipient(mut error: Error, offset: u64) -> Error {
    let shift = |version: &mut u64| *version = version.saturating_add(offset);
    match &mut error {
        Error::NoSuchVersion { version: first, latest: second }
        | Error::CleanedUp { version: first, earliest: second }
        | Error::TooManyVersions { start: first, end: second } => {
            shift(first);
            shift(second);
        }
        Error::NoChangeData { version }
        | Error::FilesDeleted { version }
        | Error::RowsErased { version }
        | Error::FilesOverwritten { version }
        | Error::ChangesUnavailable { version, .. }
        | Error::Expired { version } => shift(version),
        Error::ChangesExpired { version, earliest, snapshot } => {
            shift(version);
            shift(earliest);
            shift(snapshot);
        }
        _ => {}
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_version_of_an_error_gets_the_offset() {
        let text = |error| for_recipient(error, 1_000).to_string();
        let missing = text(Error::NoSuchVersion { version: 7, latest: 5 });
        assert_eq!(missing, "version 1007 is not available; the latest is 1005");
        let expired =
            for_recipient(Error::ChangesExpired { version: 1, earliest: 2, snapshot: 3 }, 1_000);
        assert_eq!(
            expired,
            Error::ChangesExpired { version: 1_001, earliest: 1_002, snapshot: 1_003 }
        );
    }
}
