//! The revisions of the objects that administrators edit, and the record of their latest edits
//! (`docs/internals/adr/0025-revisions-and-plans.md`).

use super::keys as key;
use super::read_error::ReadError;
use super::rows::lookup;
use super::view::ControlView;
use lakeport_kv::Rows;
use lakeport_proto::control::{
    AccessKeyRow, BucketAccessRow, EditRow, GroupRow, IdentityProviderRow, PolicyRow, RecipientRow,
    SealedSecretRow, SettingRow, ShareRow, TokenRow, UserRow,
};
use uuid::Uuid;

/// An edit overwrites the record in the slot of its revision, so no job has to remove records.
pub const EDIT_SLOTS: u64 = 16_384;
/// All slots together hold at most 32 MiB.
pub const EDIT_BYTES_MAX: usize = 2_048;

/// An object that has a revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Object {
    Share(Uuid),
    Recipient(Uuid),
    Token(Uuid),
    User(String),
    Group(String),
    AccessKey(String),
    Policy(String),
    IdentityProvider(String),
    Setting(String),
    /// The policy and the public access block of a bucket.
    BucketAccess(String),
    /// A configuration that is stored as a sealed secret, such as a webhook.
    Secret(String),
}

impl Object {
    /// The key of its row.
    pub fn key(&self) -> Vec<u8> {
        match self {
            Self::Share(id) => key::uuid(key::SHARE, *id),
            Self::Recipient(id) => key::uuid(key::RECIPIENT, *id),
            Self::Token(id) => key::uuid(key::TOKEN, *id),
            Self::User(name) => key::name(key::USER, name),
            Self::Group(name) => key::name(key::GROUP, name),
            Self::AccessKey(id) => key::name(key::ACCESS_KEY, id),
            Self::Policy(name) => key::name(key::POLICY, name),
            Self::IdentityProvider(name) => key::name(key::IDENTITY_PROVIDER, name),
            Self::Setting(name) => key::name(key::SETTING, name),
            Self::BucketAccess(name) => key::name(key::BUCKET_ACCESS, name),
            Self::Secret(name) => key::name(key::SEALED_SECRET, name),
        }
    }
}

pub(super) fn slot(revision: u64) -> Vec<u8> {
    key::number64(key::EDIT, revision % EDIT_SLOTS)
}

pub(super) fn revision_at(rows: &dyn Rows, row_key: &[u8]) -> Result<Option<u64>, ReadError> {
    macro_rules! of {
        ($row:ty) => {
            lookup::<$row>(rows, "edited object", row_key)?.map(|row| row.revision)
        };
    }
    Ok(match row_key.first().copied() {
        Some(key::SHARE) => of!(ShareRow),
        Some(key::RECIPIENT) => of!(RecipientRow),
        Some(key::TOKEN) => of!(TokenRow),
        Some(key::USER) => of!(UserRow),
        Some(key::GROUP) => of!(GroupRow),
        Some(key::ACCESS_KEY) => of!(AccessKeyRow),
        Some(key::POLICY) => of!(PolicyRow),
        Some(key::IDENTITY_PROVIDER) => of!(IdentityProviderRow),
        Some(key::BUCKET_ACCESS) => of!(BucketAccessRow),
        Some(key::SEALED_SECRET) => of!(SealedSecretRow),
        Some(key::SETTING) => {
            let row = lookup::<SettingRow>(rows, "setting", row_key)?;
            row.and_then(|row| row.current).map(|current| current.revision)
        }
        _ => None,
    })
}

/// What has happened to an object since one of its revisions.
#[derive(Debug)]
pub struct Edits {
    /// The recorded edits of its configuration, newest first.
    pub recorded: Vec<EditRow>,
    /// Whether the records lead back to that revision without a gap.
    pub is_complete: bool,
}

impl Edits {
    /// Whether its configuration is known to be the same.
    pub fn is_unchanged(&self) -> bool {
        self.is_complete && self.recorded.is_empty()
    }
}

impl ControlView {
    /// Returns 0 if the object does not exist.
    pub fn revision_of(&self, object: &Object) -> Result<u64, ReadError> {
        Ok(revision_at(self.rows(), &object.key())?.unwrap_or(0))
    }

    pub fn edits_since(&self, object: &Object, revision: u64) -> Result<Edits, ReadError> {
        let row_key = object.key();
        let mut at = self.revision_of(object)?;
        let mut recorded = Vec::new();
        while at > revision {
            let row = lookup::<EditRow>(self.rows(), "edit", &slot(at))?;
            let Some(row) = row.filter(|row| {
                row.revision == at && row.key == row_key && row.previous_revision < at
            }) else {
                break;
            };
            at = row.previous_revision;
            if !row.changes.is_empty() {
                recorded.push(row);
            }
        }
        Ok(Edits { recorded, is_complete: at == revision })
    }
}
