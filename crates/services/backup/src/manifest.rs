//! The name of a backup, and the file that describes it.

use crate::error::Error;
use crate::key::{BackupKey, Cipher, Slot};
use lakeport_env::Randomness;
use lakeport_types::{ClusterId, TimestampMs};
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::macros::format_description;

const FORMAT: u32 = 1;

/// Names a backup: `TIME-CLUSTER-RANDOM`, such as `20260301T120000.000Z-1a2b3c4d-9f00`. Names sort by time.
#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, derive_more::Display,
)]
#[serde(try_from = "String")]
pub struct BackupId(String);

impl BackupId {
    /// A name for a backup that starts now.
    pub fn new(cluster: ClusterId, now: TimestampMs, random: &dyn Randomness) -> Self {
        let suffix = random.next_u64() & 0xffff;
        Self(format!("{}-{}-{suffix:04x}", compact(now), short(cluster)))
    }

    /// Validates a name. A valid one is safe as a path segment.
    pub fn parse(text: &str) -> Result<Self, Error> {
        const SHAPE: &[u8] = b"00000000T000000.000Z-ffffffff-ffff";
        let fits = |(shape, byte): (&u8, u8)| match shape {
            b'0' => byte.is_ascii_digit(),
            b'f' => matches!(byte, b'0'..=b'9' | b'a'..=b'f'),
            _ => *shape == byte,
        };
        if text.len() == SHAPE.len() && SHAPE.iter().zip(text.bytes()).all(fits) {
            Ok(Self(text.to_owned()))
        } else {
            Err(Error::NotFound(format!("'{text}' is not a backup ID")))
        }
    }

    /// Whether the name says that this store made the backup.
    pub fn is_of(&self, cluster: ClusterId) -> bool {
        self.store() == Some(&short(cluster))
    }

    /// The start of its store's ID.
    pub(crate) fn store(&self) -> Option<&str> {
        self.0.split('-').nth(1)
    }

    /// Whether the backup started before a time.
    pub(crate) fn is_before(&self, time: TimestampMs) -> bool {
        self.0 < compact(time)
    }
}

impl TryFrom<String> for BackupId {
    type Error = Error;

    fn try_from(text: String) -> Result<Self, Error> {
        Self::parse(&text)
    }
}

fn short(cluster: ClusterId) -> String {
    hex::encode(&cluster.0.as_bytes()[..4])
}

fn date_time(time: TimestampMs) -> OffsetDateTime {
    let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(time.0) * 1_000_000);
    time.unwrap_or(OffsetDateTime::UNIX_EPOCH)
}

fn compact(time: TimestampMs) -> String {
    let form =
        format_description!("[year][month][day]T[hour][minute][second].[subsecond digits:3]Z");
    date_time(time).format(form).unwrap_or_default()
}

/// A time in the form of RFC 3339, to the second.
pub fn print_time(time: TimestampMs) -> String {
    let form = format_description!("[year]-[month]-[day]T[hour]:[minute]:[second]Z");
    date_time(time).format(form).unwrap_or_default()
}

/// What a backup says about itself without its key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Summary {
    pub id: BackupId,
    pub cluster: ClusterId,
    /// When it started. It has every change that was acknowledged before.
    pub created_ms: u64,
    /// The store's feature level. A version with a lower one can't restore it.
    pub feature_level: u32,
    /// The index groups in it, ascending.
    pub index_groups: Vec<u32>,
    /// Object versions in it.
    pub objects: u64,
    /// ID of the key that decrypts it.
    pub key_id: String,
    /// Number of its parts.
    pub parts: u64,
    /// Their total size.
    pub bytes: u64,
}

/// The encrypted part of a manifest.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Contents {
    pub(crate) summary: Summary,
    pub(crate) sealing_keys: String,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Manifest {
    format: u32,
    pub(crate) summary: Summary,
    ephemeral_key: String,
    sealed: String,
}

impl Manifest {
    pub(crate) fn encode(
        contents: &Contents,
        cipher: &Cipher,
        ephemeral: &[u8],
    ) -> Result<Vec<u8>, Error> {
        let plain = serde_json::to_vec(contents).map_err(Error::failed)?;
        let manifest = Self {
            format: FORMAT,
            summary: contents.summary.clone(),
            ephemeral_key: hex::encode(ephemeral),
            sealed: hex::encode(cipher.seal(Slot::Manifest, plain)),
        };
        serde_json::to_vec_pretty(&manifest).map_err(Error::failed)
    }

    /// Nothing of it is authenticated yet.
    pub(crate) fn decode(id: &BackupId, bytes: &[u8]) -> Result<Self, Error> {
        #[derive(Deserialize)]
        struct Versioned {
            format: u32,
        }
        let invalid = |error| damaged(id, format!("its manifest is invalid: {error}"));
        let Versioned { format } = serde_json::from_slice(bytes).map_err(invalid)?;
        if format != FORMAT {
            let message = format!("backup {id} has format {format}, which this version can't read");
            return Err(Error::refused(message, "use the version that made it"));
        }
        let manifest: Self = serde_json::from_slice(bytes).map_err(invalid)?;
        if manifest.summary.id == *id {
            Ok(manifest)
        } else {
            Err(damaged(id, format!("its manifest belongs to backup {}", manifest.summary.id)))
        }
    }

    pub(crate) fn open(&self, key: &BackupKey) -> Result<(Contents, Cipher), Error> {
        let given = key.recipient().key_id();
        if given != self.summary.key_id {
            return Err(Error::WrongKey {
                backup: self.summary.id.to_string(),
                needed: self.summary.key_id.clone(),
                given,
            });
        }
        let open = || {
            let ephemeral = hex::decode(&self.ephemeral_key).ok()?.try_into().ok()?;
            let cipher = key.cipher(&ephemeral)?;
            let plain = cipher.open(Slot::Manifest, hex::decode(&self.sealed).ok()?)?;
            let contents: Contents = serde_json::from_slice(&plain).ok()?;
            (contents.summary == self.summary).then_some((contents, cipher))
        };
        open().ok_or_else(|| damaged(&self.summary.id, "its manifest was modified"))
    }
}

pub(crate) fn damaged(id: &BackupId, what: impl Into<String>) -> Error {
    Error::Damaged { backup: id.to_string(), what: what.into() }
}
