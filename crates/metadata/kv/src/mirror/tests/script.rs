//! Runs a node through a list of events, with a model of what its store must hold.

use super::super::{MirrorOptions, MirroredKv, Missing};
use super::world::World;
use crate::{Direction, Durability, Error, Family, Kv, Op, WriteBatch};
use lakeport_env::SeededRandom;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

pub(super) const F: Family = Family("f");
pub(super) const G: Family = Family("g");

/// Seeds each open, so that no two opens draw the same ids.
static OPENS: AtomicU64 = AtomicU64::new(0);

pub(super) type State = BTreeMap<(Family, Vec<u8>), Vec<u8>>;

#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    /// A flushed write.
    Write,
    /// A write that is not flushed.
    Buffer,
    Flush,
    /// A drive dies.
    Kill(usize),
    /// A dead drive returns with its old contents.
    Revive(usize),
    /// A drive is replaced by an empty one.
    Replace(usize),
    /// One round of the reconciler runs.
    Maintain,
}

pub(super) struct Node {
    pub(super) world: World,
    pub(super) kv: Option<MirroredKv>,
    /// The state after each attempted batch, starting with the empty state.
    pub(super) states: Vec<State>,
    /// The index of the last state that was acknowledged as durable.
    pub(super) acked: usize,
    /// The locations whose copies were live at the last acknowledgement.
    pub(super) live: Vec<usize>,
    missing: Missing,
}

impl Node {
    pub(super) fn new(world: World, missing: Missing) -> Self {
        Self { world, kv: None, states: vec![State::new()], acked: 0, live: Vec::new(), missing }
    }

    pub(super) fn open(&mut self) -> Result<(), Error> {
        let options = MirrorOptions {
            initialize_if_blank: true,
            missing: self.missing,
            inline: true,
            random: Arc::new(SeededRandom::new(OPENS.fetch_add(1, Ordering::Relaxed))),
            ..MirrorOptions::default()
        };
        let locations = self.world.locations();
        let witnesses = self.world.witnesses();
        let (kv, _) = MirroredKv::open_locations(locations, witnesses, &[F, G], options)?;
        self.kv = Some(kv);
        self.note_live();
        Ok(())
    }

    /// Runs events until the power is cut or no copy is left.
    pub(super) fn run_events(&mut self, events: &[Event]) {
        for event in events {
            if self.world.is_off() || self.kv.is_none() {
                return;
            }
            self.run_event(*event);
        }
    }

    fn run_event(&mut self, event: Event) {
        let kv = self.kv.as_ref().expect("open");
        let done = match event {
            Event::Write => {
                let batch = self.next_batch();
                let kv = self.kv.as_ref().expect("open");
                kv.write(batch, Durability::Synced)
            }
            Event::Buffer => {
                let batch = self.next_batch();
                let kv = self.kv.as_ref().expect("open");
                kv.write(batch, Durability::Buffered)
            }
            Event::Flush => kv.flush(),
            Event::Maintain => kv.maintain(),
            Event::Kill(disk) => return self.world.disks[disk].kill(),
            Event::Revive(disk) => return self.world.disks[disk].revive(),
            Event::Replace(disk) => return self.world.disks[disk].replace(),
        };
        if self.world.is_off() {
            return;
        }
        match done {
            Ok(()) => {
                if !matches!(event, Event::Buffer | Event::Maintain) {
                    self.acked = self.states.len() - 1;
                }
                self.note_live();
            }
            Err(error) => {
                assert!(error.is_final(), "{error}");
                self.kv = None;
            }
        }
    }

    fn note_live(&mut self) {
        let report = self.kv.as_ref().expect("open").report();
        let copies = report.copies.iter().enumerate();
        let live = copies.filter(|(_, copy)| copy.state.is_live());
        let live: Vec<usize> = live.map(|(index, _)| index).collect();
        // If the last copy dies in the background, it remains the authoritative one.
        if !live.is_empty() {
            self.live = live;
        }
    }

    /// Builds a batch of puts, deletes and range deletes, with a number that makes its state
    /// unique.
    fn next_batch(&mut self) -> WriteBatch {
        let n = u8::try_from(self.states.len()).expect("short scripts");
        let mut batch = WriteBatch::new();
        batch.put(F, [n % 5], [n]);
        if n % 4 == 3 {
            batch.delete_range(F, [1], [3]);
        }
        if n % 3 == 0 {
            batch.delete(G, [n % 2]);
        }
        batch.put(G, [n % 2], [n]);
        batch.put(G, b"number", [n]);
        let mut state = self.states.last().expect("never empty").clone();
        for op in batch.ops() {
            apply(&mut state, op);
        }
        self.states.push(state);
        batch
    }

    /// Returns the index of the model state that the store holds.
    pub(super) fn state_now(&self) -> Result<Option<usize>, Error> {
        let kv = self.kv.as_ref().expect("open");
        let mut found = State::new();
        for family in [F, G] {
            let rows = kv.rows(family);
            for row in rows.scan(Bound::Unbounded, Bound::Unbounded, Direction::Forward) {
                let (key, value) = row?;
                found.insert((family, key.to_vec()), value.to_vec());
            }
        }
        Ok(self.states.iter().position(|state| *state == found))
    }

    /// Checks that the store holds everything acknowledged, and resets the model to its state.
    pub(super) fn check_state(&mut self, what: &str) {
        let found = self.state_now();
        let found = found.unwrap_or_else(|error| panic!("{what}: {error}"));
        let found = found.unwrap_or_else(|| panic!("{what}: a state that never was"));
        assert!(found >= self.acked, "{what}: state {found}, but {} was acknowledged", self.acked);
        self.states.truncate(found + 1);
        self.acked = found;
    }
}

fn apply(state: &mut State, op: &Op) {
    match op {
        Op::Put { family, key, value } => {
            state.insert((*family, key.to_vec()), value.to_vec());
        }
        Op::Delete { family, key } => {
            state.remove(&(*family, key.to_vec()));
        }
        Op::DeleteRange { family, from, to } => {
            state.retain(|(f, key), _| f != family || key[..] < from[..] || key[..] >= to[..]);
        }
    }
}
