//! Gives the errors of a table the version numbers that its recipients see.

use lakeport_table_read::Error;

/// Adds the offset to each number in `text` that follows one of these words.
fn in_text(text: &str, after: &[&str], offset: u64) -> String {
    let mut out = String::new();
    let mut rest = text;
    while let Some(start) = rest.find(|c: char| c.is_ascii_digit()) {
        let (before, from) = rest.split_at(start);
        let (digits, later) =
            from.split_at(from.find(|c: char| !c.is_ascii_digit()).unwrap_or(from.len()));
        out.push_str(before);
        match digits.parse::<u64>() {
            Ok(version) if after.iter().any(|words| out.ends_with(words)) => {
                out.push_str(&version.saturating_add(offset).to_string());
            }
            _ => out.push_str(digits),
        }
        rest = later;
    }
    out + rest
}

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
        | Error::FilesOverwritten { version }
        | Error::Expired { version } => shift(version),
        Error::ChangesUnavailable { version, why } => {
            shift(version);
            *why = in_text(why, &["version ", "changes is "], offset);
        }
        // Other texts of this kind name the versions of formats.
        Error::Unsupported { what }
            if what.starts_with("version ") || what.contains("mapping of version ") =>
        {
            *what = in_text(what, &["version "], offset);
        }
        _ => {}
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_numbers_of_versions_change() {
        let text = |error| for_recipient(error, 1_000).to_string();
        let missing = text(Error::NoSuchVersion { version: 7, latest: 5 });
        assert_eq!(missing, "version 1007 is not available; the latest is 1005");
        let why = "32 filters: read version 3, and follow from version 4".to_owned();
        let refused = text(Error::ChangesUnavailable { version: 2, why });
        assert!(refused.contains("version 1002 "), "{refused}");
        assert!(refused.ends_with("32 filters: read version 1003, and follow from version 1004"));
        let format = Error::Unsupported { what: "it has format version 4".to_owned() };
        assert_eq!(for_recipient(format.clone(), 1_000), format);
    }
}
