use crate::invariants::Event;
use bytes::Bytes;
use lakeport_cluster::{AppliedMark, FAMILIES, LogId, LoggedEntry, StoredRow, Vote};
use lakeport_kv::{Direction, Family, Kv, Op, WriteBatch};
use lakeport_metadata::Plane;
use lakeport_types::NodeId;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Bound;

/// The number of a group: 0 for the control plane, else that of the index group.
pub(crate) type Group = u32;

pub(crate) fn group_of(plane: Plane) -> Group {
    match plane {
        Plane::Control => 0,
        Plane::Index(group) => group.0,
    }
}

/// What one node has stored of one group, kept beside its store.
#[derive(Clone, Debug, Default)]
pub(crate) struct Replica {
    pub(crate) vote: Option<Vote>,
    pub(crate) log: BTreeMap<u64, LoggedEntry>,
    pub(crate) purged: Option<LogId>,
    pub(crate) applied: AppliedMark,
    /// The last entry of a snapshot taken in, which is flushed before the log is cut there.
    installed: Option<LogId>,
    /// Hashes of the state machine's rows, by generation and key, and their sums: two states are the same
    /// when their sums are.
    rows: BTreeMap<(u32, Bytes), u64>,
    sums: BTreeMap<u32, u64>,
}

impl Replica {
    /// Whether an entry, or what came of it, is stored here for good.
    pub(crate) fn holds(&self, id: &LogId) -> bool {
        let is_purged = self.purged.is_some_and(|purged| purged.index >= id.index);
        let is_installed = self.installed.is_some_and(|last| last.index >= id.index);
        is_purged || is_installed || self.log.get(&id.index).is_some_and(|e| e.id == *id)
    }

    /// One number for all rows in use.
    pub(crate) fn digest(&self) -> u64 {
        let sum = self.sums.get(&self.applied.generation);
        sum.copied().unwrap_or_default()
    }

    fn put_row(&mut self, generation: u32, key: Bytes, value: &Bytes) {
        let mut hasher = DefaultHasher::new();
        (&key, value).hash(&mut hasher);
        let new = hasher.finish();
        let old = self.rows.insert((generation, key), new).unwrap_or_default();
        let sum = self.sums.entry(generation).or_default();
        *sum = sum.wrapping_sub(old).wrapping_add(new);
    }

    fn remove_row(&mut self, generation: u32, key: &Bytes) {
        if let Some(old) = self.rows.remove(&(generation, key.clone())) {
            let sum = self.sums.entry(generation).or_default();
            *sum = sum.wrapping_sub(old);
        }
    }
}

/// What one node has stored.
#[derive(Clone, Debug, Default)]
pub(crate) struct Replicas {
    pub(crate) groups: BTreeMap<Group, Replica>,
    /// Every row by its family and key, to know what a removal removes.
    rows_by_key: BTreeMap<(Family, Bytes), StoredRow>,
}

impl Replicas {
    /// Reads a whole store: what a start finds.
    pub(crate) fn read(kv: &dyn Kv) -> Self {
        let mut all = WriteBatch::new();
        for family in FAMILIES {
            let rows = kv.rows(family);
            for row in rows.scan(Bound::Unbounded, Bound::Unbounded, Direction::Forward) {
                let (key, value) = row.expect("the store was opened just now");
                all.put(family, key, value);
            }
        }
        let mut replicas = Self::default();
        replicas.apply(&all);
        replicas
    }

    /// Follows a write, and tells what it did to which group.
    pub(crate) fn apply(&mut self, batch: &WriteBatch) -> Vec<(Group, Event)> {
        let mut events = Vec::new();
        let mut removed = Vec::new();
        for op in batch.ops() {
            match op {
                Op::Put { family, key, value } => {
                    let row = StoredRow::read(*family, key, value);
                    let row = row.expect("nodes write what can be read");
                    self.put(&row, value, &mut events);
                    self.rows_by_key.insert((*family, key.clone()), row);
                }
                Op::Delete { family, key } => {
                    removed.extend(self.rows_by_key.remove(&(*family, key.clone())));
                }
                Op::DeleteRange { family, from, to } => {
                    let range = (*family, from.clone())..(*family, to.clone());
                    let keys: Vec<_> =
                        self.rows_by_key.range(range).map(|(k, _)| k.clone()).collect();
                    for key in keys {
                        removed.extend(self.rows_by_key.remove(&key));
                    }
                }
            }
            // In their order: a key may be removed and put again in one batch.
            for row in removed.drain(..) {
                self.remove(row, &mut events);
            }
        }
        self.finish(events)
    }

    fn put(&mut self, row: &StoredRow, value: &Bytes, events: &mut Vec<(Group, Event)>) {
        let (plane, event) = match row.clone() {
            StoredRow::Identity => return,
            StoredRow::Vote(plane, vote) => {
                self.group(plane).vote = Some(vote);
                (plane, Event::Voted(vote))
            }
            StoredRow::Entry(plane, entry) => {
                let log = &mut self.group(plane).log;
                log.insert(entry.id.index, entry.clone());
                let before = entry.id.index.checked_sub(1);
                let before = before.and_then(|index| log.get(&index)).map(|e| e.id);
                (plane, Event::Appended { entry, before })
            }
            StoredRow::Purged(plane, upto) => {
                self.group(plane).purged = Some(upto);
                (plane, Event::Purged)
            }
            StoredRow::Committed(..) => return,
            StoredRow::Applied(plane, mark) => {
                let group = self.group(plane);
                let is_snapshot = mark.generation != group.applied.generation;
                group.applied = mark;
                if is_snapshot {
                    group.installed = mark.upto;
                }
                let digest = 0;
                let event = Event::Applied { mark, digest, is_snapshot };
                (plane, event)
            }
            StoredRow::State(plane, generation, key) => {
                self.group(plane).put_row(generation, key, value);
                return;
            }
        };
        events.push((group_of(plane), event));
    }

    fn remove(&mut self, row: StoredRow, events: &mut Vec<(Group, Event)>) {
        match row {
            StoredRow::Entry(plane, entry) => {
                self.group(plane).log.remove(&entry.id.index);
                events.push((group_of(plane), Event::Removed(entry.id)));
            }
            StoredRow::State(plane, generation, key) => {
                self.group(plane).remove_row(generation, &key);
            }
            StoredRow::Applied(plane, _) => {
                let group = self.group(plane);
                (group.applied, group.installed) = (AppliedMark::default(), None);
                events.push((group_of(plane), Event::Left));
            }
            StoredRow::Purged(plane, _) => self.group(plane).purged = None,
            StoredRow::Identity | StoredRow::Vote(..) | StoredRow::Committed(..) => {}
        }
    }

    /// What is known only at the end of a batch: the state that goes with a mark.
    fn finish(&self, mut events: Vec<(Group, Event)>) -> Vec<(Group, Event)> {
        for (group, event) in &mut events {
            if let Event::Applied { digest, .. } = event {
                *digest = self.groups[group].digest();
            }
        }
        events
    }

    fn group(&mut self, plane: Plane) -> &mut Replica {
        self.groups.entry(group_of(plane)).or_default()
    }
}

/// Everything that is stored, by node.
pub(crate) type Stored = BTreeMap<NodeId, Replicas>;
