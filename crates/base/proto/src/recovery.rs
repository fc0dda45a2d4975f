//! What the rows of recovery windows and erasures mean.

use crate::{control, index};

impl index::BucketRow {
    /// How long the bucket keeps removed versions at this site; 0 if it does not.
    pub fn recovery_period_ms(&self) -> u64 {
        let own = self.settings.as_ref().map_or(0, |settings| settings.recovery_window_ms);
        self.window.as_ref().map_or(own, |window| own.max(window.standby_ms))
    }

    /// Whether it was deleted, and stays only for its recovery window.
    pub fn is_deleted(&self) -> bool {
        self.window.as_ref().is_some_and(|window| window.is_deleted)
    }
}

impl control::ErasureRow {
    /// Whether it names this key.
    pub fn covers(&self, key: &str) -> bool {
        if self.is_key { key == self.prefix } else { key.starts_with(&self.prefix) }
    }
}
