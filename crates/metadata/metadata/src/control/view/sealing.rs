//! The current sealing key, the secrets that it seals, and the master keys in use.

use super::ControlView;
use crate::control::keys as key;
use crate::control::limits::{MASTER_KEYS_MAX, SEALED_SECRETS_MAX};
use crate::control::model::SealedSecret;
use crate::control::read_error::ReadError;
use crate::control::rows::lookup;
use lakeport_proto::control::{MasterKeyRow, SealedSecretRow, SealingKeyRow};

/// Id of the sealing key that a store is created with.
pub const FIRST_SEALING_KEY: &str = "1";

impl ControlView {
    pub fn sealing_key(&self) -> Result<SealingKeyRow, ReadError> {
        let row = lookup(self.rows(), "sealing key", &key::single(key::SEALING_KEY))?;
        Ok(row.unwrap_or_else(|| SealingKeyRow {
            key_id: FIRST_SEALING_KEY.to_owned(),
            is_complete: true,
            ..SealingKeyRow::default()
        }))
    }

    /// The latest recorded version of each master key.
    pub fn master_keys(&self) -> Result<Vec<MasterKeyRow>, ReadError> {
        let prefix = key::single(key::MASTER_KEY);
        self.list::<MasterKeyRow, _>("master key", &prefix, None, MASTER_KEYS_MAX)
    }

    /// All sealed secrets of the cluster itself.
    pub fn sealed_secrets(&self) -> Result<Vec<SealedSecret>, ReadError> {
        let prefix = key::single(key::SEALED_SECRET);
        self.list::<SealedSecretRow, _>("sealed secret", &prefix, None, SEALED_SECRETS_MAX)
    }
}
