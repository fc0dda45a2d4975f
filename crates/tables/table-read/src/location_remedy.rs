//! The advice for a file outside its table's locations. Sharing, maintenance and the catalog give the same one.

use crate::iceberg::files::split_uri;

/// The remedy for the file `uri`, which is in no location of `table`, given as `WAREHOUSE/NAMESPACE/TABLE`.
pub fn location_remedy(table: &str, uri: &str) -> String {
    let warehouse = table.split('/').next().unwrap_or_default();
    let key = split_uri(uri).filter(|(bucket, _)| *bucket == warehouse);
    match key.and_then(|(_, key)| location_for(key)) {
        Some(key) => format!(
            "add its location with `lakeport table location add {} {}`",
            quoted(&format!("ALIAS/{table}")),
            quoted(&format!("s3://{warehouse}/{key}")),
        ),
        None => format!(
            "copy the file to a folder of the warehouse, s3://{warehouse}/, and add the copy to the table instead"
        ),
    }
}

/// The file's folder without Hive partition folders; the file itself if it is in none. `None` if no location can hold it.
fn location_for(key: &str) -> Option<String> {
    let segments: Vec<&str> = key.split('/').collect();
    if segments.iter().any(|segment| matches!(*segment, "." | "..")) {
        return None;
    }
    let is_valid = |segment: &&str| {
        !segment.is_empty() && !segment.contains(|c: char| c.is_control() || "?#\\".contains(c))
    };
    let folders = segments.iter().take((segments.len() - 1).max(1));
    let mut folders: Vec<&str> = folders.copied().take_while(is_valid).collect();
    while folders.len() > 1 && folders.last().is_some_and(|last| last.contains('=')) {
        folders.pop();
    }
    (!folders.is_empty()).then(|| folders.join("/"))
}

/// One word for a POSIX shell.
fn quoted(word: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "/:._-=+%@,".contains(c);
    if word.chars().all(is_plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remedy_names_a_location_that_holds_the_file() {
        for (uri, location) in [
            ("s3://lake/landing/a.parquet", "s3://lake/landing"),
            ("s3a://lake/hive/t/y=1/m=2/a", "s3://lake/hive/t"),
            ("s3://lake/y=1/m=2/a", "s3://lake/y=1"),
            ("s3://lake/a.parquet", "s3://lake/a.parquet"),
            ("s3://lake/in//x/a.parquet", "s3://lake/in"),
            ("s3://lake/it's here/a", r"'s3://lake/it'\''s here'"),
        ] {
            let expected = format!("`lakeport table location add ALIAS/lake/n/t {location}`");
            let remedy = location_remedy("lake/n/t", uri);
            assert!(remedy.ends_with(&expected), "{remedy}");
        }
        for uri in ["s3://sea/in/a", "file:///in/a", "s3://lake/in/../a"] {
            let remedy = location_remedy("lake/n/t", uri);
            assert!(remedy.starts_with("copy the file"), "{remedy}");
        }
    }
}
