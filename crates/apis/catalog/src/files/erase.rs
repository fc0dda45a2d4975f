//! Permanent deletion of files, including their noncurrent versions.
//!
//! A versioned bucket keeps deleted objects behind delete markers so that S3 users can restore
//! them. Files that the catalog deletes are already past their retention, and nothing else would
//! ever remove their versions. Versions under Object Lock are kept.

use lakeport_object::{
    BucketHandle, DeleteItem, Engine, Error, ListVersions, ObjectInfo, Precondition, Versioning,
};
use lakeport_types::ObjectKey;
use std::ops::RangeInclusive;

/// How many versions are listed at a time, which is also the engine's limit for one batch delete.
const PAGE: u32 = 1_000;

/// The page size for a single file, which rarely has more versions.
const PAGE_OF_FILE: u32 = 100;

/// How many delete markers of one key are buffered until it is known whether they can be deleted.
/// Further ones are kept, since they take no space.
const MARKERS_MAX: usize = 1_000;

/// Decides whether an object version may be deleted.
type Filter<'a> = &'a (dyn Fn(&ObjectInfo) -> bool + Sync);

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Erased {
    pub(crate) n_deleted: u64,
    /// Versions whose deletion the index refused because of Object Lock.
    pub(crate) n_refused: u64,
}

#[derive(Clone, Copy)]
pub struct Eraser<'a> {
    pub engine: &'a Engine,
    pub bucket: &'a BucketHandle,
    /// The principal on whose behalf objects are deleted.
    pub owner: &'a str,
}

impl Eraser<'_> {
    /// Whether an ordinary delete may leave versions behind in this bucket.
    pub fn keeps_versions(self) -> bool {
        self.bucket.versioning != Versioning::Unversioned
    }

    /// Deletes the versions in a folder whose commit order is in `own`, and returns their number.
    /// An older version becomes current again unless a delete marker hides it. After an error the
    /// outcome of a deletion may be unknown.
    pub async fn folder(self, folder: &str, own: RangeInclusive<u64>) -> Result<u64, Error> {
        Ok(self.some_of_folder(folder, own, &|_| true).await?.n_deleted)
    }

    /// Like [`Self::folder`], but only for the versions that `should_delete` selects.
    pub(crate) async fn some_of_folder(
        self,
        folder: &str,
        own: RangeInclusive<u64>,
        should_delete: Filter<'_>,
    ) -> Result<Erased, Error> {
        let should_delete =
            |version: &ObjectInfo| should_delete(version) && !self.engine.is_locked(version);
        self.erase(format!("{folder}/"), None, PAGE, Choice::new(own, &should_delete)).await
    }

    /// Permanently deletes the versions of one file whose commit order is in `own`. Returns how
    /// many. After an error the outcome of a deletion may be unknown.
    pub async fn file(self, key: &str, own: RangeInclusive<u64>) -> Result<u64, Error> {
        self.erase(
            key.to_owned(),
            Some(key),
            PAGE_OF_FILE,
            Choice::new(own, &|version| !self.engine.is_locked(version)),
        )
        .await
        .map(|erased| erased.n_deleted)
    }

    async fn erase(
        self,
        prefix: String,
        only: Option<&str>,
        max_keys: u32,
        mut choice: Choice<'_>,
    ) -> Result<Erased, Error> {
        let mut request = ListVersions {
            bucket: self.bucket,
            prefix,
            delimiter: String::new(),
            key_marker: String::new(),
            version_marker: String::new(),
            max_keys,
        };
        let mut erased = Erased::default();
        loop {
            let page = self.engine.list_versions(&request).await?;
            let is_wanted = |version: &ObjectInfo| only.is_none_or(|key| version.key == key);
            // A key sorts before all longer keys that start with it.
            let is_over = !page.versions.iter().all(is_wanted);
            for version in page.versions.iter().filter(|version| is_wanted(version)) {
                choice.visit(version);
            }
            let next = page.next.filter(|_| !is_over);
            if next.is_none() {
                choice.end_key();
            }
            self.delete(&choice.take(), &mut erased).await?;
            match next {
                Some(next) => (request.key_marker, request.version_marker) = next,
                None => return Ok(erased),
            }
        }
    }

    async fn delete(self, items: &[DeleteItem], erased: &mut Erased) -> Result<(), Error> {
        for items in items.chunks(PAGE as usize) {
            let outcomes = self.engine.delete_many(self.bucket, items.to_vec(), self.owner);
            for outcome in outcomes.await? {
                match outcome {
                    Ok(deleted) => erased.n_deleted += u64::from(!deleted.delete_marker),
                    Err(Error::Locked { .. }) => erased.n_refused += 1,
                    // The version was overwritten or deleted since it was listed.
                    Err(Error::PreconditionFailed | Error::NoSuchKey { .. }) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(())
    }
}

/// Builds a permanent delete of exactly this version. It is conditional because a null version can
/// be overwritten at any time.
pub fn delete_exact_version(object: &ObjectInfo) -> Option<DeleteItem> {
    let precondition = if object.delete_marker {
        Precondition { if_none_match_any: true, ..Precondition::default() }
    } else {
        Precondition {
            if_match: vec![object.etag.clone()],
            has_if_match_modified: true,
            if_match_modified_s: object.modified.secs(),
            ..Precondition::default()
        }
    };
    Some(DeleteItem {
        key: ObjectKey::new(object.key.clone()).ok()?,
        version_id: Some(object.version_id.clone()),
        precondition,
        bypass_governance: false,
    })
}

/// Selects the versions to delete. They must arrive in listing order: by key, and newest first.
struct Choice<'a> {
    own: RangeInclusive<u64>,
    should_delete: Filter<'a>,
    chosen: Vec<DeleteItem>,
    key: String,
    /// The delete markers of the current key. They are kept if they hide a version that is kept,
    /// which would otherwise reappear.
    markers: Vec<DeleteItem>,
}

impl<'a> Choice<'a> {
    fn new(own: RangeInclusive<u64>, should_delete: Filter<'a>) -> Self {
        Self { own, should_delete, chosen: Vec::new(), key: String::new(), markers: Vec::new() }
    }

    fn visit(&mut self, version: &ObjectInfo) {
        if version.key != self.key {
            self.end_key();
            self.key.clone_from(&version.key);
        }
        if version.commit_order < *self.own.start() || !(self.should_delete)(version) {
            self.markers.clear();
        } else if self.own.contains(&version.commit_order) {
            if !version.delete_marker {
                self.chosen.extend(delete_exact_version(version))
            } else if self.markers.len() < MARKERS_MAX {
                self.markers.extend(delete_exact_version(version))
            }
        }
    }

    fn end_key(&mut self) {
        self.chosen.append(&mut self.markers);
    }

    fn take(&mut self) -> Vec<DeleteItem> {
        std::mem::take(&mut self.chosen)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_types::TimestampMs;

    fn version(key: &str, commit_order: u64) -> ObjectInfo {
        ObjectInfo {
            key: key.to_owned(),
            version_id: commit_order.to_string(),
            is_null_version: false,
            delete_marker: false,
            is_latest: false,
            modified: TimestampMs(1_000),
            removed: None,
            size: 1,
            etag: "e".to_owned(),
            headers: Vec::new(),
            user_metadata: Vec::new(),
            tags: Vec::new(),
            checksums: Vec::new(),
            crc64nvme: None,
            owner: String::new(),
            storage_class: String::new(),
            n_parts: None,
            commit_order,
            contents: Vec::new(),
            encryption: None,
            lock: None,
        }
    }

    fn marker(key: &str, commit_order: u64) -> ObjectInfo {
        ObjectInfo { delete_marker: true, ..version(key, commit_order) }
    }

    fn check(versions: &[ObjectInfo], expected: &[&str]) {
        let mut choice = Choice::new(3..=7, &|version| version.key != "spared");
        for version in versions {
            choice.visit(version);
        }
        choice.end_key();
        let chosen = choice.take().into_iter();
        let ids: Vec<_> = chosen.filter_map(|item| item.version_id).collect();
        assert_eq!(ids, expected, "{versions:?}");
    }

    #[test]
    fn selects_versions_in_the_commit_range() {
        check(&[], &[]);
        check(&[version("a", 9), version("a", 5)], &["5"]);
        check(&[version("a", 7), version("b", 3), version("c", 2)], &["7", "3"]);
        check(&[marker("a", 6), version("a", 5)], &["5", "6"]);
        check(&[marker("spared", 6), version("spared", 5)], &[]);
    }

    /// An object that was deleted earlier must not reappear.
    #[test]
    fn keeps_markers_that_hide_kept_versions() {
        let older = version("a", 2);
        check(&[marker("a", 6), version("a", 5), older.clone()], &["5"]);
        check(&[marker("a", 6), older, marker("b", 4)], &["4"]);
    }
}
