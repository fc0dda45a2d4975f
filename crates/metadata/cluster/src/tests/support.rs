use crate::fatal::FatalHook;
use crate::guard::{GuardRecord, VoteGuard};
use crate::log::{GroupLog, GroupLogStorage, LogWriter};
use crate::state::GroupState;
use crate::types::{CommandBatch, Entry, LeaderId, LogId, Payload, TypeConfig};
use bytes::Bytes;
use lakeport_kv::{Durability, Family, Kv, MemKv, Rows, WriteBatch};
use lakeport_metadata::{ApplyContext, ApplyError, Overlay, Plane, StateMachine};
use lakeport_types::{ClusterId, NodeId, TimestampMs};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use parking_lot::{Condvar, Mutex};
use std::path::PathBuf;
use std::sync::Arc;
use uuid::Uuid;

pub(super) const PLANE: Plane = Plane::Control;
pub(super) const CLUSTER: ClusterId = ClusterId(Uuid::from_u128(7));
pub(super) const NODE: NodeId = NodeId(1);

pub(super) const FAT_BYTES: usize = 1024 * 1024;

/// Keeps what it is told under its order, and answers with order and stamp. `unknown` is a command
/// of a newer version, `panic` one that meets a bug, `fat` one that changes [`FAT_BYTES`] and must
/// not be applied twice.
pub(super) struct Journal;

impl StateMachine for Journal {
    fn apply(
        &self,
        rows: &mut Overlay<'_>,
        ctx: ApplyContext,
        command: &[u8],
    ) -> Result<Vec<u8>, ApplyError> {
        match command {
            b"unknown" => {
                return Err(ApplyError::UnknownCommand { machine: "journal", version: 9 });
            }
            b"panic" => panic!("a bug"),
            b"fat" => {
                let key = ctx.index.to_be_bytes();
                assert!(rows.get(&key)?.is_none(), "applied twice");
                rows.put(key, vec![7; FAT_BYTES]);
                return Ok(b"fat".to_vec());
            }
            _ => {}
        }
        rows.put(ctx.index.to_be_bytes(), command.to_vec());
        Ok(format!("{} {}", ctx.index, ctx.stamp.0).into_bytes())
    }

    fn query(&self, rows: &dyn Rows, query: &[u8]) -> Result<Vec<u8>, ApplyError> {
        Ok(rows.get(query)?.unwrap_or_default().to_vec())
    }

    fn name(&self) -> &'static str {
        "journal"
    }
}

/// Collects fatal reports.
pub(super) fn hook() -> (Arc<FatalHook>, Arc<Mutex<Vec<String>>>) {
    let reports = Arc::new(Mutex::new(Vec::new()));
    let seen = reports.clone();
    let hook = FatalHook::new(Arc::new(move |report| {
        seen.lock().push(report.to_string());
    }));
    (hook, reports)
}

pub(super) fn leader(term: u64) -> LeaderId {
    LeaderId { term, node_id: 1 }
}

pub(super) fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(leader(term), index)
}

pub(super) fn blank(term: u64, index: u64) -> Entry {
    Entry { log_id: log_id(term, index), payload: Payload::Blank }
}

pub(super) fn commands(term: u64, index: u64, stamp: u64, commands: &[&'static str]) -> Entry {
    let commands: Vec<Bytes> = commands.iter().map(|c| Bytes::from_static(c.as_bytes())).collect();
    Entry {
        log_id: log_id(term, index),
        payload: Payload::Normal(CommandBatch::encode(TimestampMs(stamp), &commands)),
    }
}

pub(super) struct Store {
    pub(super) log: Arc<GroupLog>,
    pub(super) storage: GroupLogStorage,
    pub(super) writer: Arc<LogWriter>,
    pub(super) reports: Arc<Mutex<Vec<String>>>,
}

/// A log store as a start makes it, with a guard in the given directories.
pub(super) fn store(kv: &Arc<dyn Kv>, guard_dirs: &[PathBuf]) -> Store {
    let (fatal, reports) = hook();
    let (guard, found) = VoteGuard::open(guard_dirs, CLUSTER, NODE).unwrap();
    let log = GroupLog::open(PLANE, &**kv, None).unwrap();
    let record = found.unwrap_or_else(|| GuardRecord::new(CLUSTER, NODE));
    let writer = LogWriter::start(kv.clone(), guard, record, fatal);
    Store { storage: GroupLogStorage::new(log.clone(), writer.clone()), log, writer, reports }
}

pub(super) fn state(kv: &Arc<dyn Kv>) -> Arc<GroupState> {
    GroupState::open(PLANE, kv.clone(), Arc::new(Journal), hook().0).unwrap()
}

/// Appends and waits until it is flushed.
pub(super) async fn append(
    storage: &mut GroupLogStorage,
    entries: Vec<Entry>,
) -> std::io::Result<()> {
    let (done, flushed) = TypeConfig::oneshot();
    let callback = IOFlushed::<TypeConfig>::signal(done);
    storage.append(entries, callback).await?;
    flushed.await.unwrap()
}

/// What the file system of a [`TightKv`] has space for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Room {
    Everything,
    Removals,
    Nothing,
}

/// A store whose file system fills up and is emptied again.
pub(super) struct TightKv {
    inner: MemKv,
    /// What there is space for, and how many writes were refused since it is so.
    state: Mutex<(Room, usize)>,
    refused: Condvar,
}

impl TightKv {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            inner: MemKv::new(),
            state: Mutex::new((Room::Everything, 0)),
            refused: Condvar::new(),
        })
    }

    pub(super) fn set(&self, room: Room) {
        *self.state.lock() = (room, 0);
    }

    /// Waits on this thread until a write was refused.
    pub(super) fn until_refused(&self) {
        let mut state = self.state.lock();
        while state.1 == 0 {
            self.refused.wait(&mut state);
        }
    }

    fn check(&self, enough: &[Room]) -> Result<(), lakeport_kv::Error> {
        if enough.contains(&self.state.lock().0) {
            return Ok(());
        }
        Err(lakeport_kv::Error::OutOfSpace { store: "test".into(), free_bytes: 0, floor_bytes: 1 })
    }
}

impl Kv for TightKv {
    fn rows(&self, family: Family) -> Arc<dyn Rows> {
        self.inner.rows(family)
    }

    fn snapshot(&self, family: Family) -> Result<Arc<dyn Rows>, lakeport_kv::Error> {
        self.inner.snapshot(family)
    }

    fn write(&self, batch: WriteBatch, durability: Durability) -> Result<(), lakeport_kv::Error> {
        if let Err(error) = self.check_space() {
            self.state.lock().1 += 1;
            self.refused.notify_all();
            return Err(error);
        }
        self.inner.write(batch, durability)
    }

    fn flush(&self) -> Result<(), lakeport_kv::Error> {
        self.inner.flush()
    }

    fn check_space(&self) -> Result<(), lakeport_kv::Error> {
        self.check(&[Room::Everything, Room::Removals])
    }

    fn check_room_to_grow(&self) -> Result<(), lakeport_kv::Error> {
        self.check(&[Room::Everything])
    }
}
