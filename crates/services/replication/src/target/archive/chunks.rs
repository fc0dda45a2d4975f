//! The bytes of versions: cut into chunks, each with an authentication tag, and sealed. Unsealed ones of earlier
//! releases are read too.

use super::service::if_intact;
use super::{Archive, DAMAGED, damaged};
use crate::error::{Error, Result};
use crate::versions::Loaded;
use crate::wire::Item;
use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_env::Randomness;
use lakeport_gateway::Sealer;
use lakeport_object::{BodyError, BodyStream};
use lakeport_types::ErrorClass;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A body is cut into objects of this size, so that no multipart upload is ever left behind.
pub(super) const CHUNK_BYTES: usize = 8 << 20;
const TAG_BYTES: usize = 16;
/// What sealing adds.
const SEAL_BYTES: usize = 29;

/// Tells apart versions with one name, which a primary that was rolled back can make.
pub(super) fn content_of(item: &Item) -> blake3::Hash {
    let mut hasher = blake3::Hasher::new();
    if let Some(object) = &item.object {
        hasher.update(&object.size.to_be_bytes()).update(&object.crc64nvme.to_be_bytes());
        hasher.update(object.etag.as_bytes());
        hasher.update(object.encryption.as_ref().map_or(&[][..], |how| &how.salt[..]));
    }
    for part in &item.parts {
        hasher.update(&part.salt);
    }
    hasher.finalize()
}

#[derive(Clone)]
pub(super) struct Chunk {
    pub(super) name: String,
    len: usize,
    content: blake3::Hash,
    /// Otherwise it may be from protocol 1.
    has_tag: bool,
}

/// The keys of chunks.
pub(super) struct Codec<'a> {
    sealer: &'a Sealer,
    random: &'a Arc<dyn Randomness>,
}

impl Codec<'_> {
    /// A key for each name, because one key is good for only 2^32 random nonces.
    pub(super) fn sealer_of(&self, name: &str) -> Sealer {
        Sealer::new(&self.sealer.derive(&format!("copy chunk {name}")), Arc::clone(self.random))
    }

    fn tag(&self, chunk: &Chunk, bytes: &[u8]) -> Bytes {
        let key = self.sealer.derive(&format!("copy tag {}", chunk.name));
        let mut hasher = blake3::Hasher::new_keyed(key.expose());
        let hash = hasher.update(chunk.content.as_bytes()).update(bytes).finalize();
        Bytes::copy_from_slice(&hash.as_bytes()[..TAG_BYTES])
    }

    /// Its length tells its form. `None` if it is damaged.
    fn decode(&self, chunk: &Chunk, mut stored: Bytes) -> Option<Bytes> {
        if stored.len() >= chunk.len + SEAL_BYTES {
            let plain = self.sealer_of(&chunk.name).open(&chunk.name, &stored).ok()?;
            stored = Bytes::copy_from_slice(plain.expose());
        }
        let (bytes, tag) = stored.split_at_checked(chunk.len)?;
        let is_intact = tag.is_empty() && !chunk.has_tag || self.tag(chunk, bytes) == tag;
        is_intact.then(|| stored.slice(..chunk.len))
    }
}

/// Remembers that a body was damaged, since its reader reports that like an outage.
#[derive(Clone, Default)]
pub(crate) struct DamageWatch(Arc<Mutex<Option<Error>>>);

impl DamageWatch {
    pub(crate) fn over(loaded: &mut Loaded) -> Self {
        let watch = Self::default();
        for body in std::mem::take(&mut loaded.bodies) {
            let found = Arc::clone(&watch.0);
            loaded.bodies.push(Box::pin(body.inspect_err(move |error| {
                if let BodyError::Source { what, class: ErrorClass::Corruption } = error {
                    *found.lock() = Some(damaged(what));
                }
            })));
        }
        watch
    }

    pub(crate) fn take(&self) -> Option<Error> {
        self.0.lock().take()
    }
}

impl Archive {
    pub(super) fn codec(&self) -> Codec<'_> {
        Codec { sealer: &self.sealer, random: self.gateway.random() }
    }

    /// The chunks of each body.
    pub(super) fn chunks(&self, item: &mut Item) -> Vec<Vec<Chunk>> {
        let folder = if item.is_retained() && !item.shares_chunks { "retained" } else { "bodies" };
        let stem = self.stem(item);
        let content = content_of(item);
        let has_tag = item.has_chunk_tags;
        let chunks = |(body, size): (usize, u64)| {
            let chunk = |(number, start): (usize, u64)| Chunk {
                name: format!("{folder}/{stem}.{body}.{number}"),
                len: usize::try_from(size - start).unwrap_or(usize::MAX).min(CHUNK_BYTES),
                content,
                has_tag,
            };
            (0..size).step_by(CHUNK_BYTES).enumerate().map(chunk).collect()
        };
        item.body_sizes().into_iter().enumerate().map(chunks).collect()
    }

    /// A record with its bodies.
    pub(crate) fn load(&self, mut item: Item) -> Loaded {
        let read = |chunks: Vec<Chunk>| -> BodyStream {
            let archive = self.clone();
            let bytes = stream::iter(chunks).then(move |chunk| archive.clone().read_chunk(chunk));
            Box::pin(bytes.map_err(|error| {
                if error.code == DAMAGED {
                    BodyError::Source { what: error.message, class: ErrorClass::Corruption }
                } else {
                    crate::target::body_error(error)
                }
            }))
        };
        Loaded { bodies: self.chunks(&mut item).into_iter().map(read).collect(), item }
    }

    async fn read_chunk(self, chunk: Chunk) -> Result<Bytes> {
        let lost = |how| damaged(format!("{} is {how} in {}", chunk.name, self.location));
        let stored = self.get(&chunk.name).await?.ok_or_else(|| lost("missing"))?;
        self.codec().decode(&chunk, stored).ok_or_else(|| lost("damaged"))
    }

    async fn write_chunk(&self, chunk: &Chunk, mut bytes: BytesMut) -> Result<()> {
        if chunk.has_tag {
            let tag = self.codec().tag(chunk, &bytes);
            bytes.extend_from_slice(&tag);
        }
        let sealed = self.codec().sealer_of(&chunk.name).seal(&chunk.name, &bytes);
        drop(bytes);
        self.put(&chunk.name, sealed.into()).await
    }

    /// The streams lack the first `skipped` bytes of all bodies together.
    pub(super) async fn upload(
        &self,
        chunks: Vec<Vec<Chunk>>,
        bodies: Vec<BodyStream>,
        mut skipped: u64,
    ) -> Result<()> {
        let _slot = self.uploads.acquire().await;
        for (chunks, mut body) in chunks.into_iter().zip(bodies) {
            let mut rest = Bytes::new();
            for chunk in chunks {
                if skipped > 0 {
                    let left = skipped.checked_sub(chunk.len as u64);
                    skipped = left.ok_or_else(|| Error::malformed("an item"))?;
                    continue;
                }
                let mut bytes = BytesMut::with_capacity(chunk.len + TAG_BYTES);
                while bytes.len() < chunk.len {
                    if rest.is_empty() {
                        rest = body
                            .next()
                            .await
                            .ok_or_else(|| Error::failed("its body ends early"))??;
                    }
                    let len = rest.len().min(chunk.len - bytes.len());
                    bytes.extend_from_slice(&rest.split_to(len));
                }
                self.write_chunk(&chunk, bytes).await?;
            }
        }
        Ok(())
    }

    /// The bytes that an earlier upload has brought. Chunks are written in order, so the last one shows whose they are.
    pub(super) async fn uploaded_bytes(&self, mut item: Item) -> Result<u64> {
        (item.has_chunk_tags, item.shares_chunks) = (true, true);
        let there = self.list_prefix(&format!("bodies/{}", self.stem(&item))).await?;
        let there: BTreeMap<String, u64> = there.into_iter().collect();
        let mut chunks = self.chunks(&mut item).concat();
        let is_missing = |chunk: &Chunk| {
            let sizes = [0, SEAL_BYTES].map(|more| (chunk.len + TAG_BYTES + more) as u64);
            there.get(&chunk.name).is_none_or(|size| !sizes.contains(size))
        };
        chunks.truncate(chunks.iter().position(is_missing).unwrap_or(usize::MAX));
        let Some(last) = chunks.last().cloned() else {
            return Ok(0);
        };
        let last = if_intact(self.clone().read_chunk(last).await.map(Some))?;
        Ok(last.map_or(0, |_| chunks.iter().map(|chunk| chunk.len as u64).sum()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_env::SeededRandom;
    use lakeport_types::Secret;

    #[test]
    fn every_form_of_a_chunk_is_read_and_any_change_is_found() {
        let random: Arc<dyn Randomness> = Arc::new(SeededRandom::new(1));
        let sealer = Sealer::new(&Secret::new([7; 32]), Arc::clone(&random));
        let codec = Codec { sealer: &sealer, random: &random };
        let chunk = Chunk { name: "a".into(), len: 5, content: blake3::hash(b""), has_tag: true };
        let decode = |chunk: &Chunk, stored: &[u8]| codec.decode(chunk, stored.to_vec().into());
        let forms = |inner: Vec<u8>| [codec.sealer_of("a").seal("a", &inner), inner];
        let old = Chunk { has_tag: false, ..chunk.clone() };
        for stored in forms(b"bytes".to_vec()) {
            assert_eq!(decode(&old, &stored).unwrap(), "bytes");
            assert_eq!(decode(&chunk, &stored), None);
        }
        for line in include_str!("../../../tests/data/v2/chunks.txt").lines() {
            assert_eq!(decode(&chunk, &hex::decode(line).unwrap()).unwrap(), "bytes");
        }
        for stored in forms([&b"bytes"[..], &codec.tag(&chunk, b"bytes")[..]].concat()) {
            assert_eq!(decode(&chunk, &stored).unwrap(), "bytes");
            assert_eq!(decode(&old, &stored).unwrap(), "bytes");
            assert_eq!(decode(&Chunk { name: "b".into(), ..chunk.clone() }, &stored), None);
            let other = Chunk { content: blake3::hash(b"other"), ..chunk.clone() };
            assert_eq!(decode(&other, &stored), None);
            for at in 0..stored.len() {
                let mut flipped = stored.clone();
                flipped[at] ^= 1;
                assert_eq!(decode(&chunk, &flipped), None);
                assert_eq!(decode(&chunk, &stored[..at]), None);
            }
        }
    }
}
