//! Snapshots of the control rows that decide access. One is written beside the backups after each change, so that a restore onto
//! new drives knows what was revoked since its backup.

use crate::archive::{Reader, Writer};
use crate::error::Error;
use crate::key::{BackupKey, Recipient};
use crate::manifest::{BackupId, Summary};
use crate::repository::Repository;
use bytes::Bytes;
use lakeport_env::Randomness;
use lakeport_metadata::Plane;
use lakeport_metadata::control::replicated::{lane_of, tag};
use lakeport_metadata::control::{ControlView, FEATURE_LEVEL, LDAP_CONFIG, OfflineControl};
use lakeport_proto::control::{ReplicatedRow, TableRow, TokenRow};
use lakeport_types::{ClusterId, Secret, TimestampMs};
use prost::Message;

/// Snapshots that are kept and read: the last one may be damaged, or a former leader's.
const KEPT: usize = 3;

/// The kinds of rows in a snapshot, besides the counters and the LDAP configuration.
const TAGS: [u8; 15] = [
    tag::SETTING,
    tag::USER,
    tag::GROUP,
    tag::ACCESS_KEY,
    tag::POLICY,
    tag::IDENTITY_PROVIDER,
    tag::BUCKET_ACCESS,
    tag::SHARE,
    tag::SCHEMA,
    tag::TABLE,
    tag::VOLUME,
    tag::WITHHELD_TABLE,
    tag::RECIPIENT,
    tag::GRANT,
    tag::TOKEN,
];

/// A snapshot that is about to be written.
pub struct AccessSnapshot {
    rows: Vec<(Bytes, Bytes)>,
    /// It stays the same while recipients only read.
    pub digest: blake3::Hash,
}

impl AccessSnapshot {
    /// Blocks while it reads the rows.
    pub fn of(view: &ControlView) -> Result<Self, Error> {
        let read = |prefix: &[u8]| view.raw_rows(prefix).map_err(Error::failed);
        let mut rows = read(&[&[tag::SEALED_SECRET], LDAP_CONFIG.as_bytes()].concat())?;
        let mut hasher = blake3::Hasher::new();
        for kind in TAGS {
            rows.extend(read(&[kind])?);
        }
        rows.retain(|(key, _)| lane_of(key).is_some());
        for (key, value) in &rows {
            let stable = match key[0] {
                tag::TABLE => TableRow::decode(&value[..])
                    .map(|row| TableRow { timeline: None, ..row }.encode_to_vec())
                    .ok(),
                tag::TOKEN => TokenRow::decode(&value[..])
                    .map(|row| TokenRow { last_use: None, ..row }.encode_to_vec())
                    .ok(),
                _ => None,
            };
            hasher.update(key).update(stable.as_deref().unwrap_or(value));
        }
        rows.extend(read(&[tag::COUNTERS])?);
        Ok(Self { rows, digest: hasher.finalize() })
    }

    /// Writes it, and then deletes the oldest ones. The inner error says that this has failed.
    pub async fn write(
        self,
        backups: &Repository,
        recipient: &Recipient,
        cluster: ClusterId,
        now: TimestampMs,
        random: &dyn Randomness,
    ) -> Result<Result<(), Error>, Error> {
        let repository = backups.access_snapshots();
        let summary = Summary {
            id: BackupId::new(cluster, now, random),
            cluster,
            created_ms: now.0,
            feature_level: FEATURE_LEVEL,
            index_groups: Vec::new(),
            objects: 0,
            key_id: String::new(),
            parts: 0,
            bytes: 0,
        };
        let mut writer = Writer::new(&repository, summary, recipient, random)?;
        for (key, value) in self.rows {
            writer
                .frame(Plane::Control, &ReplicatedRow { key, value: Some(value) }.encode_to_vec())
                .await?;
        }
        // No secret is restored from it, so it has no sealing key.
        let written = writer.finish(&Secret::new(String::new())).await?;
        Ok(repository.retain(&written, KEPT).await)
    }
}

/// The newest access that a location knows of a store.
#[derive(Default)]
pub struct NewestAccess {
    pub(crate) view: Option<ControlView>,
    /// Why a snapshot that may be newer can't be read.
    pub(crate) gaps: Vec<String>,
}

impl NewestAccess {
    /// Revisions decide which snapshot is the newest, because names depend on clocks.
    pub async fn read(
        backups: &Repository,
        cluster: ClusterId,
        key: &BackupKey,
    ) -> Result<Self, Error> {
        let repository = backups.access_snapshots();
        let mut newest = Self::default();
        for id in
            repository.ids().await?.0.iter().rev().filter(|id| id.is_of(cluster)).take(4 * KEPT)
        {
            match read_one(&repository, id, key).await {
                Ok((of, view)) if of == cluster && view.revision() > newest.revision() => {
                    newest.view = Some(view)
                }
                Ok(_) => {}
                Err(error @ Error::Location { .. }) => return Err(error),
                Err(error) if newest.view.is_none() => {
                    newest.gaps.push(format!("an access snapshot can't be read: {error}"))
                }
                Err(_) => {}
            }
        }
        Ok(newest)
    }

    /// 0 if there is no snapshot.
    pub fn revision(&self) -> u64 {
        self.view.as_ref().map_or(0, ControlView::revision)
    }
}

async fn read_one(
    repository: &Repository,
    id: &BackupId,
    key: &BackupKey,
) -> Result<(ClusterId, ControlView), Error> {
    let mut reader = Reader::open(repository, id, key).await?;
    let mut control = OfflineControl::default();
    while let Some((_, frame)) = reader.frame().await? {
        let ReplicatedRow { key, value } = ReplicatedRow::decode(frame).map_err(Error::failed)?;
        control.load(&key, &value.unwrap_or_default()).map_err(Error::failed)?;
    }
    Ok((reader.summary().cluster, control.view().map_err(Error::failed)?))
}
