//! Reads and writes in a table's location: its manifests, and the records that maintenance keeps
//! there (the results of the last runs, and which files were unreferenced then). Any node can
//! continue from those.
//!
//! Anyone who may write the table's files can also write these records. A forged record can't cause
//! a referenced or recent file to be deleted, because both are always checked again.

use crate::error::{Error, Kind};
use crate::files::Eraser;
use crate::location::{Location, key_in};
use bytes::Bytes;
use lakeport_object::{
    BucketHandle, Engine, Exemption, GetRequest, Precondition, PutRequest, SourceEncryption,
    body_of,
};
use lakeport_types::{ObjectKey, TimestampMs};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The size limit of a record, which fits 100,000 marks with long keys.
const RECORD_BYTES_MAX: u64 = 128 * 1024 * 1024;

/// The size limit of a manifest. Writers start a new one at 8 MB.
const MANIFEST_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// How often an update of a record is attempted when it loses races. Only three jobs and a few
/// requests write records.
const CHANGES_MAX: usize = 16;

/// A file that a sweep found unreferenced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Mark {
    pub key: String,
    /// Identifies the exact object, since an overwrite gets a new commit order.
    pub commit_order: u64,
    /// When the file was first seen unreferenced, in milliseconds since the epoch.
    pub since_ms: u64,
}

/// The name of the record that lists the [`Mark`]s in a table's location.
pub const MARKS: &str = ".lakeport-unreferenced";

/// A table's location, with what is needed to read and write there.
#[derive(Clone, Copy)]
pub struct Site<'a> {
    pub engine: &'a Engine,
    pub bucket: &'a BucketHandle,
    pub location: &'a Location,
    /// The owner of the objects that are written.
    pub owner: &'a str,
}

impl Site<'_> {
    /// Reads a manifest or manifest list by the path that the metadata gives. Refuses a path
    /// outside the warehouse.
    pub async fn read_manifest(&self, path: &str) -> Result<Bytes, Error> {
        let key = key_in(self.location.bucket(), path).and_then(|key| ObjectKey::new(key).ok());
        let elsewhere = || Error::invalid(format!("{path} is outside the warehouse"));
        let key = key.ok_or_else(elsewhere)?;
        let failed = |error| Error::of_file(&error, path);
        let found = self.engine.get(&GetRequest::new(self.bucket, key)).await;
        let body = found.map_err(failed)?.body;
        body.collect(MANIFEST_BYTES_MAX).await.map_err(failed)
    }

    /// Reads a record. A missing or unparsable one yields the default, so the work that it tracked
    /// starts over. After an error the record may still exist.
    pub async fn read<T: Default + DeserializeOwned>(&self, name: &str) -> Result<T, Error> {
        Ok(self.find(name).await?.unwrap_or_default())
    }

    /// Like [`Self::read`], but returns `None` for a missing record.
    pub(crate) async fn find<T: Default + DeserializeOwned>(
        &self,
        name: &str,
    ) -> Result<Option<T>, Error> {
        Ok(self.look_up(name).await?.map(|(record, _)| record))
    }

    /// Reads a record together with its current ETag.
    async fn look_up<T: Default + DeserializeOwned>(
        &self,
        name: &str,
    ) -> Result<Option<(T, String)>, Error> {
        let (key, url) = self.key(name)?;
        let failed = |error: lakeport_object::Error| Error::of_file(&error, &url);
        let found = match self.engine.get(&GetRequest::new(self.bucket, key)).await {
            Ok(found) => found,
            Err(lakeport_object::Error::NoSuchKey { .. }) => return Ok(None),
            Err(error) => return Err(failed(error)),
        };
        let etag = found.info.etag.clone();
        let bytes = found.body.collect(RECORD_BYTES_MAX).await;
        let record = serde_json::from_slice(&bytes.map_err(failed)?);
        let record = record.unwrap_or_else(|error| {
            tracing::warn!(%error, url, "a maintenance record can't be parsed and is treated as empty");
            T::default()
        });
        Ok(Some((record, etag)))
    }

    /// Writes a record and returns its modification time, which comes from the same clock as those
    /// of all other objects in the bucket. After an error the outcome may be unknown.
    pub async fn write<T: Serialize>(&self, name: &str, record: &T) -> Result<TimestampMs, Error> {
        let written = self.put(name, record, Precondition::default()).await?;
        let unexpected = || Error::new(Kind::Internal, format!("{name} can't be written"));
        written.ok_or_else(unexpected)
    }

    /// Updates a record by compare-and-swap, so that concurrent updates are safe. Returns the time
    /// like [`Self::write`], or `None` if `change` returns `false`. After an error the outcome may
    /// be unknown.
    pub async fn update<T: Default + DeserializeOwned + Serialize>(
        &self,
        name: &str,
        change: impl Fn(&mut T) -> bool + Send + Sync,
    ) -> Result<Option<TimestampMs>, Error> {
        for _ in 0..CHANGES_MAX {
            let found = self.look_up::<T>(name).await?;
            let precondition = Precondition {
                if_none_match_any: found.is_none(),
                if_match: found.iter().map(|(_, etag)| etag.clone()).collect(),
                ..Precondition::default()
            };
            let mut record = found.map(|(record, _)| record).unwrap_or_default();
            if !change(&mut record) {
                return Ok(None);
            }
            if let Some(now) = self.put(name, &record, precondition).await? {
                return Ok(Some(now));
            }
        }
        let message = "too many concurrent updates of the table's maintenance status, try again";
        Err(Error::new(Kind::NotNow, message))
    }

    /// Writes a record, or returns `None` if the precondition fails.
    async fn put<T: Serialize>(
        &self,
        name: &str,
        record: &T,
        precondition: Precondition,
    ) -> Result<Option<TimestampMs>, Error> {
        let (key, url) = self.key(name)?;
        let text = serde_json::to_vec(record);
        let text = text.map_err(|error| Error::invalid(format!("{url}: {error}")))?;
        let mut request = PutRequest::new(self.bucket, key, self.owner, Some(text.len() as u64));
        request.precondition = precondition;
        let source = SourceEncryption::default();
        let sse =
            self.engine.bookkeeping_encryption(self.bucket, request.key.as_str(), &source).await;
        request.meta.encryption = sse.map_err(|error| Error::of_file(&error, &url))?;
        let put = self.engine.put_exempt(request, body_of(text), Exemption::Bookkeeping);
        let written = match put.await {
            Ok(written) => written,
            Err(
                lakeport_object::Error::PreconditionFailed
                | lakeport_object::Error::NoSuchKey { .. },
            ) => return Ok(None),
            Err(error) => return Err(Error::of_file(&error, &url)),
        };
        let eraser = Eraser { engine: self.engine, bucket: self.bucket, owner: self.owner };
        if eraser.keeps_versions() {
            let key = format!("{}/{name}", self.location.key());
            let former = 0..=written.commit_order.saturating_sub(1);
            if let Err(error) = eraser.file(&key, former).await {
                tracing::warn!(%error, url, "failed to delete old versions of a maintenance record");
            }
        }
        Ok(Some(written.modified))
    }

    fn key(&self, name: &str) -> Result<(ObjectKey, String), Error> {
        let key = format!("{}/{name}", self.location.key());
        let url = format!("{}/{name}", self.location.url());
        let key = ObjectKey::new(key).map_err(|error| Error::invalid(format!("{url}: {error}")));
        Ok((key?, url))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records that a released version wrote must stay readable.
    #[test]
    fn golden() {
        let marks = include_str!("../../tests/data/v1/marks.json").trim_end();
        let expected = [Mark {
            key: "t/data/1.parquet".to_owned(),
            commit_order: 7,
            since_ms: 1_795_132_800_000,
        }];
        assert_eq!(serde_json::from_str::<Vec<Mark>>(marks).unwrap(), expected);
        assert_eq!(serde_json::to_string(&expected).unwrap(), marks);
    }
}
