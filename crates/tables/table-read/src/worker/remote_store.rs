//! The store of a worker, whose reads the node serves. Its futures block.

use super::host::NodeLink;
use super::protocol::{Found, Read, encode, kind};
use crate::store::{Body, ObjectFacts, ObjectReads, StoreError};
use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, stream};
use std::ops::Range;
use std::sync::Arc;

#[derive(Clone)]
pub(super) struct RemoteStore(pub(super) Arc<NodeLink>);

struct Piece {
    object: ObjectFacts,
    /// All that was requested, of which `bytes` is the start.
    range: Range<u64>,
    bytes: Bytes,
}

impl RemoteStore {
    fn request(&self, kind: u8, read: &Read) -> Result<Piece, StoreError> {
        self.0.note_use(&read.key);
        let answer = encode(read).and_then(|head| self.0.request(kind, &head, &[]));
        let answer = answer.map_err(StoreError::unavailable)?;
        let (object, range) = answer.head::<Found>().map_err(StoreError::unavailable)??;
        Ok(Piece { object, range, bytes: answer.body })
    }

    /// Reads the start of the rest of a range.
    fn read_on(&self, read: &Read, object: &ObjectFacts) -> Result<Bytes, StoreError> {
        let piece = self.request(kind::READ, read)?;
        if piece.object != *object || piece.bytes.is_empty() {
            return Err(StoreError::unavailable("a file was replaced while it was read"));
        }
        Ok(piece.bytes)
    }
}

#[async_trait]
impl ObjectReads for RemoteStore {
    async fn head(&self, bucket: &str, key: &str) -> Result<ObjectFacts, StoreError> {
        let read = Read { bucket: bucket.to_owned(), key: key.to_owned(), range: None };
        Ok(self.request(kind::HEAD, &read)?.object)
    }

    async fn read(
        &self,
        bucket: &str,
        key: &str,
        range: Option<Range<u64>>,
    ) -> Result<(ObjectFacts, Range<u64>, Body), StoreError> {
        let mut read = Read { bucket: bucket.to_owned(), key: key.to_owned(), range };
        let first = self.request(kind::READ, &read)?;
        let store = self.clone();
        let object = first.object.clone();
        let mut rest = first.range.start + first.bytes.len() as u64..first.range.end;
        let others = std::iter::from_fn(move || {
            if rest.is_empty() {
                return None;
            }
            read.range = Some(rest.clone());
            let piece = store.read_on(&read, &object);
            rest.start = piece.as_ref().map_or(rest.end, |piece| rest.start + piece.len() as u64);
            Some(piece)
        });
        let body = stream::iter(std::iter::once(Ok(first.bytes)).chain(others));
        Ok((first.object, first.range, body.boxed()))
    }
}
