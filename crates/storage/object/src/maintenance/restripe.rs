//! Objects leave placement groups that nobody writes to any more: their bytes are written again, as those of new objects are.

use crate::bucket::BucketHandle;
use crate::checks::BodyChecks;
use crate::copy::source_stream;
use crate::engine::Engine;
use crate::error::Error;
use crate::put::{BodySpec, Hold, StoredBytes};
use crate::ranges::Via;
use crate::stripes::Stripes;
use bytes::Bytes;
use futures::future::BoxFuture;
use lakeport_metadata::ranges;
use lakeport_proto::index::{self, answer, command, outcome};
use lakeport_types::{IndexGroupId, PlacementGroupId};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};

/// Writes with several holders that are remembered when they were written again: 2 MB.
const COPIES_MAX: usize = 10_000;

/// A write, and the versions and parts of one bucket that have its bytes.
#[derive(Clone, Debug)]
pub struct HeldWrite {
    holders: Vec<index::StoredBody>,
    /// The index group with the rows that name the write.
    group: IndexGroupId,
}

impl HeldWrite {
    /// Bytes of the object or part.
    pub fn size(&self) -> u64 {
        self.striped().map_or(0, |write| write.size)
    }

    /// The key of one of its holders.
    pub fn key(&self) -> &str {
        self.holders.first().map_or("", |holder| holder.key.as_str())
    }

    fn striped(&self) -> Option<&index::Striped> {
        self.holders.first()?.write.as_ref()
    }
}

/// A page of what lies in some placement groups.
#[derive(Clone, Debug, Default)]
pub struct HeldWrites {
    pub writes: Vec<HeldWrite>,
    /// Versions that were looked at for them.
    pub n_objects: u64,
    /// Where the next page begins; `None` at the end.
    pub next: Option<Bytes>,
}

/// A write's ID, and an index group that has holders of it.
type Former = (Bytes, IndexGroupId);

/// Where the bytes of copied objects went, so that copies go on sharing them. What is forgotten takes its space twice.
#[derive(Default)]
pub struct MovedCopies(Mutex<HashMap<Former, index::Striped>>);

impl MovedCopies {
    fn find(&self, former: &Former) -> Option<index::Striped> {
        self.0.lock().get(former).cloned()
    }

    fn keep(&self, former: Former, write: index::Striped) {
        let mut moved = self.0.lock();
        if moved.len() >= COPIES_MAX {
            moved.clear();
        }
        moved.insert(former, write);
    }

    fn forget(&self, former: &Former) {
        self.0.lock().remove(former);
    }
}

impl Engine {
    /// Versions of objects in an index group, without delete markers. For operators: nothing rests on it.
    pub fn n_objects(&self, home: IndexGroupId) -> BoxFuture<'_, Result<u64, Error>> {
        Box::pin(async move { Ok(self.status_of(home).await?.n_objects) })
    }

    /// Lists what a bucket's versions in the index group `host` have in these placement groups, some `max` writes behind `after`.
    pub fn held_writes<'a>(
        &'a self,
        bucket: &'a BucketHandle,
        host: IndexGroupId,
        groups: &'a [PlacementGroupId],
        after: Option<Bytes>,
        max: u32,
    ) -> BoxFuture<'a, Result<HeldWrites, Error>> {
        Box::pin(async move {
            let ask = index::ListBodies {
                with_pending: true,
                bucket_id: bucket.id.0,
                placement_groups: groups.iter().map(|group| group.0).collect(),
                after: after.unwrap_or_default(),
                max,
                ..index::ListBodies::default()
            };
            let page = match ranges::list_bodies(self.metadata(), host, ask).await? {
                answer::Kind::Bodies(page) => page,
                other => return Err(Error::unexpected("Bodies", &other)),
            };
            let mut by_write: BTreeMap<Former, Vec<index::StoredBody>> = BTreeMap::new();
            for body in page.bodies {
                let write = body.write.as_ref().map(|write| write.write_id.clone());
                let group = body.part_set.as_ref().map_or(host, |set| ranges::set_home(set, host));
                by_write.entry((write.unwrap_or_default(), group)).or_default().push(body);
            }
            let writes =
                by_write.into_iter().map(|((_, group), holders)| HeldWrite { holders, group });
            Ok(HeldWrites {
                writes: writes.collect(),
                n_objects: page.n_objects,
                next: Some(page.next).filter(|next| !next.is_empty()),
            })
        })
    }

    /// Writes the bytes of a write again in an open placement group, and has its holders in this
    /// bucket use them. Nothing else of them changes, and readers notice nothing. Returns the bytes
    /// written. It also fails if a holder was removed or replaced meanwhile; the others are tried
    /// again with the next look.
    ///
    /// # Durability
    /// As [`Engine::put`]. Cut off anywhere, each holder has either the former bytes or the new ones.
    pub fn restripe<'a>(
        &'a self,
        bucket: &'a BucketHandle,
        write: &'a HeldWrite,
        copies: &'a MovedCopies,
    ) -> BoxFuture<'a, Result<u64, Error>> {
        Box::pin(async move {
            let Some((first, striped)) = write.holders.first().zip(write.striped()) else {
                return Ok(0);
            };
            let former = &(striped.write_id.clone(), write.group);
            let (new, mut hold, written) = match copies.find(former) {
                Some(known) => (known, None, 0),
                None => {
                    let (new, hold) = self.write_again(write.group, first, striped).await?;
                    (new, Some(hold), striped.size)
                }
            };
            for holder in &write.holders {
                let make = |range_epoch| move_body(bucket, range_epoch, holder, &new);
                match self.commit_via(bucket, Via::Group(write.group), hold.take(), make).await {
                    Ok(outcome::Kind::Done(_)) => {}
                    Ok(other) => return Err(Error::unexpected("Done", &other)),
                    Err(error) => {
                        copies.forget(former);
                        return Err(error);
                    }
                }
            }
            if first.n_holders > write.holders.len() as u64 {
                copies.keep(former.clone(), new);
            }
            Ok(written)
        })
    }

    /// Reads what a version or part has, and writes it where new objects go.
    async fn write_again(
        &self,
        home: IndexGroupId,
        body: &index::StoredBody,
        committed: &index::Striped,
    ) -> Result<(index::Striped, Hold), Error> {
        // Only the write's home knows which shards it has today.
        let stripes = Stripes::parse(committed)?;
        let today = self.reference(stripes.write, stripes.group).await?.ok_or(Error::SourceGone)?;
        let record = today.stripes.to_record();
        let size = committed.size;
        let stored = self.read_stored(&record).await?;
        let spec = BodySpec {
            home,
            size: Some(size),
            limit: size,
            storage_class: &body.storage_class,
            checks: BodyChecks::default(),
            key: None,
        };
        let received = self.receive(spec, source_stream(stored)).await?;
        // The checksum is that of the plaintext.
        if body.has_crc64nvme && body.plaintext_size == 0 && received.crc64nvme != body.crc64nvme {
            return Err(Error::Corrupt {
                what: format!("the data of '{}' does not match its stored checksum", body.key),
            });
        }
        match received.bytes {
            StoredBytes::Striped(mut stripes, hold) => {
                self.recheck(&mut stripes, &hold).await?;
                Ok((stripes.to_record(), hold))
            }
            StoredBytes::Inline(_) => Err(Error::Internal {
                what: "a striped object is small enough to be inline".to_owned(),
            }),
        }
    }
}

/// The offset in its object at which a body ends.
fn end_of(body: &index::StoredBody) -> u64 {
    match body.plaintext_size {
        0 => body.start + body.write.as_ref().map_or(0, |write| write.size),
        size => body.start + size,
    }
}

fn move_body(
    bucket: &BucketHandle,
    range_epoch: u64,
    holder: &index::StoredBody,
    new: &index::Striped,
) -> command::Kind {
    let held = holder.write.clone().unwrap_or_default();
    let command = index::MoveBody {
        bucket_id: bucket.id.0,
        range_epoch,
        key: holder.key.clone(),
        commit_order: holder.commit_order,
        part_number: holder.part_number,
        part_end: end_of(holder),
        former_write_id: held.write_id,
        write: Some(new.clone()),
        upload_id: holder.upload_id.clone(),
        is_unreplicated: holder.is_unreplicated,
    };
    match &holder.part_set {
        Some(set) => ranges::move_part(set, command),
        None => command::Kind::MoveBody(command),
    }
}
