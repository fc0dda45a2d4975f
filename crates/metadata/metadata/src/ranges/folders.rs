//! Tells whether objects in a folder were replaced or deleted between two moments, by one query for each of its ranges.
//!
//! Log positions mean the same on all replicas of a group, so the two marks may come from different ones. A range that moves
//! away and back loses its rows in between, which counts as a delete.

use super::call;
use crate::{MetadataClient, MetadataError};
use lakeport_proto::index::answer::Kind as Answer;
use lakeport_proto::index::{FolderState, WatchFolder, range_query};
use lakeport_types::{BucketId, IndexGroupId};

/// A folder over more spans gets no mark. They are asked one after the other.
const SPANS_MAX: usize = 64;

/// The state of a folder at one moment. It ignores new keys and [table metadata](crate::index::is_table_metadata).
#[derive(Debug)]
pub struct FolderMark {
    bucket: BucketId,
    spans: Vec<(IndexGroupId, FolderState)>,
}

/// Whether a span that ends here is followed by more keys at or below `folder`.
fn ends_inside(folder: &str, end: &str) -> bool {
    // '0' follows the slash.
    let is_inside = folder.is_empty() || end.strip_prefix(folder).is_some_and(|rest| rest < "0");
    is_inside && !end.is_empty()
}

impl FolderMark {
    /// Marks the objects at or below a path without slashes at its ends. `group_of` names the group that owns a key.
    ///
    /// Returns `None` if a group can't tell, because its range has moved or its release keeps no such record.
    pub async fn read(
        client: &dyn MetadataClient,
        bucket: BucketId,
        folder: &str,
        group_of: &(dyn Fn(&str) -> IndexGroupId + Sync),
    ) -> Result<Option<Self>, MetadataError> {
        let mut spans = Vec::new();
        let mut from = folder.to_owned();
        while spans.len() < SPANS_MAX {
            let group = group_of(&from);
            let watch = WatchFolder { bucket_id: bucket.0, folder: folder.to_owned(), from };
            let answer = call::ask(client, group, range_query::Kind::Folder(watch)).await?;
            let Answer::Folder(state) = answer else {
                return Ok(None);
            };
            from = state.end.clone();
            spans.push((group, state));
            if !ends_inside(folder, &from) {
                return Ok(Some(Self { bucket, spans }));
            }
        }
        Ok(None)
    }

    /// Whether it is certain that no object was replaced or deleted since another mark of the same folder.
    pub fn is_unchanged_since(&self, earlier: &Self) -> bool {
        self.follows(earlier, |state| state.changed_before)
    }

    /// Whether it is certain that no object was deleted since another mark of the same folder.
    pub fn has_no_deletes_since(&self, earlier: &Self) -> bool {
        self.follows(earlier, |state| state.deleted_before)
    }

    fn follows(&self, earlier: &Self, quiet_from: fn(&FolderState) -> u64) -> bool {
        self.bucket == earlier.bucket
            && self.spans.len() == earlier.spans.len()
            && self.spans.iter().zip(&earlier.spans).all(|((group, now), (former, then))| {
                group == former && now.end == then.end && quiet_from(now) <= then.position
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(bucket: u64, group: u32, changed_before: u64, position: u64) -> FolderMark {
        let state = FolderState { position, changed_before, ..FolderState::default() };
        FolderMark { bucket: BucketId(bucket), spans: vec![(IndexGroupId(group), state)] }
    }

    #[test]
    fn marks_compare_only_within_one_bucket_and_group() {
        let earlier = mark(1, 1, 3, 10);
        assert!(mark(1, 1, 10, 20).is_unchanged_since(&earlier));
        assert!(!mark(1, 1, 11, 20).is_unchanged_since(&earlier));
        assert!(mark(1, 1, 11, 20).has_no_deletes_since(&earlier));
        for other in [mark(2, 1, 3, 20), mark(1, 2, 3, 20)] {
            assert!(!other.is_unchanged_since(&earlier) && !other.has_no_deletes_since(&earlier));
        }
    }

    #[test]
    fn a_folder_goes_on_in_every_span_that_may_have_its_keys() {
        for end in ["t-old", "t/", "t/day=2"] {
            assert!(ends_inside("t", end), "{end}");
        }
        for end in ["", "t0", "t_old/a", "u"] {
            assert!(!ends_inside("t", end), "{end}");
        }
        assert!(ends_inside("", "u") && !ends_inside("", ""));
    }
}
