//! The control rows of a backup in memory, so that a restore can apply commands to them before any node runs.

use super::keys as key;
use super::rows::lookup;
use super::{ControlMachine, ControlView, OLDEST_FEATURE_LEVEL, ReadError};
use crate::machine::{ApplyContext, ApplyError, Overlay, StateMachine};
use bytes::Bytes;
use lakeport_kv::{Durability, Family, Kv, MemKv, WriteBatch};
use lakeport_proto::control::{ClusterRow, Refused, TokenRow, command, outcome};
use lakeport_types::TimestampMs;
use prost::Message;
use std::collections::BTreeMap;
use uuid::Uuid;

const ROWS: Family = Family("rows");

/// Control state without the catalog, which can be far larger than the rest.
pub struct OfflineControl {
    kv: MemKv,
    changes: BTreeMap<Vec<u8>, Option<Bytes>>,
}

impl Default for OfflineControl {
    fn default() -> Self {
        Self { kv: MemKv::new(), changes: BTreeMap::new() }
    }
}

impl OfflineControl {
    /// Adds or replaces a row. That does not count as a change. Fails if the row is too large.
    pub fn load(&mut self, key: &[u8], value: &[u8]) -> Result<(), ApplyError> {
        if key.first().is_some_and(|tag| *tag < key::WAREHOUSE) {
            self.write(key, Some(value))
        } else {
            Ok(())
        }
    }

    /// The present state. It is valid until the next change.
    pub fn view(&self) -> Result<ControlView, ReadError> {
        ControlView::new(self.kv.rows(ROWS), 0)
    }

    /// Applies a command at the backup's time, so that every node gets the same rows. Returns a refusal.
    ///
    /// The command follows the rules of the level at which the restored store will serve.
    pub fn apply(&mut self, command: command::Kind) -> Result<Option<Refused>, ApplyError> {
        let cluster_key = key::single(key::CLUSTER);
        let cluster = lookup::<ClusterRow>(&*self.kv.rows(ROWS), "cluster", &cluster_key)?
            .unwrap_or_default();
        let feature_level = cluster.feature_level.max(OLDEST_FEATURE_LEVEL);
        self.load(&cluster_key, &ClusterRow { feature_level, ..cluster.clone() }.encode_to_vec())?;
        let context = ApplyContext { index: 0, term: 0, stamp: self.view()?.committed_time() };
        let rows = self.kv.rows(ROWS);
        let mut overlay = Overlay::new(&*rows);
        let outcome =
            ControlMachine.apply(&mut overlay, context, &ControlMachine::encode(command))?;
        for (key, value) in overlay.into_changes() {
            self.change(key, value)?;
        }
        self.load(&cluster_key, &cluster.encode_to_vec())?;
        Ok(match ControlMachine::decode_outcome(&outcome)? {
            outcome::Kind::Refused(refused) => Some(refused),
            _ => None,
        })
    }

    /// Sets the expiry of a token. The only command that does this also issues another token.
    pub fn end_token(&mut self, id: Uuid, end: TimestampMs) -> Result<(), ApplyError> {
        let key = key::uuid(key::TOKEN, id);
        let Some(mut row) = lookup::<TokenRow>(&*self.kv.rows(ROWS), "token", &key)? else {
            return Ok(());
        };
        // 0 means never.
        row.expires_ms = end.0.max(1);
        self.change(key, Some(row.encode_to_vec().into()))
    }

    /// The rows that were changed; `None` is a removal.
    pub fn into_changes(self) -> BTreeMap<Vec<u8>, Option<Bytes>> {
        self.changes
    }

    /// Replaces or removes a row. The caller keeps indexes and counters right.
    pub fn change(&mut self, key: Vec<u8>, value: Option<Bytes>) -> Result<(), ApplyError> {
        self.write(&key, value.as_deref())?;
        self.changes.insert(key, value);
        Ok(())
    }

    fn write(&self, key: &[u8], value: Option<&[u8]>) -> Result<(), ApplyError> {
        let mut batch = WriteBatch::new();
        match value {
            Some(value) => batch.put(ROWS, key, value),
            None => batch.delete(ROWS, key),
        }
        Ok(self.kv.write(batch, Durability::Buffered)?)
    }
}
