//! Joins the listings of a bucket in both stores by key.

use crate::ClientError;
use crate::migrate::Migration;
use crate::s3::{Version, Versions};
use futures::stream::{self, LocalBoxStream};
use futures::{StreamExt, TryStreamExt};
use std::collections::HashMap;

pub(in crate::migrate) struct Listing {
    pub(in crate::migrate) bucket: String,
    pub(in crate::migrate) is_in_source: bool,
    /// When the plan was made.
    pub(in crate::migrate) is_in_target: bool,
}

/// The versions of one key in both stores, oldest first.
#[derive(Default)]
pub(super) struct History {
    pub(super) key: String,
    pub(super) source: Vec<Version>,
    pub(super) target: Vec<Version>,
}

type Histories<'a> = LocalBoxStream<'a, Result<History, ClientError>>;

impl Listing {
    pub(in crate::migrate) fn new(bucket: &str, is_in_source: bool, is_in_target: bool) -> Self {
        Self { bucket: bucket.to_owned(), is_in_source, is_in_target }
    }

    pub(super) fn path(&self, key: &str) -> String {
        format!("{}/{key}", self.bucket)
    }

    /// Every key, without the versions that are skipped.
    pub(super) fn histories<'a>(&self, run: &'a Migration) -> Histories<'a> {
        let skips_sse_c = run.report.skips(&format!("sse-c:{}", self.bucket));
        let all = self.join(run, true).map_ok(move |mut history| {
            if skips_sse_c {
                history.skip_sse_c();
            }
            history
        });
        all.boxed_local()
    }

    pub(super) fn join<'a>(&self, run: &'a Migration, lists_target: bool) -> Histories<'a> {
        let source =
            self.is_in_source.then(|| Versions::new(&run.source.s3, &self.bucket).with_metadata());
        let target = lists_target.then(|| Versions::new(&run.target.s3, &self.bucket));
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
        let (mut stale, mut n_kept) = (Vec::new(), 0);
        for version in &self.target {
            match self.source.get(n_kept) {
                Some(wanted) if identity(wanted) == identity(version) => n_kept += 1,
                _ => stale.push(version),
            }
        }
        (stale, &self.source[n_kept..])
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
