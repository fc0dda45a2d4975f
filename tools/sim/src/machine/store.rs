use super::Machine;
use crate::mutant::Mutant;
use crate::world::World;
use lakeport_cluster::FAMILIES;
use lakeport_kv::{Durability, Error, Family, Kv, MemKv, Op, Rows, WriteBatch};
use rand::RngExt;
use std::sync::Arc;

/// A machine's metadata store, as the node sees it: it can fail, and every write is checked and traced.
pub(crate) struct MachineStore {
    machine: Arc<Machine>,
    world: Arc<World>,
    inner: MemKv,
}

impl MachineStore {
    pub(crate) fn open(machine: Arc<Machine>, world: Arc<World>) -> Arc<Self> {
        let inner = machine.state().store.clone();
        Arc::new(Self { machine, world, inner })
    }

    /// Fails for good when the machine says so; what was being written then may be there or not.
    fn fail_if_due(&self, written: Option<&WriteBatch>) {
        let mut state = self.machine.state();
        if !std::mem::take(&mut state.store_fails) {
            return;
        }
        state.store_failed = true;
        let is_there = state.random.random_bool(0.5);
        drop(state);
        if let Some(batch) = written.filter(|_| is_there) {
            // The store is given up a line below, whatever this says.
            let _ = self.inner.write(batch.clone(), Durability::Buffered);
        }
        self.world.note(format_args!("{} store fails", self.machine.node));
        self.inner.fail();
    }

    /// What a write gets that asks for `durability`.
    fn given(&self, batch: &WriteBatch, durability: Durability) -> Durability {
        let has = |family: Family| batch.ops().iter().any(|op| op.family() == family);
        let [log, meta, _] = FAMILIES;
        match self.world.mutant {
            Some(Mutant::FlushLies) => Durability::Buffered,
            Some(Mutant::VoteNotFlushed) if has(meta) && !has(log) => Durability::Buffered,
            _ => durability,
        }
    }
}

impl Kv for MachineStore {
    fn rows(&self, family: Family) -> Arc<dyn Rows> {
        self.inner.rows(family)
    }

    fn is_in_memory(&self) -> bool {
        true
    }

    fn snapshot(&self, family: Family) -> Result<Arc<dyn Rows>, Error> {
        self.inner.snapshot(family)
    }

    fn write(&self, batch: WriteBatch, durability: Durability) -> Result<(), Error> {
        self.fail_if_due(Some(&batch));
        let given = self.given(&batch, durability);
        self.inner.write(batch.clone(), given)?;
        self.world.note(format_args!(
            "{} writes {:016x} {durability:?}",
            self.machine.node,
            hash_of(&batch)
        ));
        self.world.wrote(self.machine.node, &batch);
        Ok(())
    }

    /// Only new commands are refused: what is committed has to go in all the same, and here it always does.
    fn check_space(&self) -> Result<(), Error> {
        if self.machine.state().is_full {
            Err(Error::OutOfSpace { store: "simulated".into(), free_bytes: 0, floor_bytes: 1 })
        } else {
            Ok(())
        }
    }

    fn flush(&self) -> Result<(), Error> {
        self.fail_if_due(None);
        match self.world.mutant {
            Some(Mutant::FlushLies) => Ok(()),
            _ => self.inner.flush(),
        }
    }
}

fn hash_of(batch: &WriteBatch) -> u64 {
    let mut hasher = blake3::Hasher::new();
    for op in batch.ops() {
        hasher.update(op.family().0.as_bytes());
        match op {
            Op::Put { key, value, .. } => hasher.update(key).update(value),
            Op::Delete { key, .. } => hasher.update(key),
            Op::DeleteRange { from, to, .. } => hasher.update(from).update(to),
        };
    }
    let first = hasher.finalize().as_bytes().first_chunk().copied();
    u64::from_be_bytes(first.unwrap_or_default())
}
