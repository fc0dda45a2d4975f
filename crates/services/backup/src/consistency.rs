//! Whether snapshots of the control group and of the index groups fit together, although they show different instants.
//! Only a backup beside nodes of a release that can't pause writes needs this.
//!
//! Groups share no log, so a backup freezes the control group, then all index groups, and then looks at the control group
//! again. Whatever is the same in both looks was so when each index group was frozen. For the few rows that changed in
//! between, the frozen index groups are asked whether they still have what the earlier row points to.

use lakeport_metadata::control::{ControlView, ReadError};
use lakeport_proto::control::BucketState;
use lakeport_proto::index::{GetBucket, Lookup, answer, query};
use lakeport_types::IndexGroupId;

/// What changed in control state while the index groups were frozen.
#[derive(Clone, Debug, PartialEq)]
pub enum Changes {
    /// Groups were added, so the index may name places that the earlier map lacks. The snapshots do not fit.
    Layout,
    /// The snapshots fit if all of these succeed; there are none if no bucket, table or view changed.
    Rows(Vec<Probe>),
}

/// A query to a frozen index group.
#[derive(Clone, Debug, PartialEq)]
pub struct Probe {
    pub group: IndexGroupId,
    pub query: query::Kind,
}

impl Probe {
    /// Whether an answer says that the bucket or the file is there.
    pub fn succeeded(answer: &answer::Kind) -> bool {
        match answer {
            answer::Kind::Bucket(bucket) => !bucket.sealed,
            answer::Kind::Object(object) => !object.delete_marker,
            _ => false,
        }
    }
}

impl Changes {
    /// Compares the control state in the backup with one read after the index groups were frozen. Blocks.
    pub fn between(frozen: &ControlView, later: &ControlView) -> Result<Self, ReadError> {
        let groups = |view: &ControlView| {
            let map = view.map()?;
            Ok::<_, ReadError>(map.map(|map| {
                // A group that was closed meanwhile may be fenced in the index. One that was
                // retired meanwhile is retired again after a restore.
                let open = map.placement_groups.values().filter(|group| group.open);
                let open: Vec<_> = open.map(|group| group.id).collect();
                (map.groups_and_retired().count(), open, map.index_groups.len())
            }))
        };
        if groups(frozen)? != groups(later)? {
            return Ok(Self::Layout);
        }
        let mut probes = Vec::new();
        for bucket in frozen.buckets_changed_in(later)? {
            // A creation or deletion that was under way is finished after a restore, as after a crash.
            if bucket.state() == BucketState::BucketReady {
                let bucket_id = bucket.bucket_id;
                probes.push(Probe {
                    group: IndexGroupId(bucket.index_group),
                    query: query::Kind::GetBucket(GetBucket { bucket_id }),
                });
            }
        }
        for entry in frozen.entries_changed_in(later)? {
            let location = entry.facts.unwrap_or_default().metadata_location;
            let path = location.split_once("://").map(|(_, path)| path);
            let Some((bucket, key)) = path.and_then(|path| path.split_once('/')) else {
                continue;
            };
            let Some(bucket) = frozen.bucket(bucket)? else {
                continue;
            };
            probes.push(Probe {
                group: frozen.range_map(&bucket)?.group_of(key),
                query: query::Kind::Lookup(Lookup {
                    bucket_id: bucket.id.0,
                    key: key.to_owned(),
                    version_id: String::new(),
                }),
            });
        }
        Ok(Self::Rows(probes))
    }
}
