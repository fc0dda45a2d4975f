//! Opens the stored log and state of every group, and checks them against the vote guard.

use crate::error::Error;
use crate::fatal::FatalHook;
use crate::guard::{GROUPS_MAX, GuardRecord, VoteGuard};
use crate::log::{GroupLog, LogWriter, check_against_guard};
use crate::node::{IdentityRow, NodeIdentity};
use crate::recovery::membership;
use crate::settings::Settings;
use crate::state::GroupState;
use lakeport_kv::Kv;
use lakeport_metadata::control::ControlMachine;
use lakeport_metadata::index::IndexMachine;
use lakeport_metadata::{Plane, StateMachine};
use std::path::PathBuf;
use std::sync::Arc;

/// The stored groups of a node, after validation.
pub(crate) struct Opened {
    pub(crate) groups: Vec<(Arc<GroupLog>, Arc<GroupState>)>,
    pub(crate) writer: Arc<LogWriter>,
}

impl Opened {
    /// Returns the newest timestamp in any group, or 0 in a new store.
    pub(crate) fn last_stamp(&self) -> lakeport_types::TimestampMs {
        let stamps = self.groups.iter().map(|(_, state)| state.stamp());
        stamps.max().unwrap_or_default()
    }
}

/// Opens all groups. Blocks. After [`Error::Amnesiac`], [`Error::Hole`] or [`Error::Damaged`], this
/// node must not vote.
pub(crate) fn open(
    identity: NodeIdentity,
    planes: &[Plane],
    kv: &Arc<dyn Kv>,
    settings: &Settings,
    fatal: &Arc<FatalHook>,
) -> Result<Opened, Error> {
    if planes.len() > GROUPS_MAX {
        return Err(Error::TooManyGroups { n: planes.len(), max: GROUPS_MAX });
    }
    // Unflushed writes of a killed process are readable here. Raft will treat them as durable, so
    // they must be flushed first.
    kv.flush()?;
    let NodeIdentity { cluster, node } = identity;
    let simulated = settings.simulated_drives.clone();
    let (guard, found) = match &simulated {
        Some(drives) => VoteGuard::simulated(drives.clone()),
        None => VoteGuard::open(&settings.guard_dirs, cluster, node)?,
    };
    if settings.guard_dirs.is_empty() && simulated.is_none() {
        tracing::warn!("no Raft vote file: a truncated log would not be detected");
    }
    let before = found.unwrap_or_else(|| GuardRecord::new(cluster, node));
    let mut record = GuardRecord::new(cluster, node);
    record.sequence = before.sequence + 1;
    let mut groups = Vec::new();
    for plane in planes {
        let (log, state) = open_group(*plane, kv, fatal)?;
        let guarded = before.groups.get(plane).copied().unwrap_or_default();
        // Only a sole voter may accept the loss. Other voters could elect a leader with the vote of
        // this truncated log, and lose the same entries.
        let accepts_loss =
            settings.accept_log_loss && membership(*plane, &log, &state)?.voter_ids().eq([node.0]);
        let guarded = check_against_guard(&log, &**kv, guarded, accepts_loss)?;
        record.groups.insert(*plane, guarded);
        groups.push((log, state));
    }
    // This also updates a guard file that was empty or had been skipped.
    guard.wait(guard.submit(&record));
    guard.set_trailing(&settings.trailing_guard_dirs);
    let (working, all) = guard.health();
    metrics::gauge!("lakeport_raft_vote_guards", "state" => "working").set(working as f64);
    metrics::gauge!("lakeport_raft_vote_guards", "state" => "failed").set((all - working) as f64);
    let kv = kv.clone();
    let fatal = fatal.clone();
    let writer = match simulated {
        Some(drives) => LogWriter::start_task(kv, guard, record, fatal, drives),
        None => LogWriter::start(kv, guard, record, fatal),
    };
    Ok(Opened { groups, writer })
}

/// Checks the logs of a stopped node against its vote guard, as a start would. Blocks.
pub fn check_vote_guard(kv: &Arc<dyn Kv>, guard_dirs: &[PathBuf]) -> Result<(), Error> {
    let row = IdentityRow::load(&**kv)?.ok_or(Error::NotBootstrapped)?;
    let (_, found) = VoteGuard::open(guard_dirs, row.identity.cluster, row.identity.node)?;
    let fatal = FatalHook::new(Arc::new(|_| {}));
    for plane in &row.groups {
        if let Some(guarded) = found.as_ref().and_then(|found| found.groups.get(plane)) {
            let (log, _) = open_group(*plane, kv, &fatal)?;
            check_against_guard(&log, &**kv, *guarded, false)?;
        }
    }
    Ok(())
}

/// Opens the stored log and state of one group, which may both be empty. Blocks.
pub(crate) fn open_group(
    plane: Plane,
    kv: &Arc<dyn Kv>,
    fatal: &Arc<FatalHook>,
) -> Result<(Arc<GroupLog>, Arc<GroupState>), Error> {
    let state = GroupState::open(plane, kv.clone(), machine(plane), fatal.clone())?;
    let log = GroupLog::open(plane, &**kv, state.applied().0.as_ref())?;
    Ok((log, state))
}

fn machine(plane: Plane) -> Arc<dyn StateMachine> {
    match plane {
        Plane::Control => Arc::new(ControlMachine),
        Plane::Index(group) => Arc::new(IndexMachine::new(group)),
    }
}
