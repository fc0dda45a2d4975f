//! The line of an Iceberg table's own snapshots that leads to a served version.

use super::links::{Append, hash_of};
use lakeport_iceberg_format::{Json, Snapshot, TableMetadata};
use lakeport_proto::control::ChainLink;
use lakeport_table_read::IcebergState;
use serde_json::{Value, json};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// The first version that had a snapshot.
#[derive(Clone, Copy)]
pub(super) struct Commit {
    pub(super) snapshot_id: i64,
    pub(super) version: u64,
    /// The time of publication, if that was later than the commit.
    pub(super) published_ms: Option<i64>,
}

pub(super) struct Ancestor {
    pub(super) snapshot: Snapshot,
    /// The snapshot's commit, or that of a descendant if it never was the current snapshot.
    pub(super) commit: Commit,
    /// Whether it is a compaction that a branch swap has undone. It changed no rows, so a reader can go on from it.
    pub(super) is_undone: bool,
}

/// The current snapshot and its ancestors, as far as they are live or promised.
pub(super) struct Lineage {
    pub(super) metadata: Arc<TableMetadata>,
    pub(super) state: IcebergState,
    /// Oldest first.
    pub(super) ancestors: Vec<Ancestor>,
    /// The snapshots that have not expired.
    pub(super) live: HashSet<i64>,
}

pub(super) fn is_compaction(snapshot: &Snapshot) -> bool {
    snapshot.operation() == Some("replace")
}

/// Returns the ancestors of `head`, oldest first. `commits` ascend, up to `head`. With `wanted`, it goes back
/// only until it has found those snapshots.
pub(super) fn ancestors_of(
    table: &TableMetadata,
    commits: &[Commit],
    head: Commit,
    mut wanted: Option<HashSet<i64>>,
) -> Vec<Ancestor> {
    let mut others: HashMap<_, _> = table.snapshots().iter().map(|one| (one.id, one)).collect();
    let first_commits: HashMap<_, _> = commits.iter().rev().map(|c| (c.snapshot_id, *c)).collect();
    let mut line = Vec::new();
    let mut next = Some(head.snapshot_id);
    let mut commit = head;
    while let Some(snapshot) = next.and_then(|id| others.remove(&id)) {
        let own = first_commits.get(&snapshot.id).filter(|own| own.version <= commit.version);
        (commit, next) = (own.copied().unwrap_or(commit), snapshot.parent_id);
        line.push(Ancestor { snapshot: snapshot.clone(), commit, is_undone: false });
        if let Some(wanted) = &mut wanted {
            wanted.remove(&snapshot.id);
            next = next.filter(|_| !wanted.is_empty());
        }
    }
    // Each undone compaction, by the snapshot whose rows it has.
    let mut undone = HashMap::<_, Vec<_>>::new();
    let mut origins = HashMap::new();
    for &commit in commits {
        if let Some(snapshot) = others.remove(&commit.snapshot_id).filter(|s| is_compaction(s)) {
            let origin = origins.get(&snapshot.parent_id).copied().unwrap_or(snapshot.parent_id);
            origins.insert(Some(snapshot.id), origin);
            let ancestor = Ancestor { snapshot: snapshot.clone(), commit, is_undone: true };
            undone.entry(origin).or_default().push(ancestor);
        }
    }
    let mut all = Vec::new();
    for ancestor in line.into_iter().rev() {
        all.extend(undone.remove(&ancestor.snapshot.parent_id).unwrap_or_default());
        all.push(ancestor);
    }
    all
}

impl Ancestor {
    /// Returns the version to promise. A promise also covers the version before its first one.
    pub(super) fn first_promised(&self) -> u64 {
        self.commit.version + u64::from(self.commit.snapshot_id == self.snapshot.id)
    }

    /// The snapshot that precedes it at the start of a chain, unless it adds all its files itself.
    pub(super) fn base(&self) -> Option<Append> {
        let id = (hash_of(&json!(["base", self.snapshot.id])) >> 1).cast_signed();
        (self.snapshot.parent_id.is_some() || self.snapshot.operation() != Some("append"))
            .then(|| Append::of_all_files(id, self.commit.version))
    }

    pub(super) fn to_json(&self) -> Value {
        let text = Json::Object(self.snapshot.for_readers().json().clone()).to_string();
        serde_json::from_str(&text).unwrap_or_default()
    }
}

impl Lineage {
    pub(super) fn position(&self, link: &ChainLink) -> Option<usize> {
        self.ancestors.iter().position(|one| Some(one.snapshot.id) == link.snapshot_id)
    }

    /// Returns the position of the first ancestor that the table itself still has, or else the last position.
    pub(super) fn first_live(&self) -> usize {
        let own = self.ancestors.iter().enumerate().rev().filter(|(_, one)| !one.is_undone);
        let live = own.take_while(|(_, one)| self.live.contains(&one.snapshot.id));
        live.last().map_or(self.ancestors.len().saturating_sub(1), |(at, _)| at)
    }

    /// Returns the position at which a new chain begins. A share that holds commits back shows none from before the first load.
    pub(super) fn start(&self, has_all_versions: bool) -> usize {
        if has_all_versions { self.first_live() } else { self.ancestors.len().saturating_sub(1) }
    }

    /// The ancestors that the recipient gets.
    pub(super) fn served(&self, links: &[ChainLink], has_all_versions: bool) -> &[Ancestor] {
        let first = links.iter().find_map(|link| self.position(link));
        &self.ancestors[first.unwrap_or_else(|| self.start(has_all_versions))..]
    }

    /// The snapshot whose files the base lists, and a state in which to read them.
    pub(super) fn root(
        &self,
        links: &[ChainLink],
        has_all_versions: bool,
    ) -> Option<(Snapshot, IcebergState)> {
        let root = &self.served(links, has_all_versions).first()?.snapshot;
        let schema_id = root.schema_id.filter(|id| self.metadata.schema(*id).is_some());
        let schema_id = schema_id.unwrap_or(self.state.schema_id);
        let state = IcebergState { snapshot_id: Some(root.id), schema_id, ..self.state.clone() };
        Some((root.clone(), state))
    }
}
