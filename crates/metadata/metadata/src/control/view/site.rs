//! The store's part in replication, and the change log.

use super::ControlView;
use crate::control::keys as key;
use crate::control::read_error::ReadError;
use crate::control::replicated::{WITHHELD_GENERATION, lane_of};
use crate::control::rows::lookup;
use bytes::Bytes;
use lakeport_kv::Direction;
use lakeport_proto::control::{ControlChange, ControlCursor, Lane, SiteRow};
use lakeport_types::TimestampMs;
use std::ops::Bound;
use std::time::Duration;

impl ControlView {
    /// The store's part in replication. One that never had any is a primary without a family.
    pub fn site(&self) -> Result<SiteRow, ReadError> {
        Ok(lookup(self.rows(), "site", &key::single(key::SITE))?.unwrap_or_default())
    }

    /// Whether only replication may change objects, tables, identities and shares.
    pub fn is_read_only(&self) -> bool {
        self.counters().standby.is_some()
    }

    /// Whether expiry and table maintenance have to wait.
    pub fn is_maintenance_suspended(&self) -> bool {
        self.is_read_only() || self.is_restore_pending()
    }

    /// Whether this is a standby that may have missed a revocation, or whose tables may be incomplete.
    pub fn refuses_recipients(&self, wall: TimestampMs) -> bool {
        self.counters().standby.is_some_and(|standby| {
            let silence = Duration::from_millis(self.now(wall).0.saturating_sub(standby.heard_ms));
            !standby.is_draining
                && (!standby.is_consistent
                    || silence > lakeport_settings_core::STANDBY_TIMEOUT.get(self))
        })
    }

    /// Whether a table or volume was shared, or its rules changed, after the data that this standby has. Its owner may
    /// have deleted rows first. One that was withheld stays so after a promotion, until its owner shares it again.
    pub fn is_ahead_of_data(&self, generation: u64) -> bool {
        generation == WITHHELD_GENERATION
            || self.counters().standby.is_some_and(|standby| generation > standby.data_revision)
    }

    /// Rows of the change log after this number.
    pub fn changes(&self, after: u64, max: usize) -> Result<Vec<ControlChange>, ReadError> {
        let after = after.max(self.counters().log.unwrap_or_default().trimmed);
        self.list::<ControlChange, _>("change", &[key::CHANGE], Some(&after.to_be_bytes()), max)
    }

    /// The readers of the change log.
    pub fn cursors(&self) -> Result<Vec<ControlCursor>, ReadError> {
        self.list::<ControlCursor, _>("cursor", &[key::CURSOR], None, usize::MAX)
    }

    /// A row as it is stored.
    pub fn raw_row(&self, row_key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        Ok(self.rows().get(row_key)?)
    }

    /// The next rows of a lane after a key, until they have this many bytes. None: that was the end.
    pub fn lane_rows(
        &self,
        lane: Lane,
        after: &[u8],
        bytes_max: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, ReadError> {
        let (first, end) = match lane {
            Lane::Access => ([key::SETTING], [key::WAREHOUSE]),
            Lane::Catalog => ([key::WAREHOUSE], [key::CHANGE]),
        };
        let mut found = Vec::new();
        let mut bytes = 0;
        if after >= &end[..] {
            return Ok(found);
        }
        for row in self.rows().scan(
            Bound::Excluded(after.max(&first[..])),
            Bound::Excluded(&end[..]),
            Direction::Forward,
        ) {
            let (row_key, value) = row?;
            if lane_of(&row_key) == Some(lane) {
                bytes += row_key.len() + value.len();
                found.push((row_key, value));
            }
            if bytes >= bytes_max {
                break;
            }
        }
        Ok(found)
    }
}
