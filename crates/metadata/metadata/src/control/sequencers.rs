//! The epoch in the highest bits of every event's sequencer. It rises whenever commits can have been lost, so that no later
//! event looks like a repeat of theirs, whatever the clocks say.

use super::replicated::EVENT_TARGET_PREFIX;
use super::{ControlView, ReadError};
use lakeport_proto::control::{SetSetting, command};

/// As a setting, it reaches replicas and access snapshots. It can't be changed with `admin config`.
pub const EPOCH_SETTING: &str = "events.sequencer_epoch";
/// A standby may not have heard of its primary's latest restores and recoveries.
pub const PROMOTION_STEP: u64 = 8;
/// Commit orders stay below this power of two until the year 2112.
const EPOCH_SHIFT: u32 = 52;
/// Sequencers remain valid signed numbers.
const EPOCH_MAX: u64 = 2_000;

impl ControlView {
    pub fn sequencer_epoch(&self) -> Result<u64, ReadError> {
        Ok(self.setting_value(EPOCH_SETTING)?.and_then(|text| text.parse().ok()).unwrap_or(0))
    }

    /// What is added to the sequencer of each event.
    pub fn sequencer_base(&self) -> Result<u64, ReadError> {
        Ok(self.sequencer_epoch()?.min(EPOCH_MAX) << EPOCH_SHIFT)
    }

    /// Whether it has a webhook or a Kafka target.
    pub fn has_event_targets(&self) -> Result<bool, ReadError> {
        Ok(self.sealed_secrets()?.iter().any(|row| row.name.starts_with(EVENT_TARGET_PREFIX)))
    }

    /// The command that raises the epoch; `None` if nobody gets events.
    pub fn raise_sequencer_epoch(&self, step: u64) -> Result<Option<command::Kind>, ReadError> {
        let key = EPOCH_SETTING.to_owned();
        let value = (self.sequencer_epoch()? + step).to_string();
        let set = SetSetting { key, value, source: "store".to_owned(), ..SetSetting::default() };
        Ok(self.has_event_targets()?.then_some(command::Kind::SetSetting(set)))
    }
}
