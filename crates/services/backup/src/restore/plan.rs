//! The control rows after a restore.

use super::positions::Drives;
use super::survey::{Survey, SurveyedDrive};
use crate::error::Error;
use crate::manifest::{BackupId, Summary, print_time};
use bytes::Bytes;
use lakeport_metadata::control::sequencers::EPOCH_SETTING;
use lakeport_metadata::control::{
    ClusterRows, ControlView, FEATURE_LEVEL, OLDEST_FEATURE_LEVEL, RESTORE_SETTING,
};
use lakeport_placement::{first_voters, n_voters};
use lakeport_proto::control::{DriveRow, DriveState, NodeRow, NodeState, SettingRow, SettingValue};
use lakeport_types::{NodeId, TimestampMs, Zone};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// Counters continue at the time of the restore in microseconds. No store hands out a million numbers a second, so
/// none is used twice, not even after an earlier restore. The result stays exact as a JSON number.
const IDS_PER_MS: u64 = 1_000;

/// The value of the setting that marks a restore as unconfirmed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PendingRestore {
    pub backup: BackupId,
    /// The ID of the plan.
    pub plan: String,
    pub restored_ms: u64,
}

/// The store's latest restore, confirmed or not.
pub fn latest_restore(view: &ControlView) -> Option<PendingRestore> {
    let setting = view.setting(RESTORE_SETTING).ok()??;
    let mut entries = std::iter::once(setting.current).chain(setting.history);
    serde_json::from_str(&entries.find_map(|entry| entry.value)?).ok()
}

/// What the operator has to know about a restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Findings {
    pub buckets: u64,
    /// Iceberg tables and views in the backup.
    pub tables: u64,
    pub shares: u64,
    pub tokens: u64,
    pub access_keys: u64,
    /// Nodes that still have metadata.
    pub nodes_with_metadata: Vec<u64>,
    /// Nodes that joined after the backup, with their new IDs.
    pub added_nodes: Vec<u64>,
    /// Nodes of the backup without a survey.
    pub missing_nodes: Vec<u64>,
    /// Drives that were added after the backup.
    pub added_drives: Vec<String>,
    /// Drives of the backup that no survey has, and that nothing replaced.
    pub missing_drives: Vec<String>,
    /// Positions that moved to another drive after the backup.
    pub moved_positions: usize,
    /// Placement groups that were created after the backup.
    pub unknown_placement_groups: BTreeSet<u32>,
}

/// What every node writes.
#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    backup: BackupId,
    /// Changed only by `extend_hash`, because the rows contain the plan's ID.
    hash: [u8; 32],
    /// No counter of the store has ever reached this.
    pub floor: u64,
    /// The rows that replace those of the backup.
    pub rows: ClusterRows,
    /// The surveyed nodes by their IDs.
    pub nodes: BTreeMap<u64, Survey>,
    /// The voters of the control group.
    pub control_voters: BTreeSet<u64>,
    pub findings: Findings,
}

impl Plan {
    /// Plans the restore of a backup with these cluster rows. The order of the surveys does not
    /// matter. Fails if they do not fit the backup or one another.
    pub fn new(
        backup: &Summary,
        rows: ClusterRows,
        mut surveys: Vec<Survey>,
    ) -> Result<Self, Error> {
        surveys.sort_by_key(|survey| survey.drives.first().map(|drive| drive.id));
        let now_ms = check(backup, &surveys)?;
        let inputs = serde_json::to_vec(&(&backup.id, &surveys)).map_err(Error::failed)?;
        let counters = rows.counters;
        let mut plan = Self {
            backup: backup.id.clone(),
            hash: *blake3::hash(&inputs).as_bytes(),
            floor: now_ms.saturating_mul(IDS_PER_MS),
            rows,
            nodes: BTreeMap::new(),
            control_voters: BTreeSet::new(),
            findings: Findings {
                buckets: counters.n_buckets,
                tables: counters.n_entries,
                shares: counters.n_shares,
                tokens: counters.n_tokens,
                access_keys: counters.n_access_keys,
                ..Findings::default()
            },
        };
        if backup.feature_level < OLDEST_FEATURE_LEVEL {
            // Earlier releases restore other rows from such a backup, so their nodes must not connect.
            plan.extend_hash(&OLDEST_FEATURE_LEVEL.to_le_bytes())?;
        }
        plan.skip_counters();
        plan.place_nodes(surveys, backup.feature_level, now_ms)?;
        let added = plan.place_drives(now_ms);
        plan.place_positions(&added);
        plan.place_voters(&backup.index_groups)?;
        plan.mark_pending()?;
        Ok(plan)
    }

    /// A hash of the backup's name, the surveys, and everything else that all nodes must agree on.
    pub fn hash(&self) -> [u8; 32] {
        self.hash
    }

    /// Identifies the plan for people.
    pub fn id(&self) -> String {
        hex::encode(&self.hash[..8])
    }

    /// Changes the ID, so that nodes which have read different access snapshots can't connect.
    pub fn depend_on(&mut self, newest: &crate::NewestAccess) -> Result<(), Error> {
        match newest.revision() {
            0 => Ok(()),
            revision => self.extend_hash(&revision.to_le_bytes()),
        }
    }

    /// Gives events a later epoch than the backup and the newest access snapshot have.
    pub fn raise_sequencer_epoch(
        &mut self,
        backup: &ControlView,
        newest: &crate::NewestAccess,
    ) -> Result<(), Error> {
        let mut epoch = backup.sequencer_epoch().map_err(Error::failed)?;
        let last = newest
            .view
            .as_ref()
            .map_or(Ok(0), ControlView::sequencer_epoch)
            .map_err(Error::failed)?;
        if last > epoch {
            // Nodes that disagree on it must not connect.
            self.extend_hash(&last.to_le_bytes())?;
            epoch = last;
        }
        self.put_setting(EPOCH_SETTING, (epoch + 1).to_string());
        Ok(())
    }

    /// A value that a counter which stood at `last` in the backup has not had since.
    pub fn skip(&self, last: u64) -> u64 {
        self.floor.max(last + 1)
    }

    fn skip_counters(&mut self) {
        let mut counters = self.rows.counters;
        counters.revision = self.skip(counters.revision);
        counters.last_bucket_id = self.skip(counters.last_bucket_id);
        counters.last_incarnation = self.skip(counters.last_incarnation);
        counters.map_revision = counters.revision;
        counters.settings_revision = counters.revision;
        counters.keys_revision = counters.revision;
        lakeport_metadata::control::fork_history(&mut counters, self.rows.counters.last_stamp_ms);
        lakeport_metadata::control::raise_fork_offset(&mut counters, self.restored_ms());
        self.rows.counters = counters;
    }

    /// A survey is of the node that had most of its drives. One that has none of the backup's is a new node.
    fn place_nodes(&mut self, surveys: Vec<Survey>, level: u32, now_ms: u64) -> Result<(), Error> {
        for survey in surveys {
            let known = survey.drives.iter().filter_map(|d| self.rows.drives.get(&d.id.0));
            let known: Vec<&DriveRow> = known.collect();
            let mut counts: BTreeMap<u64, usize> = BTreeMap::new();
            for drive in known.iter().filter(|drive| !is_given_up(drive)) {
                *counts.entry(drive.node_id).or_default() += 1;
            }
            if counts.is_empty() && known.len() == survey.drives.len() {
                let path = &survey.drives[0].path;
                let message = format!("the node with {path} had left the store before the backup");
                return Err(Error::refused(message, "leave its survey out"));
            }
            counts.retain(|node, _| {
                !self.nodes.contains_key(node) && self.rows.nodes.get(node).is_some_and(is_member)
            });
            let most = counts.into_iter().max_by_key(|(_, count)| *count);
            let id = most.map_or_else(|| self.add_node(level, now_ms), |(node, _)| node);
            if survey.has_metadata {
                self.findings.nodes_with_metadata.push(id);
            }
            self.nodes.insert(id, survey);
        }
        self.findings.nodes_with_metadata.sort_unstable();
        for row in self.rows.nodes.values_mut().filter(|row| is_member(row)) {
            let is_here = self.nodes.contains_key(&row.node_id);
            if !is_here {
                self.findings.missing_nodes.push(row.node_id);
            }
            row.set_state(if is_here { NodeState::NodeUp } else { NodeState::NodeDown });
            row.revision = self.rows.counters.revision;
        }
        Ok(())
    }

    /// It reports its addresses when it starts.
    fn add_node(&mut self, feature_level: u32, joined_ms: u64) -> u64 {
        let node_id = self.rows.nodes.keys().last().map_or(1, |last| last + 1);
        let row = NodeRow { node_id, joined_ms, feature_level, ..NodeRow::default() };
        self.rows.nodes.insert(node_id, row);
        self.findings.added_nodes.push(node_id);
        node_id
    }

    /// Returns the drives that the backup does not have.
    fn place_drives(&mut self, now_ms: u64) -> BTreeSet<Uuid> {
        let revision = self.rows.counters.revision;
        let pool_id = self.rows.drives.values().map(|drive| drive.pool_id).min();
        let mut added: BTreeMap<(u64, &str), Uuid> = BTreeMap::new();
        let mut found = BTreeSet::new();
        for (node, drive) in surveyed(&self.nodes) {
            found.insert(drive.id.0);
            let row = self.rows.drives.entry(drive.id.0).or_insert_with(|| {
                added.insert((node, drive.path.as_str()), drive.id.0);
                self.findings.added_drives.push(name(node, &drive.path));
                DriveRow {
                    drive_id: Bytes::copy_from_slice(drive.id.0.as_bytes()),
                    pool_id: pool_id.unwrap_or_default(),
                    capacity_bytes: drive.capacity_bytes,
                    state: DriveState::DriveOk.into(),
                    state_since_ms: now_ms,
                    ..DriveRow::default()
                }
            });
            if !is_given_up(row) {
                (row.node_id, row.label, row.revision) = (node, drive.path.clone(), revision);
                row.capacity_bytes = drive.capacity_bytes;
            }
        }
        self.rows.counters.n_drives += added.len() as u64;
        let rows = self.rows.drives.iter_mut();
        for (_, row) in rows.filter(|(id, row)| !found.contains(*id) && !is_gone(row)) {
            if let Some(successor) = added.get(&(row.node_id, row.label.as_str())).copied() {
                row.set_state(DriveState::DriveReplaced);
                row.replaced_by = Bytes::copy_from_slice(successor.as_bytes());
                (row.state_since_ms, row.revision) = (now_ms, revision);
            } else if !is_given_up(row) && self.nodes.contains_key(&row.node_id) {
                self.findings.missing_drives.push(name(row.node_id, &row.label));
            }
        }
        added.into_values().collect()
    }

    fn place_positions(&mut self, added: &BTreeSet<Uuid>) {
        let found = surveyed(&self.nodes).map(|(_, drive)| drive);
        let drives = Drives::new(&self.rows.drives, found, added);
        for group in self.rows.placement_groups.values_mut() {
            self.findings.moved_positions += drives.locate(group);
            group.revision = self.rows.counters.revision;
        }
        let unknown = drives.groups().filter(|id| !self.rows.placement_groups.contains_key(id));
        let unknown = unknown.filter(|id| !self.rows.retired_groups.contains(id));
        self.findings.unknown_placement_groups = unknown.collect();
    }

    /// Voters that survive keep their votes, and the nodes with the fewest get the others. The voters of the
    /// control group, which a backup does not name, are spread over the zones.
    fn place_voters(&mut self, index_groups: &[u32]) -> Result<(), Error> {
        let wanted = n_voters(self.nodes.len());
        let zone = |id: &u64| self.rows.nodes.get(id).and_then(|row| row.zone.parse::<Zone>().ok());
        let nodes: Vec<_> =
            self.nodes.keys().map(|id| (NodeId(*id), zone(id).unwrap_or_default())).collect();
        self.control_voters = first_voters(&nodes, wanted).into_iter().map(|node| node.0).collect();
        // Release 566f0a91 always takes the first nodes. Nodes that disagree on the voters must have different
        // plans, so that they can't connect.
        if !self.control_voters.iter().eq(self.nodes.keys().take(wanted)) {
            self.extend_hash(b"voters by zone")?;
        }
        let mut votes: BTreeMap<u64, usize> = self.nodes.keys().map(|node| (*node, 0)).collect();
        let rows = self.rows.index_groups.values_mut();
        for row in rows.filter(|row| index_groups.contains(&row.index_group)) {
            row.voters.retain(|node| votes.contains_key(node));
            let mut others: Vec<_> = votes.iter().map(|(node, count)| (*count, *node)).collect();
            others.retain(|(_, node)| !row.voters.contains(node));
            others.sort_unstable();
            let missing = wanted.saturating_sub(row.voters.len());
            row.voters.extend(others.iter().take(missing).map(|(_, node)| node));
            for node in &row.voters {
                *votes.entry(*node).or_default() += 1;
            }
            row.former_voters.clear();
            row.revision = self.rows.counters.revision;
        }
        Ok(())
    }

    /// Changes the ID, also in the rows: a drive is swept only if its marker has the same ID as they do.
    fn extend_hash(&mut self, input: &[u8]) -> Result<(), Error> {
        self.hash = *blake3::keyed_hash(&self.hash, input).as_bytes();
        self.mark_pending()
    }

    fn restored_ms(&self) -> u64 {
        self.floor / IDS_PER_MS
    }

    fn mark_pending(&mut self) -> Result<(), Error> {
        let backup = self.backup.clone();
        let restored_ms = self.restored_ms();
        let pending = PendingRestore { backup, plan: self.id(), restored_ms };
        self.put_setting(RESTORE_SETTING, serde_json::to_string(&pending).map_err(Error::failed)?);
        Ok(())
    }

    fn put_setting(&mut self, key: &str, value: String) {
        let row = SettingRow {
            key: key.to_owned(),
            current: Some(SettingValue {
                is_set: true,
                value,
                source: "restore".to_owned(),
                changed_ms: self.restored_ms(),
                revision: self.rows.counters.revision,
                ..SettingValue::default()
            }),
            history: Vec::new(),
        };
        if self.rows.settings.insert(row.key.clone(), row).is_none() {
            self.rows.counters.n_settings += 1;
        }
    }
}

/// Returns the time of the restore.
fn check(backup: &Summary, surveys: &[Survey]) -> Result<u64, Error> {
    let id = &backup.id;
    if backup.feature_level > FEATURE_LEVEL {
        let level = backup.feature_level;
        let message =
            format!("backup {id} has feature level {level}, and this version only {FEATURE_LEVEL}");
        return Err(Error::refused(message, "restore it with the version that made it"));
    }
    let mut drives = BTreeSet::new();
    for survey in surveys {
        if survey.cluster != backup.cluster {
            let theirs = backup.cluster;
            let ours = survey.cluster;
            let message =
                format!("backup {id} is of store {theirs}, but the drives belong to store {ours}");
            return Err(Error::refused(message, "choose a backup of the drives' store"));
        }
        if survey.drives.is_empty() || !survey.drives.iter().all(|drive| drives.insert(drive.id)) {
            let message = "a survey has no drive, or two surveys have the same one";
            return Err(Error::refused(message, "pass exactly one survey for each node"));
        }
    }
    let now_ms = surveys.iter().map(|survey| survey.taken_ms).max();
    now_ms.filter(|now_ms| *now_ms >= backup.created_ms).ok_or_else(|| {
        let made = print_time(TimestampMs(backup.created_ms));
        let message = format!("the drives were surveyed before the backup was made at {made}");
        Error::refused(message, "check this machine's clock, and survey the drives again")
    })
}

fn surveyed(nodes: &BTreeMap<u64, Survey>) -> impl Iterator<Item = (u64, &SurveyedDrive)> {
    let nodes = nodes.iter();
    nodes.flat_map(|(node, survey)| survey.drives.iter().map(|drive| (*node, drive)))
}

fn name(node: u64, path: &str) -> String {
    format!("{path} of node {node}")
}

pub(super) fn is_member(node: &NodeRow) -> bool {
    node.state() != NodeState::NodeRemoved && !node.lost
}

fn is_gone(drive: &DriveRow) -> bool {
    matches!(drive.state(), DriveState::DriveReplaced | DriveState::DriveRemoved)
}

pub(super) fn is_given_up(drive: &DriveRow) -> bool {
    is_gone(drive) || drive.state() == DriveState::DriveFailed
}
