//! Joins the listings of a bucket in both stores by key.

use super::attributes::{Attributes, is_reserved};
use crate::migrate::Migration;
use crate::migrate::pilot::{Owner, Pilot};
use futures::stream::{self, LocalBoxStream};
use futures::{StreamExt, TryStreamExt};
use lakeport_client::ClientError;
use lakeport_client::s3::{Version, Versions};
use std::collections::HashMap;

/// With the other headers, more entries of user metadata exceed the 100 headers of one request.
const METADATA_ENTRIES_MAX: usize = 85;

pub(in crate::migrate) struct Listing {
    pub(in crate::migrate) bucket: String,
    pub(in crate::migrate) is_in_source: bool,
    /// When the plan was made.
    pub(in crate::migrate) is_in_target: bool,
    /// What else the target has in it. Without one, every version there must be a copy.
    pub(in crate::migrate) pilot: Option<Pilot>,
}

/// The versions of one key in both stores, oldest first.
#[derive(Clone, Default)]
pub(in crate::migrate) struct History {
    pub(in crate::migrate) key: String,
    pub(in crate::migrate) source: Vec<Version>,
    pub(in crate::migrate) target: Vec<Version>,
}

type Histories<'a> = LocalBoxStream<'a, Result<History, ClientError>>;

impl Listing {
    pub(in crate::migrate) fn new(bucket: &str, is_in_source: bool, is_in_target: bool) -> Self {
        Self { bucket: bucket.to_owned(), is_in_source, is_in_target, pilot: None }
    }

    pub(super) fn path(&self, key: &str) -> String {
        format!("{}/{key}", self.bucket)
    }

    pub(super) fn owner(&self, history: &History) -> Owner<'_> {
        self.pilot.as_ref().map_or(Owner::Migration, |pilot| pilot.owner(&self.bucket, history))
    }

    /// Every key, without what is skipped or belongs to the pilot.
    pub(super) fn histories<'a>(&'a self, run: &'a Migration) -> Histories<'a> {
        let skips_sse_c = run.report.skips(&format!("sse-c:{}", self.bucket));
        let all = self.join(run, true).try_filter_map(move |mut history| {
            let is_migrated = match self.owner(&history) {
                Owner::Migration => true,
                Owner::Both(item) => !run.report.skips(&item),
                Owner::Mirror(_) | Owner::Target { .. } => false,
            };
            if skips_sse_c {
                history.skip_sse_c();
            }
            std::future::ready(Ok(self.unless_skipped(run, history).filter(|_| is_migrated)))
        });
        all.boxed_local()
    }

    /// Applies `--skip` of the object and of reserved tags.
    pub(super) fn unless_skipped(&self, run: &Migration, mut history: History) -> Option<History> {
        for version in &mut history.source {
            let may_have_any =
                !version.is_described || version.tags.keys().any(|key| is_reserved(key));
            if may_have_any && run.report.skips(&format!("reserved-tags:{}", self.bucket)) {
                version.tags.retain(|key, _| !is_reserved(key));
                version.drops_reserved_tags = true;
            }
        }
        (!run.report.skips(&format!("object:{}", self.path(&history.key)))).then_some(history)
    }

    /// Why Lakeport would refuse a version of this key, as far as the listing shows it.
    pub(super) fn obstacle(&self, history: &History) -> Option<String> {
        history.source.iter().find_map(|Version { id, headers, tags, .. }| {
            if let Some(tag) = tags.keys().find(|key| is_reserved(key)) {
                return Some(format!(
                    "version {id} has the tag '{tag}', which S3 reserves; --skip reserved-tags:{} copies it without such tags",
                    self.bucket
                ));
            }
            let n_entries = headers.keys().filter(|name| name.starts_with("x-amz-meta-")).count();
            (n_entries > METADATA_ENTRIES_MAX).then(|| format!("version {id} has {n_entries} entries of metadata, and a request may have 100 headers in all"))
        })
    }

    pub(super) fn join<'a>(&self, run: &'a Migration, lists_target: bool) -> Histories<'a> {
        let source =
            self.is_in_source.then(|| Versions::new(&run.source.s3, &self.bucket).with_metadata());
        let mut target = lists_target.then(|| Versions::new(&run.target.s3, &self.bucket));
        if self.is_in_source && run.trusts_listings() {
            target = target.map(Versions::with_all_metadata);
        }
        let joined = stream::try_unfold([source, target], |mut sides| async move {
            Ok(next(&mut sides).await?.map(|history| (history, sides)))
        });
        joined.boxed_local()
    }
}

async fn next(sides: &mut [Option<Versions<'_>>; 2]) -> Result<Option<History>, ClientError> {
    let mut keys = Vec::new();
    for side in sides.iter_mut().flatten() {
        keys.extend(side.peek().await?.map(str::to_owned));
    }
    let Some(key) = keys.into_iter().min() else {
        return Ok(None);
    };
    let mut history = History { key, ..History::default() };
    for (side, versions) in sides.iter_mut().zip([&mut history.source, &mut history.target]) {
        if let Some(side) = side {
            *versions = side.take(&history.key).await?;
        }
    }
    Ok(Some(history))
}

impl History {
    /// Leaves out a whole key if a version needs a customer's key: an older version must not become the current one.
    pub(super) fn skip_sse_c(&mut self) -> bool {
        let is_skipped = self.source.iter().any(|version| version.has_customer_key);
        if is_skipped {
            self.source.clear();
        }
        is_skipped
    }

    /// The target's versions to remove, and the source's to copy after that. A copy always becomes the newest version,
    /// so what follows a gap is copied again.
    pub(super) fn changes(&self) -> (Vec<&Version>, &[Version]) {
        let mut stale = Vec::new();
        let mut n_kept = 0;
        for version in &self.target {
            match self.source.get(n_kept) {
                Some(wanted) if identity(wanted) == identity(version) => n_kept += 1,
                _ => stale.push(version),
            }
        }
        (stale, &self.source[n_kept..])
    }

    /// For two equal listings: whether they also show the same attributes for this version, so that it needs no request.
    pub(super) fn is_settled(&self, run: &Migration, at: usize) -> bool {
        let [wanted, found] = [&self.source[at], &self.target[at]]
            .map(|version| Attributes::listed(&run.source.s3, version));
        self.source[at].is_marker
            || (run.trusts_listings()
                && self.source[at].is_described
                && wanted.fixed_difference(&found).is_none()
                && wanted.updates(&found).is_empty())
    }

    /// The first difference between the two listings.
    pub(super) fn difference(&self) -> Option<String> {
        if self.source.iter().map(identity).eq(self.target.iter().map(identity)) {
            return None;
        }
        let mut found: HashMap<_, _> = self.target.iter().map(|v| (&v.id, identity(v))).collect();
        for wanted in &self.source {
            let what = match found.remove(&wanted.id) {
                None => "is only in MinIO",
                Some(other) if other != identity(wanted) => "has another time, size or ETag",
                Some(_) => continue,
            };
            return Some(format!("version {} {what}", wanted.id));
        }
        Some(match found.keys().min() {
            Some(id) => format!("version {id} is only in Lakeport"),
            None => "its versions are in another order".to_owned(),
        })
    }
}

fn identity(version: &Version) -> (&str, bool, u64, u64, &str) {
    (&version.id, version.is_marker, version.modified_ms, version.size, &version.etag)
}
