//! What the plan finds out about the objects of a bucket.

use super::hidden::Search;
use super::listing::{History, Listing};
use crate::migrate::Migration;
use futures::TryStreamExt;
use lakeport_client::ClientError;
use lakeport_client::s3::Version;
use lakeport_s3_format::import;
use serde::Serialize;
use std::collections::BTreeSet;

/// The plan remembers so many versions of changed keys. A bucket with more is listed again for the copy.
const REMEMBERED_MAX: usize = 200_000;

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(in crate::migrate) struct Inventory {
    /// With delete markers.
    pub(in crate::migrate) versions: u64,
    pub(in crate::migrate) bytes: u64,
    pub(in crate::migrate) versions_to_copy: u64,
    pub(in crate::migrate) bytes_to_copy: u64,
    pub(in crate::migrate) versions_to_remove: u64,
    #[serde(skip)]
    pub(in crate::migrate) kms_keys: BTreeSet<String>,
    /// The key and version ID of some current object.
    #[serde(skip)]
    pub(in crate::migrate) sample: Option<(String, String)>,
    /// The keys with versions to copy or remove; `None` if they are too many.
    #[serde(skip)]
    pub(super) changed: Option<Vec<History>>,
    /// Whether the listings show that both stores have the same.
    #[serde(skip)]
    pub(super) is_settled: bool,
}

impl Inventory {
    pub(in crate::migrate) async fn take(
        run: &Migration,
        listing: &Listing,
    ) -> Result<Self, ClientError> {
        let mut inventory = Self {
            changed: Some(Vec::new()),
            is_settled: run.trusts_listings(),
            ..Self::default()
        };
        let mut hidden = Search::new(run, &listing.bucket);
        let doing = format!("listing {}", listing.bucket);
        let mut histories = listing.join(run, listing.is_in_target);
        while let Some(history) = histories.try_next().await? {
            hidden.add(&history.key, &history.source).await;
            if let Some(history) = listing.unless_skipped(run, history) {
                inventory.add(run, listing, history)?;
            }
            run.report.progress(&doing, inventory.versions, None);
        }
        hidden.end_batch(None).await;
        Ok(inventory)
    }

    fn add(
        &mut self,
        run: &Migration,
        listing: &Listing,
        mut history: History,
    ) -> Result<(), ClientError> {
        if !run.args.verify_only {
            check_imported(listing, &history)?;
        }
        if history.skip_sse_c() {
            let why = format!(
                "objects such as '{}' can't be read without their customer's key",
                history.key
            );
            run.report.block(&format!("sse-c:{}", listing.bucket), why);
        }
        let size = |versions: &[Version]| versions.iter().map(|version| version.size).sum::<u64>();
        let (stale, missing) = history.changes();
        self.versions += history.source.len() as u64;
        self.bytes += size(&history.source);
        if let Some(why) = listing.obstacle(&history) {
            // In other runs the comparison names it.
            if run.args.dry_run {
                run.leave(&format!("object:{}", listing.path(&history.key)), why);
            }
            self.is_settled = false;
            return Ok(());
        }
        let is_changed = !stale.is_empty() || !missing.is_empty();
        self.is_settled = self.is_settled
            && !is_changed
            && (0..history.source.len()).all(|at| history.is_settled(run, at));
        if is_changed {
            self.remember(run, &history);
        }
        self.versions_to_copy += missing.len() as u64;
        self.bytes_to_copy += size(missing);
        self.versions_to_remove += stale.len() as u64;
        self.kms_keys.extend(history.source.iter().map(|version| version.kms_key.clone()));
        if self.sample.is_none() && !history.key.ends_with('/') {
            let current = history.source.pop().filter(|version| !version.is_marker);
            self.sample = current.map(|version| (history.key, version.id));
        }
        Ok(())
    }

    fn remember(&mut self, run: &Migration, history: &History) {
        let n_versions = run.n_remembered.get() + history.source.len() + history.target.len();
        match &mut self.changed {
            Some(changed) if n_versions <= REMEMBERED_MAX => {
                let mut history = history.clone();
                for version in history.source.iter_mut().chain(&mut history.target) {
                    version.headers.clear();
                    version.tags.clear();
                }
                changed.push(history);
                run.n_remembered.set(n_versions);
            }
            _ => self.changed = None,
        }
    }
}

/// Following MinIO would destroy what a client wrote to the target.
pub(super) fn check_imported(listing: &Listing, history: &History) -> Result<(), ClientError> {
    let Some(version) = history.target.iter().find(|v| v.owner != import::OWNER) else {
        return Ok(());
    };
    let path = listing.path(&history.key);
    let message = format!(
        "the target is in use: version {} of '{path}' was written there, and not copied from MinIO",
        version.id
    );
    let remedy = format!(
        "delete that version, or leave its bucket as it is with --skip bucket:{}",
        listing.bucket
    );
    Err(ClientError::refused(409, "TargetInUse", &message).with_remedy(&remedy))
}

/// Whether the target's bucket has versions, and only those of a migration.
pub(in crate::migrate) async fn is_all_imported(
    run: &Migration,
    listing: &Listing,
) -> Result<bool, ClientError> {
    let mut histories = listing.histories(run);
    let mut has_versions = false;
    while let Some(history) = histories.try_next().await? {
        if check_imported(listing, &history).is_err() {
            return Ok(false);
        }
        has_versions = true;
    }
    Ok(has_versions)
}
