//! The objects that hold the saved mappings of one scope.

use super::record::Record;
use crate::cache::{Cache, ENTRIES, ENTRY_REFRESH, GENERATION, MAPPINGS, name_of};
use crate::context::Context;
use futures::TryStreamExt;
use lakeport_object::{ObjectInfo, Precondition, Sse, body_of};
use lakeport_sharing_policy::internal;
use lakeport_table_read::Error;
use std::cmp::Reverse;
use uuid::Uuid;

/// A segment ends with the record that brings it to this size. Parsing it takes a few milliseconds without a pause.
const SEGMENT_BYTES: usize = 1 << 20;

/// Records with the encryption that they need.
pub(super) struct Segment {
    pub(super) encryption: Option<Sse>,
    pub(super) records: Vec<Record>,
}

/// The segments of one scope, under one generation of its table's entries.
pub(super) struct Segments<'a> {
    cache: &'a Cache,
    /// Begins their names.
    prefix: String,
}

impl<'a> Segments<'a> {
    /// Returns `None` if the table has no generation, and so no saved mappings.
    pub(super) async fn find(
        context: &'a Context,
        scope: &blake3::Hash,
    ) -> Result<Option<Self>, Error> {
        let cache = &context.resources.cache;
        let generation = cache.head(ENTRIES, &name_of(&context.source, GENERATION)).await?;
        Ok(generation.map(|generation| {
            // Another release may check files in another way.
            let release = env!("CARGO_PKG_VERSION");
            let id =
                context.hash(&[scope.as_bytes(), generation.etag.as_bytes(), release.as_bytes()]);
            Self { cache, prefix: name_of(&context.source, &format!("{}-", &id.to_hex()[..32])) }
        }))
    }

    /// Finds the current generation, or begins one if there is none.
    pub(super) async fn find_or_begin(
        context: &'a Context,
        scope: &blake3::Hash,
    ) -> Result<Option<Self>, Error> {
        if let Some(found) = Self::find(context, scope).await? {
            return Ok(Some(found));
        }
        let name = name_of(&context.source, GENERATION);
        let is_new = Precondition { if_none_match_any: true, ..Precondition::default() };
        Box::pin(context.resources.cache.put_nonce(ENTRIES, &name, is_new)).await?;
        Self::find(context, scope).await
    }

    pub(super) fn has_generation_of(&self, other: &Self) -> bool {
        self.prefix == other.prefix
    }

    /// Lists those that are young enough to have valid records, newest first.
    pub(super) async fn list(&self) -> Result<Vec<ObjectInfo>, Error> {
        let prefix = format!("{MAPPINGS}{}", self.prefix);
        let mut all = Vec::new();
        let mut next = Some(String::new());
        while let Some(page) = self.cache.page(&prefix, "", &mut next).await? {
            all.extend(page.objects.into_iter().filter(|one| self.cache.age(one) < ENTRY_REFRESH));
        }
        all.sort_by_key(|one| Reverse((one.modified, one.commit_order)));
        Ok(all)
    }

    /// Reads the records that have not expired. A segment that is gone, or can't be decrypted or parsed, has none.
    pub(super) async fn read(&self, listed: &ObjectInfo) -> Result<Segment, Error> {
        let Some((info, body)) = Box::pin(self.cache.get("", &listed.key, 0..0)).await? else {
            return Ok(Segment { encryption: None, records: Vec::new() });
        };
        let text =
            String::from_utf8(body.try_collect::<Vec<_>>().await?.concat()).unwrap_or_default();
        let records = serde_json::Deserializer::from_str(&text).into_iter::<Record>();
        let mut records: Vec<Record> = records.collect::<Result<_, _>>().unwrap_or_default();
        let now = self.cache.gateway.clock().wall();
        records.retain(|record| now < record.life.end);
        Ok(Segment { encryption: info.encryption.as_ref().and_then(Sse::of), records })
    }

    /// Writes records into new objects.
    pub(super) async fn write(
        &self,
        Segment { encryption, records }: Segment,
    ) -> Result<(), Error> {
        let mut text = Vec::new();
        for (at, record) in records.iter().enumerate() {
            serde_json::to_writer(&mut text, record).map_err(internal)?;
            text.push(b'\n');
            if text.len() >= SEGMENT_BYTES || at + 1 == records.len() {
                let nonce = Uuid::from_bytes(self.cache.gateway.random().uuid_bytes());
                let name = format!("{}{}", self.prefix, nonce.simple());
                let size = Some(text.len() as u64);
                let body = body_of(std::mem::take(&mut text));
                let always = Precondition::default();
                Box::pin(self.cache.put(MAPPINGS, &name, always, encryption.clone(), size, body))
                    .await?;
            }
        }
        Ok(())
    }

    pub(super) async fn delete(&self, listed: &[ObjectInfo]) -> Result<(), Error> {
        for one in listed {
            self.cache.delete("", &one.key).await?;
        }
        Ok(())
    }
}
