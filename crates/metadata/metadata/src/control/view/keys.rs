use super::ControlView;
use crate::control::keys as key;
use crate::control::limits::SIGNING_KEYS_MAX;
use crate::control::model::{SealedSecret, Setting, SigningKey};
use crate::control::read_error::ReadError;
use lakeport_proto::control::{SealedSecretRow, SettingRow, SigningKeyRow, SigningKeyState};
use lakeport_settings_core::{REBALANCE, Source};

impl Source for ControlView {
    type Error = ReadError;

    fn setting_text(&self, name: &str) -> Result<Option<String>, ReadError> {
        self.setting_value(name)
    }
}

impl ControlView {
    /// The value of a setting; `None` when it was never set or set back to its default.
    pub fn setting_value(&self, key: &str) -> Result<Option<String>, ReadError> {
        Ok(self.setting(key)?.and_then(|s| s.current.value))
    }

    /// Whether votes, leaders, positions and old objects move by themselves, or stay where an operator has put them; so
    /// they do while the setting can't be read.
    pub fn is_rebalanced(&self) -> bool {
        REBALANCE.try_get(self).unwrap_or(false)
    }

    /// A setting with its history; `None` when it was never set.
    pub fn setting(&self, name: &str) -> Result<Option<Setting>, ReadError> {
        self.get::<SettingRow, _>("setting", &key::name(key::SETTING, name))
    }

    /// Every setting that was ever set, in order of keys.
    pub fn settings(&self) -> Result<Vec<Setting>, ReadError> {
        let prefix = key::single(key::SETTING);
        self.list::<SettingRow, _>("setting", &prefix, None, usize::MAX)
    }

    /// A URL signing key, in any state: every one that is there verifies.
    pub fn signing_key(&self, number: u64) -> Result<Option<SigningKey>, ReadError> {
        let key = key::number64(key::SIGNING_KEY, number);
        self.get::<SigningKeyRow, _>("signing key", &key)
    }

    /// The URL signing keys in order of their numbers.
    pub fn signing_keys(&self) -> Result<Vec<SigningKey>, ReadError> {
        let prefix = key::single(key::SIGNING_KEY);
        self.list::<SigningKeyRow, _>("signing key", &prefix, None, SIGNING_KEYS_MAX)
    }

    /// The key that signs new URLs.
    pub fn current_signing_key(&self) -> Result<Option<SigningKey>, ReadError> {
        let signing = |k: &SigningKey| k.state == SigningKeyState::SigningKeySigning;
        Ok(self.signing_keys()?.into_iter().find(signing))
    }

    /// Number that the next URL signing key must have.
    pub fn next_signing_key(&self) -> u64 {
        self.inner.counters.last_signing_key.saturating_add(1)
    }

    /// A sealed key of the cluster itself.
    pub fn sealed_secret(&self, name: &str) -> Result<Option<SealedSecret>, ReadError> {
        self.get::<SealedSecretRow, _>("sealed secret", &key::name(key::SEALED_SECRET, name))
    }
}
