//! In-memory drives that inject power cuts and drive failures at chosen steps.

use super::super::location::{CopyLocation, Look, WitnessLocation};
use super::super::records::read_rows;
use super::super::records::{CopyRows, MIRROR};
use super::super::witness::Witness;
use crate::{Direction, Durability, Error, Family, Kv, MemKv, RowIter, Rows, WriteBatch};
use bytes::Bytes;
use parking_lot::Mutex;
use std::ops::Bound;
use std::sync::Arc;

/// A fault at one step. A step is any operation that changes a drive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The power is cut. `done` is whether the step still took effect.
    PowerCut { done: bool },
    /// The drive that performs the step dies.
    Death { done: bool },
}

#[derive(Default)]
struct Power {
    steps: usize,
    fault: Option<(usize, Fault)>,
    off: bool,
}

/// All drives of a node.
pub(super) struct World {
    power: Arc<Mutex<Power>>,
    pub(super) disks: Vec<Arc<Disk>>,
    /// A drive that holds no copy, only a witness file.
    pub(super) witness: Option<Arc<Disk>>,
}

/// A drive that can hold a copy.
pub(super) struct Disk {
    name: String,
    power: Arc<Mutex<Power>>,
    state: Mutex<DiskState>,
}

#[derive(Default)]
struct DiskState {
    dead: bool,
    absent: bool,
    /// Whether reads of user rows fail.
    unreadable: bool,
    /// Whether free space is below the minimum.
    full: bool,
    active: Option<MemKv>,
    building: Option<MemKv>,
    witness: Option<Vec<u8>>,
}

impl World {
    pub(super) fn new(n_disks: usize, fault: Option<(usize, Fault)>) -> Self {
        let power = Arc::new(Mutex::new(Power { fault, ..Power::default() }));
        let mut world = Self { power, disks: Vec::new(), witness: None };
        world.disks = (0..n_disks).map(|n| world.disk(format!("disk{n}"))).collect();
        world
    }

    pub(super) fn with_witness(self) -> Self {
        let witness = Some(self.disk("witness".into()));
        Self { witness, ..self }
    }

    fn disk(&self, name: String) -> Arc<Disk> {
        Arc::new(Disk { name, power: self.power.clone(), state: Mutex::default() })
    }

    pub(super) fn witnesses(&self) -> Vec<Arc<dyn WitnessLocation>> {
        let disks = self.witness.iter();
        let location =
            |disk: &Arc<Disk>| Arc::new(DiskLocation(disk.clone())) as Arc<dyn WitnessLocation>;
        disks.map(location).collect()
    }

    pub(super) fn locations(&self) -> Vec<Arc<dyn CopyLocation>> {
        let disks = self.disks.iter();
        let location =
            |disk: &Arc<Disk>| Arc::new(DiskLocation(disk.clone())) as Arc<dyn CopyLocation>;
        disks.map(location).collect()
    }

    pub(super) fn steps(&self) -> usize {
        self.power.lock().steps
    }

    pub(super) fn is_off(&self) -> bool {
        self.power.lock().off
    }

    /// Restarts the node. One in `keeps` of each drive's unflushed batches survives.
    pub(super) fn restart(&self, keeps: usize) {
        *self.power.lock() = Power::default();
        for disk in &self.disks {
            let mut state = disk.state.lock();
            state.building = None;
            let left = state.active.take();
            state.active = left.map(|kv| kv.crash_keeping(kv.n_buffered() / keeps));
        }
    }
}

impl Disk {
    pub(super) fn kill(&self) {
        self.state.lock().dead = true;
    }

    /// Brings a dead drive back with its old contents.
    pub(super) fn revive(&self) {
        let mut state = self.state.lock();
        state.dead = false;
        state.building = None;
        // Its unflushed writes are lost.
        let left = state.active.take();
        state.active = left.map(|kv| kv.crash());
    }

    /// Replaces the drive with an empty one.
    pub(super) fn replace(&self) {
        *self.state.lock() = DiskState::default();
    }

    pub(super) fn set_absent(&self, absent: bool) {
        self.state.lock().absent = absent;
    }

    pub(super) fn set_unreadable(&self, unreadable: bool) {
        self.state.lock().unreadable = unreadable;
    }

    pub(super) fn set_full(&self, full: bool) {
        self.state.lock().full = full;
    }

    pub(super) fn is_there(&self) -> bool {
        let state = self.state.lock();
        !state.absent && !state.dead
    }

    /// Returns the copy directly, bypassing all faults.
    pub(super) fn copy(&self) -> MemKv {
        self.state.lock().active.clone().expect("holds a copy")
    }

    /// Moves another node's drive into this slot.
    pub(super) fn take_from(&self, other: &Disk) {
        *self.state.lock() = std::mem::take(&mut *other.state.lock());
    }

    /// Returns the mirror's own rows and the witness file on this drive.
    pub(super) fn records(&self) -> (Option<CopyRows>, Option<Witness>) {
        let state = self.state.lock();
        let rows = state.active.as_ref();
        let rows = rows.and_then(|kv| read_rows("test", &*kv.rows(MIRROR)).unwrap());
        let witness = state.witness.as_ref();
        (rows, witness.map(|bytes| Witness::decode(bytes).unwrap()))
    }

    /// Performs a step, and injects the fault if it is due.
    fn step<T>(&self, act: impl FnOnce(&mut DiskState) -> Result<T, Error>) -> Result<T, Error> {
        let mut power = self.power.lock();
        let mut state = self.state.lock();
        if power.off || state.dead || state.absent {
            return Err(self.broken());
        }
        let step = power.steps;
        power.steps += 1;
        let (at, fault) = match power.fault {
            Some((at, fault)) if at == step => (at, fault),
            _ => return act(&mut state),
        };
        let done = match fault {
            Fault::PowerCut { done } => {
                power.off = true;
                done
            }
            Fault::Death { done } => {
                state.dead = true;
                done
            }
        };
        if done {
            act(&mut state)?;
        }
        Err(Error::WriteUnknown { store: self.name.clone(), reason: format!("fault at step {at}") })
    }

    fn broken(&self) -> Error {
        Error::Failed { store: self.name.clone(), reason: "dead".into() }
    }
}

struct DiskLocation(Arc<Disk>);

impl DiskLocation {
    fn store(&self, kv: MemKv) -> Arc<dyn Kv> {
        let disk = self.0.clone();
        Arc::new(DiskKv { kv, disk })
    }
}

impl WitnessLocation for DiskLocation {
    fn name(&self) -> String {
        self.0.name.clone()
    }

    fn read_witness(&self) -> Result<Option<Vec<u8>>, Error> {
        let state = self.0.state.lock();
        if state.dead || state.absent { Err(self.0.broken()) } else { Ok(state.witness.clone()) }
    }

    fn write_witness(&self, content: &[u8]) -> Result<(), Error> {
        self.0.step(|state| {
            state.witness = Some(content.to_vec());
            Ok(())
        })
    }
}

impl CopyLocation for DiskLocation {
    fn is_in_place(&self) -> bool {
        // A missing disk fails its operations instead.
        true
    }

    fn look(&self) -> Look {
        let state = self.0.state.lock();
        match &state.active {
            _ if state.dead || state.absent => Look::Absent { reason: "dead or absent".into() },
            Some(kv) => Look::Store(self.store(kv.clone())),
            None => Look::Blank,
        }
    }

    fn build(&self) -> Result<Arc<dyn Kv>, Error> {
        let kv = self.0.step(|state| {
            let kv = MemKv::with_crashes();
            state.building = Some(kv.clone());
            Ok(kv)
        })?;
        Ok(self.store(kv))
    }

    fn activate(&self) -> Result<(), Error> {
        self.0.step(|state| {
            state.active = Some(state.building.take().expect("built before"));
            Ok(())
        })
    }

    fn discard(&self) -> Result<(), Error> {
        self.0.step(|state| {
            (state.active, state.building, state.witness) = (None, None, None);
            Ok(())
        })
    }
}

struct DiskKv {
    kv: MemKv,
    disk: Arc<Disk>,
}

impl Kv for DiskKv {
    fn rows(&self, family: Family) -> Arc<dyn Rows> {
        Arc::new(DiskRows {
            rows: self.kv.rows(family),
            disk: self.disk.clone(),
            damageable: family != MIRROR,
        })
    }

    fn snapshot(&self, family: Family) -> Result<Arc<dyn Rows>, Error> {
        Ok(Arc::new(DiskRows {
            rows: self.kv.snapshot(family)?,
            disk: self.disk.clone(),
            damageable: family != MIRROR,
        }))
    }

    fn write(&self, batch: WriteBatch, durability: Durability) -> Result<(), Error> {
        self.disk.step(|_| self.kv.write(batch, durability))
    }

    fn flush(&self) -> Result<(), Error> {
        self.disk.step(|_| self.kv.flush())
    }

    fn check_space(&self) -> Result<(), Error> {
        if !self.disk.state.lock().full {
            return Ok(());
        }
        Err(Error::OutOfSpace { store: self.disk.name.clone(), free_bytes: 0, floor_bytes: 1 })
    }
}

struct DiskRows {
    rows: Arc<dyn Rows>,
    disk: Arc<Disk>,
    damageable: bool,
}

impl DiskRows {
    fn check(&self) -> Result<(), Error> {
        let state = self.disk.state.lock();
        if state.dead || state.absent {
            return Err(self.disk.broken());
        }
        if state.unreadable && self.damageable {
            return Err(Error::Corrupt {
                store: self.disk.name.clone(),
                reason: "a block does not fit its checksum".into(),
            });
        }
        Ok(())
    }
}

impl Rows for DiskRows {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.check()?;
        self.rows.get(key)
    }

    fn scan(&self, from: Bound<&[u8]>, to: Bound<&[u8]>, dir: Direction) -> RowIter<'_> {
        let rows = self.rows.scan(from, to, dir);
        Box::new(rows.map(|row| self.check().and(row)))
    }
}
