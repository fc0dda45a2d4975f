use super::map::known;
use super::shape::RowShapeError;
use crate::control::names::signing_key_id;
use bytes::Bytes;
use lakeport_proto::control::{
    SealedSecretRow, SettingRow, SettingValue, SigningKeyRow, SigningKeyState,
};
use lakeport_types::TimestampMs;

/// One value a setting has or had.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingEntry {
    /// `None`: the default.
    pub value: Option<String>,
    /// Who gave it: `admin`, `founding`.
    pub source: String,
    pub changed_by: String,
    pub changed: TimestampMs,
    pub revision: u64,
}

/// A setting that was ever set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    pub key: String,
    pub current: SettingEntry,
    /// What it was, newest first.
    pub history: Vec<SettingEntry>,
}

/// A key that signs data-file URLs. Its secret is sealed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SigningKey {
    pub number: u64,
    /// Its access key id, `LPSHARE` and the number.
    pub access_key_id: String,
    /// Name of the key that sealed the secret.
    pub sealed_by: String,
    pub sealed_secret: Bytes,
    /// Added, signing or retired; every one verifies.
    pub state: SigningKeyState,
    pub created: TimestampMs,
    pub state_since: TimestampMs,
    pub revision: u64,
}

/// A sealed key of the cluster itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SealedSecret {
    pub name: String,
    /// Name of the key that sealed it.
    pub sealed_by: String,
    pub sealed_secret: Bytes,
    pub changed: TimestampMs,
    pub revision: u64,
}

impl From<SettingValue> for SettingEntry {
    fn from(value: SettingValue) -> Self {
        Self {
            value: value.is_set.then_some(value.value),
            source: value.source,
            changed_by: value.changed_by,
            changed: TimestampMs(value.changed_ms),
            revision: value.revision,
        }
    }
}

impl TryFrom<SettingRow> for Setting {
    type Error = RowShapeError;

    fn try_from(row: SettingRow) -> Result<Self, RowShapeError> {
        let current = row.current.ok_or(RowShapeError { what: "setting" })?;
        Ok(Self {
            key: row.key,
            current: current.into(),
            history: row.history.into_iter().map(Into::into).collect(),
        })
    }
}

impl TryFrom<SigningKeyRow> for SigningKey {
    type Error = RowShapeError;

    fn try_from(row: SigningKeyRow) -> Result<Self, RowShapeError> {
        let what = "signing key";
        let state = known(row.state(), SigningKeyState::Unspecified, what)?;
        let secret = row.secret.ok_or(RowShapeError { what })?;
        Ok(Self {
            number: row.number,
            access_key_id: signing_key_id(row.number),
            sealed_by: secret.key_id,
            sealed_secret: secret.ciphertext,
            state,
            created: TimestampMs(row.created_ms),
            state_since: TimestampMs(row.state_since_ms),
            revision: row.revision,
        })
    }
}

impl TryFrom<SealedSecretRow> for SealedSecret {
    type Error = RowShapeError;

    fn try_from(row: SealedSecretRow) -> Result<Self, RowShapeError> {
        let what = "sealed secret";
        let secret = row.secret.ok_or(RowShapeError { what })?;
        Ok(Self {
            name: row.name,
            sealed_by: secret.key_id,
            sealed_secret: secret.ciphertext,
            changed: TimestampMs(row.changed_ms),
            revision: row.revision,
        })
    }
}
