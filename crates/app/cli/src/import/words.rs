//! Tells the files from the table among the arguments of `table import`.
//!
//! The table is the last argument. It may also come first, as one word or several, as other commands take it. That reading
//! applies only if the first word is not an existing file, and the words are not objects followed by a table.

use lakeport_table_import::is_pattern;
use std::path::Path;

/// The files, and the words that name the table. Its name has at least `n_parts` parts: ALIAS/WAREHOUSE/NAMESPACE/TABLE
/// has four.
pub(super) fn split(
    words: &[String],
    n_parts: usize,
    is_alias: impl Fn(&str) -> bool,
) -> (&[String], &[String]) {
    let first = words.first().map_or("", String::as_str);
    let alias = first.split('/').next().unwrap_or_default();
    // A folder may have the name of an alias.
    let is_folder = Path::new(first).is_dir() && !words.last().is_some_and(|last| is_input(last));
    if !Path::new(first).is_file()
        && !is_folder
        && is_alias(alias)
        && !ends_with_table(words, &is_alias)
        && let Some((table, files)) = table_first(words, n_parts)
    {
        return (files, table);
    }
    words.split_at(words.len().saturating_sub(1))
}

/// As [`split`], for a dry run, which needs no table.
pub(super) fn split_optional(
    words: &[String],
    n_parts: usize,
    is_alias: impl Fn(&str) -> bool,
) -> (&[String], &[String]) {
    let (files, table) = split(words, n_parts, &is_alias);
    let name = table.join("/");
    let alias = name.split('/').next().unwrap_or_default();
    let is_table = is_alias(alias)
        || (name.split('/').count() >= n_parts && Path::new(&name).extension().is_none());
    if !files.is_empty() && is_table && !is_input(&name) && !is_data_file(&name) {
        (files, table)
    } else {
        (words, &[])
    }
}

/// Whether each word is an input by itself, and the last can be a table.
fn ends_with_table(words: &[String], is_alias: &impl Fn(&str) -> bool) -> bool {
    let is_remote = |word: &str| word.split_once('/').is_some_and(|(name, _)| is_alias(name));
    let is_table = |last: &String| !is_input(last) && !is_data_file(last);
    words.iter().all(|word| is_input(word) || is_remote(word)) && words.last().is_some_and(is_table)
}

fn is_data_file(word: &str) -> bool {
    let extension = word.rsplit_once('.').map(|(_, end)| end.to_ascii_lowercase());
    let known = ["csv", "tsv", "json", "jsonl", "ndjson", "parquet", "xlsx", "gz", "zst"];
    extension.is_some_and(|extension| known.contains(&extension.as_str()))
}

fn is_input(word: &str) -> bool {
    word == "-" || Path::new(word).exists() || is_pattern(word)
}

/// The words of a table, and the files after them, if there are any.
fn table_first(words: &[String], n_parts: usize) -> Option<(&[String], &[String])> {
    let mut n_found = 0;
    let end = words.iter().position(|word| {
        n_found += word.trim_end_matches('/').split('/').count();
        n_found >= n_parts
    });
    let (table, files) = words.split_at(end? + 1);
    (!files.is_empty()).then_some((table, files))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_last_or_first() {
        let check = |line: &str, n_parts, expected: &str| {
            let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            let (files, table) = split(&words, n_parts, |name| name == "here");
            let found = format!("{} < {}", table.join(" "), files.join(" "));
            assert_eq!(found, expected, "{line}");
        };
        check("a.csv here/lake/n/t", 4, "here/lake/n/t < a.csv");
        check("a.csv b here/lake/n/t", 4, "here/lake/n/t < a.csv b");
        check("here/lake/n/t a.csv b", 4, "here/lake/n/t < a.csv b");
        check("here lake n t a.csv b", 4, "here lake n t < a.csv b");
        check("here/lake eu.n t a", 4, "here/lake eu.n t < a");
        let deep = "here lake n t /data/2026/q1/a.csv";
        check(deep, 4, "here lake n t < /data/2026/q1/a.csv");
        check("here lake t a.csv", 3, "here lake t < a.csv");
        check("here/lake/eu/t a.csv", 3, "here/lake/eu/t < a.csv");
        // Files that are missing, in a folder that is called like the store.
        check("here/a.csv here/lake/n/t", 4, "here/lake/n/t < here/a.csv");
        check("here/b/a.csv here/b/t", 3, "here/b/t < here/b/a.csv");
        check("here/b/in/x/ here/l/n/t", 4, "here/l/n/t < here/b/in/x/");
        check("here/b/t here/b/a.csv", 3, "here/b/t < here/b/a.csv");
        // Nobody knows a store "there".
        check("there lake n t a.csv", 4, "a.csv < there lake n t");
        check("here lake a.csv", 4, "a.csv < here lake");
    }

    #[test]
    fn a_file_that_is_there_is_a_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_str().unwrap().to_owned();
        let words = [path, "b/c/d/e".to_owned(), "x/lake/n/t".to_owned()];
        let (files, table) = split(&words, 4, |_| true);
        assert_eq!((files, table), (&words[..2], &words[2..]));
    }
}
