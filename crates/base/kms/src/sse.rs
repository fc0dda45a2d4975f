//! The kinds of server-side encryption.

use crate::{DEFAULT_KEY, Key, key_name};
use lakeport_proto::index::{Encryption, EncryptionMode};

/// The message that refuses another encryption than the key of a table or warehouse. The CLI recognises it.
pub const OTHER_THAN_TABLE_KEY: &str = "the table or warehouse has its own KMS key: send no encryption headers, or name the key that `lakeport table encrypt info` shows";

/// The server-side encryption of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sse {
    /// Under the default master key.
    S3,
    /// Under the master key with this ID; the default one if it is empty.
    Kms(String),
    /// Under the client's key.
    Customer(CustomerKey),
}

/// The key of SSE-C. It is never stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CustomerKey(pub Key);

impl Sse {
    /// The encryption of a record or a bucket; `None` for SSE-C.
    pub fn of(encryption: &Encryption) -> Option<Self> {
        match encryption.mode() {
            EncryptionMode::SseS3 => Some(Self::S3),
            EncryptionMode::SseKms => Some(Self::Kms(encryption.kms_key_id.clone())),
            EncryptionMode::SseC | EncryptionMode::Unspecified => None,
        }
    }

    /// The name of the master key, if this is SSE-KMS.
    pub fn kms_key_name(&self) -> Option<&str> {
        match self {
            Self::Kms(id) => Some(name_of(id)),
            Self::S3 | Self::Customer(_) => None,
        }
    }

    /// Whether it uses another key than the default master key.
    pub fn has_own_key(&self) -> bool {
        *self != Self::S3 && self.kms_key_name() != Some(DEFAULT_KEY)
    }
}

/// The name of the master key with this ID. An invalid ID stands for itself.
pub(crate) fn name_of(id: &str) -> &str {
    match id {
        "" => DEFAULT_KEY,
        id => key_name(id).unwrap_or(id),
    }
}
