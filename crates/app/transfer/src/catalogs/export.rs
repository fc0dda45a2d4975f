//! The tables of a catalog without a REST endpoint, from a file that the user has exported: one name and metadata file per line.

use super::pointer::{canonical, text_of, unreadable};
use super::selection::Selection;
use super::source::{Item, Kind};
use super::target::COPY_FILES;
use bytes::Bytes;
use lakeport_client::ClientError;
use lakeport_client::s3::{Request, S3};
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The characters that sqlite3, psql and mysql put between and around columns.
const SEPARATORS: [char; 5] = [' ', '\t', '|', ',', '"'];

pub(crate) struct Export {
    files: BTreeMap<Item, String>,
    tables: BTreeMap<String, Item>,
}

impl Export {
    pub(crate) fn read(path: &str) -> Result<Self, ClientError> {
        let text =
            std::fs::read_to_string(path).map_err(|error| ClientError::local(path, error))?;
        Self::parse(&text).map_err(|message| ClientError::malformed(path, message))
    }

    fn parse(text: &str) -> Result<Self, String> {
        let mut export = Self { files: BTreeMap::new(), tables: BTreeMap::new() };
        let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim).zip(1_u64..);
        for (line, number) in lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#')) {
            let (item, file) = parse_line(line).ok_or_else(|| {
                format!("line {number} is not `NAMESPACE.TABLE s3://BUCKET/METADATA-FILE`")
            })?;
            if export.files.insert(item.clone(), file.clone()).is_some()
                || export.tables.insert(file, item).is_some()
            {
                return Err(format!("line {number} repeats a table"));
            }
        }
        if export.files.is_empty() { Err("it names no table".to_owned()) } else { Ok(export) }
    }

    /// The metadata files that begin with `prefix`, and their tables.
    pub(crate) fn below(&self, prefix: String) -> impl Iterator<Item = (&String, &Item)> {
        self.tables.range(prefix.clone()..).take_while(move |(file, _)| file.starts_with(&prefix))
    }

    /// The selected tables and their namespaces, in order.
    pub(crate) fn items(&self, selection: &Selection) -> Vec<Item> {
        let namespaces = self.files.keys().flat_map(|table| Item::namespaces(&table.levels));
        let all: BTreeSet<Item> = namespaces.chain(self.files.keys().cloned()).collect();
        all.into_iter().filter(|item| selection.includes(item)).collect()
    }

    /// Returns what a REST catalog would for one of the items. `s3` has the metadata files.
    pub(crate) async fn load(&self, item: &Item, s3: &S3) -> Result<Value, ClientError> {
        let Some(file) = self.files.get(item) else {
            return Ok(json!({}));
        };
        let request = Request::new(Method::GET, file.trim_start_matches("s3://"));
        let bytes = s3.fetch(&request).await.map_err(|error| match error.exit_code() {
            5 => ClientError::refused(404, "NoSuchKey", &format!("this store lacks {file}"))
                .with_remedy(COPY_FILES),
            _ => error,
        })?;
        let metadata: Value = serde_json::from_slice(&text_of(file, Bytes::from(bytes))?)
            .map_err(|error| unreadable(file, error))?;
        Ok(json!({ "metadata-location": file, "metadata": metadata }))
    }
}

fn parse_line(line: &str) -> Option<(Item, String)> {
    let at = ["s3://", "s3a://", "s3n://"].iter().filter_map(|scheme| line.find(scheme)).min()?;
    let item = Item::parse(line[..at].trim_matches(SEPARATORS), Kind::Table)?;
    Some((item, canonical(line[at..].trim_matches(SEPARATORS))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_of_database_clients_is_read() {
        let text = "# tables\nn.a|s3://b/a/1\n\n\"n.m.b c\",\"s3a://b/b c/2\"\r\nn.c\ts3://b/c/3";
        let export = Export::parse(text).unwrap();
        let all = export.below("s3://b/".to_owned()).map(|(file, item)| format!("{item}: {file}"));
        let expected =
            ["table n.a: s3://b/a/1", "table n.m.b c: s3://b/b c/2", "table n.c: s3://b/c/3"];
        assert_eq!(Vec::from_iter(all), expected);
        assert_eq!(export.below("s3://b/a/".to_owned()).count(), 1);
        for bad in ["", "n.a", "a s3://b/1", "n..a s3://b/1", "n.a s3://b/1\nn.a s3://b/2"] {
            assert!(Export::parse(bad).is_err(), "{bad}");
        }
    }
}
