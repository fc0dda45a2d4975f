use super::TableMetadata;
use crate::Snapshot;
use crate::json::Object;
use crate::refs::{MAIN, SnapshotRef};
use std::collections::{HashMap, HashSet};

impl TableMetadata {
    /// The metadata for external readers. What they don't need is left out: properties that don't affect reading, all
    /// of a snapshot summary but counts, other branches and tags, the metadata log, and unknown fields.
    ///
    /// With `history`, the snapshots that [`MAIN`] has had stay, with their ancestors; otherwise only the current one.
    /// Never write the result as the table's metadata.
    #[must_use]
    pub fn for_readers(&self, history: bool) -> Self {
        let kept = if history {
            self.snapshots_of_main()
        } else {
            self.current_snapshot_id().into_iter().collect()
        };
        let mut table = self.clone();
        table.snapshots.retain(|s| kept.contains(&s.id));
        for snapshot in &mut table.snapshots {
            *snapshot = snapshot.for_readers();
        }
        table.statistics.retain(|s| kept.contains(&s.snapshot_id));
        let partitions = &mut table.partition_statistics;
        partitions.retain(|s| kept.contains(&s.snapshot_id));
        if !history {
            // After a rollback, earlier log entries of the current snapshot are history too.
            let n_earlier = table.snapshot_log.len().saturating_sub(1);
            table.snapshot_log.drain(..n_earlier);
        }
        table.snapshot_log.retain(|e| kept.contains(&e.snapshot_id));
        let current = self.current_snapshot_id().into_iter();
        let current = current.map(|id| (MAIN.to_owned(), SnapshotRef::branch(id)));
        table.refs = current.collect();
        table.properties.retain(|name, _| is_for_readers(name));
        table.metadata_log.clear();
        table.other = Object::default();
        table
    }

    /// The snapshots that lead from the rows of `before` to `after`, oldest first, and the parent of
    /// the first. That is `before`, or an ancestor from which only `replace` snapshots lead to it.
    /// Returns `None` if `after` is not known to descend from either.
    pub fn snapshots_between(
        &self,
        before: Option<i64>,
        after: Option<i64>,
    ) -> Option<(Option<i64>, Vec<&Snapshot>)> {
        let mut same_rows = HashSet::new();
        let mut next = before;
        while same_rows.insert(next) {
            let snapshot = next.and_then(|id| self.snapshot(id));
            let compaction = snapshot.filter(|snapshot| snapshot.operation() == Some("replace"));
            next = compaction.and_then(|snapshot| snapshot.parent_id).or(next);
        }
        let mut between = Vec::new();
        let mut next = after;
        while !same_rows.contains(&next) {
            let snapshot = self.snapshot(next?).filter(|_| between.len() < self.snapshots.len())?;
            between.push(snapshot);
            next = snapshot.parent_id;
        }
        between.reverse();
        Some((next, between))
    }

    /// Ids of the snapshots that `main` has had, expired ones included, and of their ancestors: a commit may add
    /// several snapshots, of which `main` gets the last.
    fn snapshots_of_main(&self) -> HashSet<i64> {
        let parents = self.snapshots.iter().map(|s| (s.id, s.parent_id));
        let parents: HashMap<i64, Option<i64>> = parents.collect();
        let heads = self.snapshot_log.iter().map(|e| e.snapshot_id);
        let mut found = HashSet::new();
        for head in heads.chain(self.current_snapshot_id()) {
            let mut next = Some(head);
            while let Some(id) = next
                && found.insert(id)
            {
                next = parents.get(&id).copied().flatten();
            }
        }
        found
    }
}

/// Whether a property affects reading: the name mapping, `read.*`, which controls scan splits, and the shredding of
/// variants, which Spark's vectorized reader must avoid.
fn is_for_readers(property: &str) -> bool {
    matches!(property, "schema.name-mapping.default" | "write.parquet.shred-variants")
        || property.starts_with("read.")
}
