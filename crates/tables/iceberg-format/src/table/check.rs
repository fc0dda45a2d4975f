use super::TableMetadata;
use crate::error::Error;
use std::collections::HashSet;
use std::hash::Hash;

impl TableMetadata {
    /// Checks the invariants of all table metadata, whoever wrote it.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let ids = unique("schemas", self.schemas.iter().map(|s| s.id()))?;
        resolves("current-schema-id", &ids, self.current_schema_id)?;
        let ids = unique("partition-specs", self.specs.iter().map(|s| s.id()))?;
        resolves("default-spec-id", &ids, self.default_spec_id)?;
        let ids = unique("sort-orders", self.sort_orders.iter().map(|s| s.id()))?;
        resolves("default-sort-order-id", &ids, self.default_sort_order_id)?;
        unique("encryption-keys", self.encryption_keys.iter().map(|k| &k.id))?;

        let snapshots = unique("snapshots", self.snapshots.iter().map(|s| s.id))?;
        for (name, target) in &self.refs {
            resolves(&format!("refs.{name}"), &snapshots, target.snapshot_id)?;
        }
        if self.refs.get(crate::refs::MAIN).is_some_and(|m| m.is_tag) {
            return Err(Error::invalid("refs.main", "is a tag and must be a branch"));
        }
        if self.last_sequence_number < 0 || self.next_row_id < 0 {
            let reason = "sequence numbers and row ids are not negative";
            return Err(Error::invalid("last-sequence-number", reason));
        }
        let last = self.last_sequence_number;
        let mut snapshots = self.snapshots.iter();
        match snapshots.find(|s| self.format_version > 1 && s.sequence_number > last) {
            None => Ok(()),
            Some(snapshot) => {
                let reason = format!(
                    "snapshot {} has sequence number {}, greater than the last sequence number, {last}",
                    snapshot.id, snapshot.sequence_number
                );
                Err(Error::invalid("snapshots", reason))
            }
        }
    }
}

fn unique<T: Eq + Hash + std::fmt::Display + Copy>(
    path: &str,
    ids: impl Iterator<Item = T>,
) -> Result<HashSet<T>, Error> {
    let mut seen = HashSet::with_capacity(ids.size_hint().0);
    for id in ids {
        if !seen.insert(id) {
            return Err(Error::invalid(path, format!("duplicate id {id}")));
        }
    }
    Ok(seen)
}

fn resolves<T: Eq + Hash + std::fmt::Display>(
    path: &str,
    ids: &HashSet<T>,
    id: T,
) -> Result<(), Error> {
    if ids.contains(&id) {
        return Ok(());
    }
    Err(Error::invalid(path, format!("{id} does not exist")))
}
