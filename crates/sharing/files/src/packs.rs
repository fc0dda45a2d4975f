//! Stores the copies of one source file back to back in a few objects, and reads one of them.
//!
//! A URL names an entry, and only that has the pack and the offset. A pack's name is a hash of its members in their order, so an
//! offset can't meet another layout. It has a hyphen, which no id in a URL has.

use crate::cache::{FILES, name_of};
use crate::entry::{Entry, Packed, Written};
use crate::job::Job;
use crate::parts;
use crate::parts::Opening;
use crate::resources::Resources;
use crate::split::Encoded;
use bytes::Bytes;
use futures::future::try_join_all;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use lakeport_object::{Precondition, Sse};
use lakeport_table_read::{Body, Error, StoreError};
use lakeport_table_write::Part;
use std::ops::Range;
use std::sync::Arc;

/// The largest pack: several full stripes, and still a small step for eviction. A larger copy is an object of its own.
const PACK_BYTES_MAX: u64 = 32 << 20;

/// A small cache has room for at least so many packs.
const PACKS_MIN: u64 = 4;

/// Entries of one pack that are proposed together, and so share Raft entries and flushes.
const ENTRIES_AT_ONCE: usize = 64;

pub(crate) type Member = (Arc<Job>, Encoded);

/// Stores copies of one source file. Returns their entries in the same order.
pub(crate) async fn store(copies: Vec<Member>) -> Result<Vec<Entry>, Error> {
    let Some(first) = copies.first().map(|(job, _)| Arc::clone(job)) else {
        return Ok(Vec::new());
    };
    let resources = &first.context.resources;
    let encryption = first.encryption().await?;
    let bytes_max = PACK_BYTES_MAX.min(resources.cache.limit().await? / PACKS_MIN);
    let mut packs = Vec::new();
    let mut members = Vec::new();
    let mut size = 0;
    for copy in copies {
        let len = copy.1.bytes.len() as u64;
        if size > 0 && size + len > bytes_max {
            packs.push(first.store_pack(std::mem::take(&mut members), encryption.clone()).boxed());
            size = 0;
        }
        size += len;
        members.push(copy);
    }
    packs.push(first.store_pack(members, encryption).boxed());
    let entries = try_join_all(packs).await;
    resources.cache.erase_if_dropped(&first.context.source).await?;
    Ok(entries?.into_iter().flatten().collect())
}

impl Job {
    /// Stores copies of this job's source as one pack. If only one has rows, it is an ordinary file.
    async fn store_pack(
        &self,
        members: Vec<Member>,
        encryption: Option<Sse>,
    ) -> Result<Vec<Entry>, Error> {
        let context = &self.context;
        let cache = &self.context.resources.cache;
        let mut pieces = Vec::<Bytes>::new();
        let mut layout = String::new();
        let mut name = String::new();
        for (job, file) in members.iter().filter(|(_, file)| !file.bytes.is_empty()) {
            layout.push_str(&format!("{}-{}-{},", job.id, file.etag, file.bytes.len()));
            pieces.push(file.bytes.clone());
            name.clone_from(&job.name);
        }
        let size = pieces.iter().map(Bytes::len).sum::<usize>() as u64;
        let is_pack = pieces.len() > 1;
        if is_pack {
            let id = format!("pack-{}", context.hash(&[layout.as_bytes()]).to_hex());
            name = name_of(&context.source, &id);
        }
        if size > 0 {
            let precondition = Precondition::default();
            let encryption = encryption.clone();
            let body = stream::iter(pieces);
            cache
                .put(FILES, &name, precondition, encryption, Some(size), Box::pin(body.map(Ok)))
                .await?;
        }
        if is_pack {
            self.keep_pack(&name).await?;
            metrics::counter!("lakeport_sharing_rewrite_packs_total").increment(1);
        }
        let mut entries = Vec::new();
        let mut offset = 0;
        let object = self.source_object().await?;
        for (job, Encoded { bytes, etag, stats }) in members {
            let mut entry = job.entry_with(
                object.clone(),
                Written { size: bytes.len() as u64, etag, stats, ..Written::default() },
            );
            entry.pack = (is_pack && entry.size > 0).then(|| Packed { name: name.clone(), offset });
            offset += entry.size;
            let encryption = encryption.clone();
            let put = async move {
                job.context.resources.cache.put_entry(&job.name, &entry, encryption).await?;
                Ok::<_, Error>(entry)
            };
            entries.push(put.boxed());
        }
        let entries =
            stream::iter(entries).buffered(ENTRIES_AT_ONCE).try_collect::<Vec<_>>().boxed();
        let entries = entries.await;
        cache.make_room(&name, size).await?;
        entries
    }
}

/// A range of a packed file of `size` bytes, cut off at its end. `None` if the pack was evicted.
pub async fn read_packed(
    resources: &Arc<Resources>,
    pack: &Packed,
    size: u64,
    range: &Range<u64>,
) -> Result<Option<Body>, Error> {
    let resources = Arc::clone(resources);
    let name = pack.name.clone();
    let open = move |range: Range<u64>| -> Opening {
        let resources = Arc::clone(&resources);
        let key = name.clone();
        Box::pin(async move {
            let found = resources.cache.get(FILES, &key, range).await;
            let found = found.map_err(|e| StoreError::Unavailable { what: e.to_string() })?;
            found.map(|(_, body)| body).ok_or(StoreError::NotFound { key })
        })
    };
    let opening = parts::read(&[Part::Stored(pack.offset..pack.offset + size)], range, open);
    match opening.await {
        Err(StoreError::NotFound { .. }) => Ok(None),
        body => Ok(Some(body?)),
    }
}
