//! Revises a metadata file of the source for the copy. Format: `docs/internals/formats/mirrored-iceberg.md`.
//!
//! A revision leaves out the snapshots and statistics that are not here. After a gap it keeps the copy's earlier snapshots, which
//! the source no longer lists, because the changes of a shared version are the difference to the snapshot before it.

use super::contents::Contents;
use super::files::{Mirrored, State};
use super::gap::{self, Link, json_of};
use crate::catalogs::pointer::{GENERATED, unreadable};
use crate::mirror::folder::Folder;
use bytes::Bytes;
use lakeport_client::ClientError;
use lakeport_iceberg_format::{Snapshot, TableMetadata};
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};
use std::collections::{BTreeMap, HashMap, HashSet};

/// Snapshots that a copy keeps although the source does not list them. Shares retain older ones for their streams.
const CARRIED_MAX: usize = 100;

/// The differences between a metadata file of the source and the one that is registered.
pub(super) struct Revision<'a> {
    source: &'a State,
    snapshots: Vec<&'a Snapshot>,
    /// The id of a snapshot, and what precedes it.
    link: (i64, Link),
    /// The URIs of the statistics files that are here.
    statistics: HashSet<&'a str>,
    /// The copy's UUID, for a table of format version 1 that has none.
    uuid: Option<&'a str>,
    /// Whether the state does not continue that of the copy.
    pub(super) crosses_gap: bool,
}

/// Writes a file that is generated from a metadata file of the source, and returns its URI.
pub(super) async fn write_generated(
    folder: &Folder<'_>,
    source: &State,
    extension: &str,
    bytes: Bytes,
) -> Result<String, ClientError> {
    let uri =
        format!("{}{GENERATED}{}.{extension}", source.file, &blake3::hash(&bytes).to_hex()[..32]);
    Box::pin(folder.write(&folder.target.relative(&uri)?, bytes, true)).await?;
    Ok(uri)
}

fn by_id(table: &TableMetadata) -> HashMap<i64, &Snapshot> {
    table.snapshots().iter().map(|snapshot| (snapshot.id, snapshot)).collect()
}

impl<'a> Revision<'a> {
    /// Has the snapshots of `source` that are here, each with the parent that the copy has given it.
    pub(super) fn new(
        source: &'a State,
        copy: Option<&'a Mirrored>,
        has_snapshot: impl Fn(i64) -> bool,
        has_file: impl Fn(&str) -> bool,
    ) -> Self {
        let own = copy.map(|copy| by_id(&copy.state.table)).unwrap_or_default();
        let kept = source.table.snapshots().iter().filter(|snapshot| has_snapshot(snapshot.id));
        let linked = kept.map(|snapshot| {
            let own = own.get(&snapshot.id).copied();
            own.filter(|own| own.parent_id != snapshot.parent_id).unwrap_or(snapshot)
        });
        let statistics = source.statistics().filter(|file| has_snapshot(file.snapshot_id));
        Self {
            source,
            snapshots: linked.collect(),
            link: (0, Link::Unchanged),
            statistics: statistics.map(|file| file.path()).filter(|uri| has_file(uri)).collect(),
            uuid: copy
                .and_then(|copy| copy.uuid.as_deref())
                .filter(|_| source.table.uuid().is_none()),
            crosses_gap: false,
        }
    }

    /// Makes `source` the next state of `copy`.
    pub(super) async fn continuing(
        folder: &Folder<'_>,
        contents: &Contents<'_>,
        source: &'a State,
        copy: Option<&'a Mirrored>,
    ) -> Result<Self, ClientError> {
        let mut revision =
            Self::new(source, copy, |id| contents.has_snapshot(id), |uri| contents.has_file(uri));
        if let Some(root) = revision.unconnected_root(copy) {
            let before = copy.and_then(|copy| copy.state.table.current_snapshot());
            revision.link = (root.id, Box::pin(gap::link(folder, source, before, root)).await?);
            revision.crosses_gap = before.is_some();
        }
        if let Some(copy) = copy {
            revision.carry(copy);
        }
        Ok(revision)
    }

    /// Returns the oldest ancestor of the current snapshot, unless the line leads to a snapshot of the copy.
    fn unconnected_root(&self, copy: Option<&Mirrored>) -> Option<&'a Snapshot> {
        let own = copy.map(|copy| by_id(&copy.state.table)).unwrap_or_default();
        let mut unvisited: HashMap<i64, &'a Snapshot> =
            self.snapshots.iter().map(|snapshot| (snapshot.id, *snapshot)).collect();
        let mut root = None;
        let mut next = self.source.table.current_snapshot_id();
        while let Some(id) = next {
            if own.contains_key(&id) {
                return None;
            }
            let snapshot = unvisited.remove(&id);
            root = snapshot.or(root);
            next = snapshot.and_then(|snapshot| snapshot.parent_id);
        }
        root
    }

    /// Keeps snapshots of the copy that the source does not list: all after a gap, and later until the source expires one.
    fn carry(&mut self, copy: &'a Mirrored) {
        let table = &self.source.table;
        let own = &copy.state.table;
        let listed = by_id(table);
        let has_expired = copy.source_snapshots.iter().any(|id| !listed.contains_key(id));
        let has_spec = |id| table.partition_specs().iter().any(|spec| spec.id() == id);
        let can_read = own.schemas().iter().all(|schema| table.schema(schema.id()).is_some())
            && own.partition_specs().iter().all(|spec| has_spec(spec.id()));
        if !can_read || has_expired && !self.crosses_gap {
            return;
        }
        let carried = own.snapshots().iter().filter(|snapshot| {
            !listed.contains_key(&snapshot.id)
                && snapshot.sequence_number <= table.last_sequence_number()
        });
        let mut carried: Vec<&Snapshot> = carried.collect();
        carried.drain(..carried.len().saturating_sub(CARRIED_MAX));
        self.snapshots.splice(..0, carried);
    }

    fn is_needed(&self) -> bool {
        let all = self.source.table.snapshots();
        let is_same = self.snapshots.len() == all.len()
            && self.snapshots.iter().zip(all).all(|(one, other)| std::ptr::eq(*one, other));
        !is_same
            || !matches!(self.link.1, Link::Unchanged)
            || self.uuid.is_some()
            || self.source.statistics().any(|file| !self.statistics.contains(file.path()))
    }

    /// Writes the revised file, and returns it. Returns `None` if the source's file is right as it is.
    pub(super) async fn write(&self, folder: &Folder<'_>) -> Result<Option<State>, ClientError> {
        if !self.is_needed() {
            return Ok(None);
        }
        let text = self.text().map_err(|error| unreadable(&self.source.file, error))?;
        let mut state = State::parse(&self.source.file, text.into())?;
        state.file =
            write_generated(folder, self.source, "metadata.json", state.text.clone()).await?;
        Ok(Some(state))
    }

    /// All other fields keep their text, since the default values of columns must not pass through a float.
    fn text(&self) -> serde_json::Result<Vec<u8>> {
        let mut fields: BTreeMap<String, Box<RawValue>> =
            serde_json::from_slice(&self.source.text)?;
        let ids: HashSet<i64> = self.snapshots.iter().map(|snapshot| snapshot.id).collect();
        let is_kept =
            |entry: &Value| entry["snapshot-id"].as_i64().is_some_and(|id| ids.contains(&id));
        let has_file = |entry: &Value| {
            entry["statistics-path"].as_str().is_some_and(|uri| self.statistics.contains(uri))
        };
        for (name, field) in &mut fields {
            if !["refs", "snapshot-log", "statistics", "partition-statistics"]
                .contains(&name.as_str())
            {
                continue;
            }
            let mut value: Value = serde_json::from_str(field.get())?;
            match &mut value {
                Value::Object(refs) => refs.retain(|_, target| is_kept(target)),
                // With a hole in the log, travel to a time in it would find an earlier snapshot.
                Value::Array(log) if name == "snapshot-log" => {
                    let n_unusable =
                        log.iter().rposition(|entry| !is_kept(entry)).map_or(0, |at| at + 1);
                    log.drain(..n_unusable);
                }
                Value::Array(statistics) => statistics.retain(has_file),
                _ => {}
            }
            *field = to_raw_value(&value)?;
        }
        fields.insert("snapshots".to_owned(), to_raw_value(&self.snapshots_as_json())?);
        if let Some(uuid) = self.uuid {
            fields.insert("table-uuid".to_owned(), to_raw_value(uuid)?);
        }
        serde_json::to_vec(&fields)
    }

    fn snapshots_as_json(&self) -> Vec<Value> {
        let mut all = Vec::new();
        for snapshot in &self.snapshots {
            let mut json = json_of(snapshot);
            match &self.link {
                (id, Link::Parent(parent)) if *id == snapshot.id => {
                    json["parent-snapshot-id"] = (*parent).into();
                }
                (id, Link::Append(append)) if *id == snapshot.id => {
                    json["parent-snapshot-id"] = append["snapshot-id"].clone();
                    json["summary"]["operation"] = "replace".into();
                    all.push(append.clone());
                }
                _ => {}
            }
            all.push(json);
        }
        all
    }
}
