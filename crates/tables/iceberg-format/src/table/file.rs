//! Parses a metadata file with the help of an earlier one of its table.
//!
//! Each file repeats all snapshots and the snapshot log, and a commit only appends to those. So the text that two files
//! share there is compared instead of parsed.

use super::TableMetadata;
use crate::error::Error;
use crate::json::{Json, string_length};
use crate::limits::{METADATA_BYTES_MAX, SNAPSHOTS_MAX};
use std::ops::Range;

/// How the growing lists begin in compact JSON.
const LISTS: [&[u8]; 2] = [b"\"snapshots\":[", b"\"snapshot-log\":["];

/// An uncompressed metadata file and its content.
pub struct MetadataFile {
    table: TableMetadata,
    text: Box<[u8]>,
    /// Where the items of each of [`LISTS`] are in `text`.
    items: [Range<usize>; 2],
}

/// One of [`LISTS`] in a text.
#[derive(Default)]
struct List {
    items: Range<usize>,
    /// The bytes at their start that the earlier file has too, with the comma after them.
    n_known_bytes: usize,
}

impl MetadataFile {
    /// Gives what [`TableMetadata::parse`] gives, whatever `earlier` is.
    pub fn parse(text: Vec<u8>, earlier: Option<&Self>) -> Result<Self, Error> {
        let known = [0, 1].map(|list| earlier.map_or(&[][..], |file| file.items_of(list)));
        let lists = find_lists(&text, known);
        let table = match earlier.and_then(|earlier| earlier.extend(&text, &lists)) {
            Some(table) => table,
            None => TableMetadata::parse(&text)?,
        };
        Ok(Self { table, text: text.into(), items: lists.map(|list| list.items) })
    }

    pub fn table(&self) -> &TableMetadata {
        &self.table
    }

    pub fn memory_bytes(&self) -> usize {
        self.table.memory_bytes() + self.text.len()
    }

    fn items_of(&self, list: usize) -> &[u8] {
        &self.text[self.items[list].clone()]
    }

    /// Parses a later text without its known items, and puts those back. `None` if it has none, or is invalid.
    fn extend(&self, text: &[u8], lists: &[List; 2]) -> Option<TableMetadata> {
        let mut known: Vec<&List> = lists.iter().filter(|list| list.n_known_bytes > 0).collect();
        if known.is_empty() || text.len() > METADATA_BYTES_MAX {
            return None;
        }
        known.sort_by_key(|list| list.items.start);
        let mut rest = Vec::new();
        let mut from = 0;
        for list in known {
            rest.extend_from_slice(&text[from..list.items.start]);
            from = list.items.start + list.n_known_bytes;
        }
        rest.extend_from_slice(&text[from..]);
        let mut table = TableMetadata::read_unchecked(Json::parse_object(&rest).ok()?).ok()?;
        let [snapshots, log] = lists;
        if snapshots.n_known_bytes > 0 {
            table.snapshots = [&self.table.snapshots[..], &table.snapshots[..]].concat();
        }
        if log.n_known_bytes > 0 {
            table.snapshot_log = [&self.table.snapshot_log[..], &table.snapshot_log[..]].concat();
        }
        (table.snapshots.len() <= SNAPSHOTS_MAX && table.check().is_ok()).then_some(table)
    }
}

/// Finds [`LISTS`] among the top-level fields. `known` has their items in an earlier file. It validates nothing: if the text
/// is JSON without the known items, it is JSON with them too.
fn find_lists(text: &[u8], known: [&[u8]; 2]) -> [List; 2] {
    let mut lists = <[List; 2]>::default();
    let mut open = None;
    let mut depth = 0_usize;
    let mut at = 0;
    while let Some(&byte) = text.get(at) {
        let rest = &text[at..];
        if depth == 1
            && let Some(list) = LISTS.iter().position(|start| rest.starts_with(start))
        {
            at += LISTS[list].len();
            let items = known[list];
            let n_known_bytes = match text[at..].strip_prefix(items) {
                Some([b']', ..]) if items.starts_with(b"{") => items.len(),
                Some([b',', b'{', ..]) if items.starts_with(b"{") => items.len() + 1,
                _ => 0,
            };
            lists[list] = List { items: at..at, n_known_bytes };
            at += n_known_bytes;
            open = Some(list);
            depth += 1;
            continue;
        }
        match byte {
            b'"' => at += string_length(&rest[1..]) + 1,
            b'[' | b'{' => depth += 1,
            b']' | b'}' => {
                depth = depth.saturating_sub(1);
                if let Some(list) = open.take_if(|_| depth == 1) {
                    lists[list].items.end = at;
                }
            }
            _ => {}
        }
        at += 1;
    }
    lists
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ops::RangeInclusive;

    fn text(ids: RangeInclusive<u8>) -> Vec<u8> {
        let last = *ids.end();
        let list = |item: fn(u8) -> String| Vec::from_iter(ids.clone().map(item)).join(",");
        let snapshots = list(|id| {
            format!(
                r#"{{"snapshot-id":{id},"timestamp-ms":{id},"manifest-list":"s3://b/\"]{id}"}}"#
            )
        });
        let log = list(|id| format!(r#"{{"snapshot-id":{id},"timestamp-ms":{id}}}"#));
        let text = format!(
            r#"{{"format-version":1,"location":"s3://b/t","last-updated-ms":1,"last-column-id":0,
            "schema":{{"type":"struct","fields":[]}},"other":{{"snapshots":[{snapshots}]}},
            "snapshot-log":[{log}],"current-snapshot-id":{last},"snapshots":[{snapshots}]}}"#
        );
        text.into_bytes()
    }

    #[test]
    fn a_later_file_shares_the_snapshots_of_an_earlier_one() {
        let mut earlier = MetadataFile::parse(text(1..=2), None).unwrap();
        for (ids, is_shared) in [(1..=2, true), (1..=3, true), (1..=6, true), (2..=7, false)] {
            let later = MetadataFile::parse(text(ids.clone()), Some(&earlier)).unwrap();
            assert_eq!(later.table, TableMetadata::parse(&text(ids)).unwrap());
            let first = [&earlier, &later].map(|file| file.table.snapshots[0].json());
            assert_eq!(std::ptr::eq(first[0], first[1]), is_shared);
            earlier = later;
        }
    }

    #[test]
    fn an_earlier_file_never_changes_the_result() {
        let earlier = MetadataFile::parse(text(1..=2), None).unwrap();
        let whole = text(1..=3);
        for at in 0..whole.len() {
            let replaced =
                b"\"\\[]{}, 1".map(|byte| [&whole[..at], &[byte], &whole[at + 1..]].concat());
            let shorter = [whole[..at].to_vec(), [&whole[..at], &whole[at + 1..]].concat()];
            for text in replaced.into_iter().chain(shorter) {
                let expected = TableMetadata::parse(&text).ok();
                let found = MetadataFile::parse(text, Some(&earlier)).ok();
                assert_eq!(found.map(|file| file.table), expected, "byte {at}");
            }
        }
    }
}
