//! Finds the objects whose shards or master key are gone, a page at a time. It asks the drives' maps and reads no data.

use super::Backups;
use super::check_tables::TABLES_CURSOR;
use super::state::internal;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use lakeport_admin::AdminError;
use lakeport_admin_api::{ObjectCheckPage, UnreadableObject};
use lakeport_env::Backoff;
use lakeport_kms::Presence;
use lakeport_metadata::control::{Bucket, ControlView};
use lakeport_metadata::ranges;
use lakeport_object::maintenance::{Depth, ShardFinding};
use lakeport_proto::index::{BodyPage, ListBodies, Reason, StoredBody, Striped, answer};
use lakeport_types::{BucketName, ErrorClass, PlacementGroupId, WriteId};
use std::collections::BTreeMap;
use std::time::Duration;

/// A page ends after this many object versions or index queries.
const OBJECTS_PER_PAGE: u64 = 2_000;
const QUERIES_PER_PAGE: usize = 100;
const BODIES_PER_QUERY: u32 = 500;
pub(super) const CHECKS_AT_ONCE: usize = 16;
/// With the bucket's ID, begins a position of [`ranges::scan_bodies`] in a cursor. No row key begins with it.
const SCAN_CURSOR: u8 = 0xfe;
/// How a check waits for a range that one group has ceded and the other does not serve yet.
const HANDOVER: Backoff =
    Backoff::constant(Duration::from_millis(100)).within(Duration::from_secs(30));

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Condition {
    Whole,
    /// Readable, with shards missing or unreachable.
    Degraded,
    /// Unreadable until drives come back.
    Unavailable,
    Lost,
}

impl Backups {
    /// A cursor is `BUCKET/ROW_KEY_IN_HEX`, and names the last row that was checked.
    pub(super) async fn check_objects(
        &self,
        cursor: Option<&str>,
    ) -> Result<ObjectCheckPage, AdminError> {
        let view = self.view().await?;
        let (mut bucket, mut after) = resume(&view, cursor)?;
        let map = view.map()?;
        let groups = map.iter().flat_map(|map| map.groups_and_retired());
        let placement_groups: Vec<u32> = groups.map(|(id, _)| id.0).collect();
        let mut page = ObjectCheckPage::default();
        let mut n_retained = 0;
        for _ in 0..QUERIES_PER_PAGE {
            let Some(current) =
                bucket.as_ref().filter(|_| page.checked + n_retained < OBJECTS_PER_PAGE)
            else {
                break;
            };
            // Nobody could upload or delete the store's own objects, and their readers handle a loss.
            if BucketName::is_internal(&current.name) && current.deleted.is_none() {
                (bucket, after) = (view.buckets("", Some(&current.name), 1)?.pop(), Vec::new());
                continue;
            }
            let bucket_key_ids = self.unusable_keys(current).await?;
            let ask = ListBodies {
                bucket_id: current.id.0,
                placement_groups: placement_groups.clone(),
                after: after.into(),
                max: BODIES_PER_QUERY,
                bucket_key_ids,
                with_pending: false,
            };
            after = match self.list_bodies(&view, current, ask).await? {
                answer::Kind::Bodies(mut bodies) => {
                    // A retained object is deleted already, and its key and version ID may be those of a healthy one.
                    let retained = BodyPage {
                        bodies: bodies.bodies.extract_if(.., |body| body.is_retained).collect(),
                        encrypted: bodies
                            .encrypted
                            .extract_if(.., |body| body.is_retained)
                            .collect(),
                        ..BodyPage::default()
                    };
                    let mut apart = ObjectCheckPage::default();
                    self.check_bodies(current, &retained, &mut apart).await?;
                    page.unreadable_retained.append(&mut apart.unreadable);
                    n_retained += retained.bodies.len() as u64;
                    self.check_bodies(current, &bodies, &mut page).await?;
                    bodies.next.to_vec()
                }
                // It is being created or deleted.
                _ => Vec::new(),
            };
            if after.is_empty() {
                bucket = view.buckets("", Some(&current.name), 1)?.pop();
            }
        }
        let cursor = bucket.map(|bucket| format!("{}/{}", bucket.name, hex::encode(after)));
        page.cursor = cursor.or_else(|| Some(TABLES_CURSOR.to_owned()));
        Ok(page)
    }

    /// Lists a page of a bucket's bodies, and follows key ranges that move meanwhile.
    async fn list_bodies(
        &self,
        view: &ControlView,
        bucket: &Bucket,
        mut ask: ListBodies,
    ) -> Result<answer::Kind, AdminError> {
        let mut map = view.range_map(bucket)?;
        let tag = [&[SCAN_CURSOR][..], &bucket.id.0.to_be_bytes()].concat();
        // A position without the tag is not one of this bucket, whose check then begins anew.
        ask.after =
            if ask.after.starts_with(&tag) { ask.after.slice(tag.len()..) } else { Bytes::new() };
        let client = self.node.client();
        let mut retries = HANDOVER.start();
        loop {
            match ranges::scan_bodies(&*client, &map, ask.clone()).await? {
                answer::Kind::Missing(missing) if missing.reason() == Reason::StaleRange => {}
                answer::Kind::Bodies(mut page) if !page.next.is_empty() => {
                    page.next = [&tag[..], &page.next[..]].concat().into();
                    return Ok(answer::Kind::Bodies(page));
                }
                last => return Ok(last),
            }
            if !retries.wait().await {
                let message = format!("a key range of bucket {} is stuck in a move", bucket.name);
                let remedy = format!(
                    "check again when it has ended: `lakeport admin range list ALIAS/{}`",
                    bucket.name
                );
                return Err(AdminError::new(ErrorClass::Unavailable, "Unavailable", message)
                    .with_remedy(remedy));
            }
            let view = self.view().await?;
            match view.bucket(&bucket.name)?.filter(|now| now.id == bucket.id) {
                Some(now) => map = view.range_map(&now)?,
                None => return Ok(answer::Kind::Bodies(BodyPage::default())),
            }
        }
    }

    /// The IDs of the bucket's keys whose master key is missing. A KMS that can't be asked fails the check.
    async fn unusable_keys(&self, bucket: &Bucket) -> Result<Vec<Bytes>, AdminError> {
        let mut ids = Vec::new();
        for key in self.engine.bucket_keys(bucket).await? {
            match self.engine.kms()?.presence(&key.master_key, &key.wrapped).await {
                Presence::Present => {}
                Presence::Missing(_) => ids.push(key.id),
                Presence::Unknown(why) => {
                    return Err(AdminError::new(ErrorClass::Unavailable, "Unavailable", why));
                }
            }
        }
        Ok(ids)
    }

    async fn check_bodies(
        &self,
        bucket: &Bucket,
        found: &BodyPage,
        page: &mut ObjectCheckPage,
    ) -> Result<(), AdminError> {
        page.checked += found.n_objects;
        let checks: Vec<_> = found
            .bodies
            .iter()
            .map(|body| self.condition(&body.key, body.write.clone().unwrap_or_default()))
            .collect();
        let checks = futures::stream::iter(checks).buffered(CHECKS_AT_ONCE);
        let conditions: Vec<Condition> = checks.try_collect().await?;
        let mut conditions = conditions.into_iter();
        let describe = |version: &StoredBody, lost, without_key| UnreadableObject {
            bucket: bucket.deleted.as_ref().map_or(&bucket.name, |deleted| &deleted.name).clone(),
            key: version.key.clone(),
            version_id: version.version_id.clone(),
            lost,
            without_key,
        };
        // Versions that came from different groups can have the same commit order.
        let mut without_key: BTreeMap<(u64, &str), &StoredBody> =
            found.encrypted.iter().map(|version| (identity(version), version)).collect();
        // The parts of a version follow one another.
        for parts in found.bodies.chunk_by(|a, b| identity(a) == identity(b)) {
            match conditions.by_ref().take(parts.len()).max() {
                None | Some(Condition::Whole) => {}
                Some(Condition::Degraded) => page.degraded += 1,
                // It is counted once, by what is harder to repair.
                Some(Condition::Unavailable) if without_key.contains_key(&identity(&parts[0])) => {}
                Some(worst) => {
                    without_key.remove(&identity(&parts[0]));
                    page.unreadable.push(describe(&parts[0], worst == Condition::Lost, false));
                }
            }
        }
        page.unreadable
            .extend(without_key.into_values().map(|version| describe(version, false, true)));
        Ok(())
    }

    pub(super) async fn condition(
        &self,
        key: &str,
        write: Striped,
    ) -> Result<Condition, AdminError> {
        let failed = |error: lakeport_object::Error| {
            AdminError::new(ErrorClass::Unavailable, "Unavailable", error.to_string())
        };
        let id = WriteId::from_bytes(&write.write_id);
        let id = id.ok_or_else(|| internal(format!("{key} has an invalid write ID")))?;
        let write = self.engine.reference(id, PlacementGroupId(write.placement_group));
        // Deleted since it was listed.
        let Some(write) = write.await.map_err(failed)? else {
            return Ok(Condition::Whole);
        };
        let shards = self.engine.census(&write, Depth::Stat).await.map_err(failed)?;
        let count = |findings: &[ShardFinding]| {
            shards.iter().filter(|s| findings.contains(&s.finding)).count()
        };
        let good = count(&[ShardFinding::Good, ShardFinding::Empty, ShardFinding::OnPrevious]);
        let needed = usize::from(write.geometry().data);
        Ok(match good {
            _ if good == shards.len() => Condition::Whole,
            _ if good >= needed => Condition::Degraded,
            _ if good + count(&[ShardFinding::Unknown]) >= needed => Condition::Unavailable,
            _ => Condition::Lost,
        })
    }
}

fn identity(version: &StoredBody) -> (u64, &str) {
    (version.commit_order, &version.key)
}

/// The bucket to go on with, and the last row of it that was checked.
fn resume(
    view: &ControlView,
    cursor: Option<&str>,
) -> Result<(Option<Bucket>, Vec<u8>), AdminError> {
    let Some(cursor) = cursor else {
        return Ok((view.buckets("", None, 1)?.pop(), Vec::new()));
    };
    let parsed = cursor.split_once('/');
    let parsed = parsed.and_then(|(name, after)| Some((name, hex::decode(after).ok()?)));
    let invalid = || AdminError::new(ErrorClass::InvalidInput, "InvalidArgument", "invalid cursor");
    let (name, after) = parsed.ok_or_else(invalid)?;
    Ok(match view.bucket(name)? {
        // A row key has the ID of its bucket, which may have been deleted and created again.
        Some(bucket) if after.get(1..9) == Some(&bucket.id.0.to_be_bytes()[..]) => {
            (Some(bucket), after)
        }
        Some(bucket) => (Some(bucket), Vec::new()),
        None => (view.buckets("", Some(name), 1)?.pop(), Vec::new()),
    })
}
