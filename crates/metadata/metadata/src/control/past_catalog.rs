//! The catalog as it was at a time, from its present rows and an undo log (`docs/internals/formats/catalog-history.md`).
//!
//! The log has every drop, rename and change of properties, but few commits: each metadata file names those before it.

use super::keys as key;
use super::rows::{decode, scan};
use super::{ControlView, ReadError};
use bytes::Bytes;
use lakeport_proto::control::{
    CatalogHistoryRow, EntryRow, NamespaceRow, PastCatalogRow, ReplicatedRow, WarehouseRow,
};
use std::collections::BTreeMap;

/// One in so many consecutive commits of a table is logged.
pub const COMMITS_PER_ROW: u64 = 256;

/// The log comes last, so whoever reads these in order learns of every change that happened meanwhile.
const TAGS: [u8; 4] = [key::WAREHOUSE, key::NAMESPACE, key::ENTRY, key::PAST_CATALOG];
/// A page travels between sites in one message.
const PAGE_BYTES: usize = 1 << 20;
const PAGE_ROWS: usize = 1_000;

/// Whether a row belongs to the undo log, which stores below feature level 16 don't know.
pub fn is_history(row_key: &[u8]) -> bool {
    row_key.first() == Some(&key::PAST_CATALOG)
}

/// Whether [`CatalogAsOf`] needs a row.
pub fn is_needed(row_key: &[u8]) -> bool {
    row_key.first().is_some_and(|tag| TAGS.contains(tag))
}

/// The next needed rows after a key. None: that was the end.
pub fn page(view: &ControlView, after: &[u8]) -> Result<Vec<ReplicatedRow>, ReadError> {
    for tag in TAGS.into_iter().filter(|tag| Some(tag) >= after.first()) {
        let mut rows = Vec::new();
        let mut bytes = 0;
        for (key, value) in scan(view.rows(), &[tag], after.strip_prefix(&[tag]), PAGE_ROWS)? {
            bytes += key.len() + value.len();
            rows.push(ReplicatedRow { key, value: Some(value) });
            if bytes >= PAGE_BYTES {
                break;
            }
        }
        if !rows.is_empty() {
            return Ok(rows);
        }
    }
    Ok(Vec::new())
}

/// A table or view that existed at the time, with the name and the locations that it had.
#[derive(Clone, Debug)]
pub struct PastEntry {
    /// If it was updated after the time, its metadata file is a descendant of the wanted one, by at most
    /// [`COMMITS_PER_ROW`] commits.
    pub row: EntryRow,
    /// When that row was replaced or removed.
    pub until_ms: Option<u64>,
}

#[derive(Clone, Debug)]
pub struct PastWarehouse {
    pub row: WarehouseRow,
    /// Parents come before their children.
    pub namespaces: Vec<NamespaceRow>,
    pub entries: Vec<PastEntry>,
}

/// Finds the warehouse that had a name at a time.
pub struct CatalogAsOf {
    name: String,
    at_ms: u64,
    /// With the end of their lives.
    rows: BTreeMap<Bytes, (Option<Bytes>, Option<u64>)>,
    /// The result is not reliable for an earlier time.
    pub complete_from_ms: u64,
}

impl CatalogAsOf {
    pub fn new(name: &str, at_ms: u64) -> Self {
        Self { name: name.to_owned(), at_ms, rows: BTreeMap::new(), complete_from_ms: 0 }
    }

    /// Takes the rows of [`page`], in their order.
    pub fn add(&mut self, row: ReplicatedRow) -> Result<(), ReadError> {
        let value = row.value.unwrap_or_default();
        let is_own = match &row.key[..] {
            [key::PAST_CATALOG] => {
                let log: CatalogHistoryRow = decode("catalog history", &row.key, value)?;
                self.complete_from_ms = log.complete_from_ms;
                return Ok(());
            }
            [key::PAST_CATALOG, rest @ ..] if rest.get(12..) == Some(self.name.as_bytes()) => {
                let past: PastCatalogRow = decode("past catalog row", &row.key, value)?;
                let is_first = self.rows.get(&past.key).is_none_or(|(_, until)| until.is_none());
                if past.until_ms > self.at_ms && is_first {
                    self.rows.insert(past.key, (past.value, Some(past.until_ms)));
                }
                return Ok(());
            }
            [key::WAREHOUSE, ..] => {
                decode::<WarehouseRow>("warehouse", &row.key, value.clone())?.name == self.name
            }
            [key::NAMESPACE | key::ENTRY, ..] => {
                self.rows.contains_key(&key::uuid(key::WAREHOUSE, key::split_uuid(&row.key).0)[..])
            }
            _ => false,
        };
        if is_own {
            self.rows.insert(row.key, (Some(value), None));
        }
        Ok(())
    }

    pub fn finish(self) -> Result<Option<PastWarehouse>, ReadError> {
        let mut found = None::<PastWarehouse>;
        for (row_key, (value, until_ms)) in self.rows {
            let own =
                found.as_mut().filter(|w| row_key.get(1..17) == Some(&w.row.warehouse_id[..]));
            match (row_key.first(), value, own) {
                (Some(&key::WAREHOUSE), Some(value), _) => {
                    let row: WarehouseRow = decode("warehouse", &row_key, value)?;
                    if row.created_ms <= self.at_ms {
                        found = Some(PastWarehouse { row, namespaces: vec![], entries: vec![] });
                    }
                }
                (Some(&key::NAMESPACE), Some(value), Some(own)) => {
                    let row: NamespaceRow = decode("namespace", &row_key, value)?;
                    own.namespaces.extend((row.created_ms <= self.at_ms).then_some(row));
                }
                (Some(&key::ENTRY), Some(value), Some(own)) => {
                    let row: EntryRow = decode("entry", &row_key, value)?;
                    let existed = row.created_ms <= self.at_ms;
                    own.entries.extend(existed.then_some(PastEntry { row, until_ms }));
                }
                _ => {}
            }
        }
        Ok(found)
    }
}
