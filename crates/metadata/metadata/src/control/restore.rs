//! The control rows that a restore from a backup rewrites.

use super::keys as key;
use super::read_error::ReadError;
use super::rows::{corrupt, decode};
use bytes::Bytes;
use lakeport_proto::control::{
    Counters, DriveRow, IndexGroupRow, NodeRow, PlacementGroupRow, SealedSecretRow, SealingKeyRow,
    SettingRow,
};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// Set by a restore, and unset when the operator confirms it. It can't be changed with `admin config`.
pub const RESTORE_SETTING: &str = "restore.pending";

/// The rows that describe the cluster itself. Their number does not grow with what it stores.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterRows {
    pub counters: Counters,
    pub nodes: BTreeMap<u64, NodeRow>,
    pub drives: BTreeMap<Uuid, DriveRow>,
    pub placement_groups: BTreeMap<u32, PlacementGroupRow>,
    /// The ids of retired placement groups, whose rows a restore leaves as they are.
    pub retired_groups: BTreeSet<u32>,
    pub index_groups: BTreeMap<u32, IndexGroupRow>,
    pub settings: BTreeMap<String, SettingRow>,
    pub sealed_secrets: BTreeMap<String, SealedSecretRow>,
    /// The current sealing key, if it was ever rotated.
    pub sealing_key: Option<SealingKeyRow>,
}

impl ClusterRows {
    /// Keeps a control row if it is one of these.
    pub fn add(&mut self, key: &[u8], value: Bytes) -> Result<(), ReadError> {
        match key.first().copied() {
            Some(key::COUNTERS) => self.counters = decode("counters", key, value)?,
            Some(key::NODE) => {
                let row: NodeRow = decode("node", key, value)?;
                self.nodes.insert(row.node_id, row);
            }
            Some(key::DRIVE) => {
                let id = Uuid::from_slice(&key[1..]).map_err(|_| corrupt("drive", key))?;
                self.drives.insert(id, decode("drive", key, value)?);
            }
            Some(key::PLACEMENT_GROUP) => {
                let row: PlacementGroupRow = decode("placement group", key, value)?;
                self.placement_groups.insert(row.placement_group, row);
            }
            Some(key::RETIRED_GROUP) => {
                let row: PlacementGroupRow = decode("retired group", key, value)?;
                self.retired_groups.insert(row.placement_group);
            }
            Some(key::INDEX_GROUP) => {
                let row: IndexGroupRow = decode("index group", key, value)?;
                self.index_groups.insert(row.index_group, row);
            }
            Some(key::SETTING) => {
                let row: SettingRow = decode("setting", key, value)?;
                self.settings.insert(row.key.clone(), row);
            }
            Some(key::SEALED_SECRET) => {
                let row: SealedSecretRow = decode("sealed secret", key, value)?;
                self.sealed_secrets.insert(row.name.clone(), row);
            }
            Some(key::SEALING_KEY) => self.sealing_key = Some(decode("sealing key", key, value)?),
            _ => {}
        }
        Ok(())
    }

    /// Key and value of every row.
    pub fn encode(&self) -> Vec<(Vec<u8>, Vec<u8>)> {
        fn all<'a, K, M: Message>(
            rows: &'a BTreeMap<K, M>,
            key: impl Fn(&K) -> Vec<u8> + 'a,
        ) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> + 'a {
            rows.iter().map(move |(id, row)| (key(id), row.encode_to_vec()))
        }
        let mut rows = vec![(key::single(key::COUNTERS), self.counters.encode_to_vec())];
        rows.extend(all(&self.nodes, |id| key::number64(key::NODE, *id)));
        rows.extend(all(&self.drives, |id| key::uuid(key::DRIVE, *id)));
        rows.extend(all(&self.placement_groups, |id| key::number32(key::PLACEMENT_GROUP, *id)));
        rows.extend(all(&self.index_groups, |id| key::number32(key::INDEX_GROUP, *id)));
        rows.extend(all(&self.settings, |name| key::name(key::SETTING, name)));
        rows.extend(all(&self.sealed_secrets, |name| key::name(key::SEALED_SECRET, name)));
        let sealing_key = self.sealing_key.iter();
        rows.extend(sealing_key.map(|row| (key::single(key::SEALING_KEY), row.encode_to_vec())));
        rows
    }
}
