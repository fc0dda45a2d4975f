//! The bytes of an object that is written.

use super::{Body, StoreError};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_kms::SourceEncryption;

/// The bytes of a new object. If they end with an error, no object is created.
pub struct Payload {
    /// Their length, if it is known in advance.
    pub size: Option<u64>,
    pub body: Body,
    /// How the objects are encrypted from which they are derived.
    pub source: SourceEncryption,
}

impl Payload {
    pub fn stream(body: Body) -> Self {
        Self { size: None, body, source: SourceEncryption::default() }
    }

    /// Adds inputs whose encryption the object takes.
    #[must_use]
    pub fn derived_from(mut self, source: SourceEncryption) -> Self {
        self.source.merge(source);
        self
    }

    /// All bytes in one buffer.
    pub async fn collect(mut self, key: &str, limit: u64) -> Result<Bytes, StoreError> {
        let mut bytes = Vec::new();
        while let Some(piece) = self.body.try_next().await? {
            if (bytes.len() + piece.len()) as u64 > limit {
                let key = key.to_owned();
                return Err(StoreError::TooLarge { key, limit });
            }
            bytes.extend_from_slice(&piece);
        }
        Ok(bytes.into())
    }
}

impl<T: Into<Bytes>> From<T> for Payload {
    fn from(bytes: T) -> Self {
        let bytes: Bytes = bytes.into();
        Self {
            size: Some(bytes.len() as u64),
            body: stream::iter((!bytes.is_empty()).then_some(Ok(bytes))).boxed(),
            source: SourceEncryption::default(),
        }
    }
}
