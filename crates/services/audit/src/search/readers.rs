//! Adds up reads by table and reader. The rows of several nodes can be added again.

use super::summary::ROWS_MAX;
use crate::usage::is_doctors;
use lakeport_admin_api::{AuditReader, AuditRecord, ColumnExposure};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// The ways and the addresses that a row lists.
const LISTED_MAX: usize = 8;

#[derive(Default)]
pub(super) struct Readers {
    /// By the table's ID or name, the type and name of the reader, and the exposure of the column.
    rows: BTreeMap<[String; 4], AuditReader>,
    pub(super) is_truncated: bool,
}

impl Readers {
    pub(super) fn add(&mut self, record: AuditRecord, column: Option<ColumnExposure>) {
        let names = [&record.share, &record.schema, &record.table];
        let shared = Vec::from_iter(names.into_iter().flatten().map(String::as_str)).join(".");
        let is_doctors = is_doctors(&record);
        let (reader_type, reader) = match (record.principal, record.recipient) {
            (Some(user), _) => ("user", user),
            (None, Some(recipient)) if is_doctors => ("doctor", recipient),
            (None, Some(recipient)) => ("recipient", recipient),
            (None, None) => ("anonymous", "anonymous".to_owned()),
        };
        self.merge(AuditReader {
            reader,
            reader_type: reader_type.to_owned(),
            source: record.source.unwrap_or_else(|| shared.clone()),
            source_id: record.source_id,
            column,
            through: vec![record.through.unwrap_or(shared)],
            records: 1,
            first_at: record.time.clone(),
            last_at: record.time,
            addresses: Vec::from_iter(record.address),
        });
    }

    pub(super) fn merge(&mut self, other: AuditReader) {
        let key = [
            other.source_id.as_ref().unwrap_or(&other.source).clone(),
            other.reader_type.clone(),
            other.reader.clone(),
            other.column.as_ref().map(ToString::to_string).unwrap_or_default(),
        ];
        let is_full = self.rows.len() >= ROWS_MAX;
        let row = match self.rows.entry(key) {
            Entry::Occupied(row) => row.into_mut(),
            Entry::Vacant(_) if is_full => {
                self.is_truncated = true;
                return;
            }
            Entry::Vacant(place) => {
                place.insert(other);
                return;
            }
        };
        row.records += other.records;
        if other.first_at < row.first_at {
            row.first_at = other.first_at;
        }
        if other.last_at > row.last_at {
            row.last_at = other.last_at;
            row.source = other.source;
        }
        unite(&mut row.through, other.through);
        unite(&mut row.addresses, other.addresses);
    }

    pub(super) fn into_rows(self) -> Vec<AuditReader> {
        let mut rows: Vec<AuditReader> = self.rows.into_values().collect();
        rows.sort_by(|a, b| (&a.source, &a.reader).cmp(&(&b.source, &b.reader)));
        rows
    }
}

/// Keeps the lowest items, so that the result does not depend on the order of the nodes.
fn unite(sorted: &mut Vec<String>, others: Vec<String>) {
    for other in others {
        if let Err(at) = sorted.binary_search(&other) {
            sorted.insert(at, other);
            sorted.truncate(LISTED_MAX);
        }
    }
}
