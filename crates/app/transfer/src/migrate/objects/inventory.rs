//! What the plan finds out about the objects of a bucket.

use super::attributes::Attributes;
use super::hidden::Search;
use super::listing::{History, Listing};
use crate::migrate::Migration;
use crate::migrate::mirrors::SourceFiles;
use crate::migrate::pilot::{Owner, delta_folder, iceberg_folder, is_copy, is_record};
use crate::migrate::settings::Reach;
use futures::TryStreamExt;
use lakeport_client::ClientError;
use lakeport_client::s3::Version;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// The plan remembers so many versions of changed keys. A bucket with more is listed again for the copy.
const REMEMBERED_MAX: usize = 200_000;
/// The plan names so many objects and tables of a bucket that both stores have with other contents.
const CONFLICTS_MAX: usize = 100;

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
    /// The folders of the Delta tables among the objects.
    #[serde(skip)]
    pub(in crate::migrate) delta_tables: BTreeSet<String>,
    /// The same for Iceberg tables.
    #[serde(skip)]
    pub(in crate::migrate) iceberg_tables: BTreeSet<String>,
    /// MinIO's files in the folders of mirrored tables.
    #[serde(skip)]
    mirrored: BTreeMap<String, SourceFiles>,
    /// For each of those folders, a file of the target that a setting would reach, and that setting.
    #[serde(skip)]
    reached: BTreeMap<String, (String, &'static str)>,
    #[serde(skip)]
    conflicts: BTreeSet<String>,
}

impl Inventory {
    pub(in crate::migrate) async fn take(
        run: &Migration,
        listing: &Listing,
        reach: &Reach,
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
                match listing.owner(&history) {
                    Owner::Migration => inventory.add(run, listing, history)?,
                    Owner::Mirror(folder) => {
                        inventory.add_mirrored(run, listing, reach, folder, &history);
                    }
                    Owner::Target { is_in_table } => {
                        let is_own = history.source.is_empty() && !is_record(&history.key);
                        if let Some(setting) =
                            reach.of(&history.key, is_in_table).filter(|_| is_own)
                        {
                            block_reached(run, listing, &history.key, setting);
                        }
                    }
                    Owner::Both(item) => inventory.add_conflict(run, listing, item, &history),
                }
            }
            run.report.progress(&doing, inventory.versions, None);
        }
        hidden.end_batch(None).await;
        // In MinIO, the settings reach only the mirrored tables that it has in the same place.
        for (folder, (key, setting)) in &inventory.reached {
            if inventory.in_mirror(folder).n_all == 0 {
                block_reached(run, listing, key, setting);
            }
        }
        Ok(inventory)
    }

    pub(in crate::migrate) fn in_mirror(&self, folder: &str) -> SourceFiles {
        self.mirrored.get(folder).cloned().unwrap_or_default()
    }

    fn add_mirrored(
        &mut self,
        run: &Migration,
        listing: &Listing,
        reach: &Reach,
        folder: &str,
        history: &History,
    ) {
        let key = &history.key;
        if !self.reached.contains_key(folder)
            && let Some(setting) = reach.of(key, true)
        {
            self.reached.insert(folder.to_owned(), (key.clone(), setting));
        }
        let is_locked = |version: &Version| Attributes::listed(&run.source.s3, version).is_locked();
        if history.source.iter().any(is_locked) {
            let why = format!(
                "files of mirrored tables, such as '{key}', have a retention or legal hold in MinIO, and a mirror copies neither; lock the copies yourself, and skip the item"
            );
            block(run, &format!("mirror-locks:{}", listing.bucket), &why);
        }
        let exists = |versions: &[Version]| versions.last().is_some_and(|last| !last.is_marker);
        if exists(&history.source) && !key.ends_with('/') {
            let files = self.mirrored.entry(folder.to_owned()).or_default();
            files.n_all += 1;
            files.n_not_mirrored += u64::from(!exists(&history.target));
            if let Some(nested) = delta_folder(key).filter(|table| table.len() > folder.len()) {
                files.nested = Some(nested.to_owned());
            }
        }
    }

    fn add_conflict(
        &mut self,
        run: &Migration,
        listing: &Listing,
        item: String,
        history: &History,
    ) {
        if run.report.skips(&item) {
            return;
        }
        self.is_settled = false;
        if self.conflicts.len() == CONFLICTS_MAX && !self.conflicts.contains(&item) {
            let why =
                format!("more than {CONFLICTS_MAX} of its names have other contents in Lakeport");
            block(run, &format!("bucket:{}", listing.bucket), &why);
            return;
        }
        let why = if item.starts_with("table:") {
            format!(
                "Lakeport has its own table in this folder, without MinIO's '{}'; remove it, or skip the item to leave the folder as it is",
                history.key
            )
        } else {
            "Lakeport has its own versions of this key; delete them, or skip the item to keep them"
                .to_owned()
        };
        block(run, &item, &why);
        self.conflicts.insert(item);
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
        if history.source.last().is_some_and(|last| !last.is_marker) {
            self.delta_tables.extend(delta_folder(&history.key).map(Into::into));
            self.iceberg_tables.extend(iceberg_folder(&history.key).map(Into::into));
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

/// Blocks a run that would write. A comparison only takes note that the item exists, as `--skip` needs.
fn block(run: &Migration, item: &str, why: &str) {
    if !run.report.skips(item) && !run.args.verify_only {
        run.report.block_always(item, why);
    }
}

fn block_reached(run: &Migration, listing: &Listing, key: &str, setting: &str) {
    let why = format!(
        "MinIO's {setting} would also apply to objects that only Lakeport has, such as '{key}'; move them, or skip the item to accept that"
    );
    block(run, &format!("own-objects:{}", listing.bucket), &why);
}

/// Following MinIO would destroy what a client wrote to the target.
pub(super) fn check_imported(listing: &Listing, history: &History) -> Result<(), ClientError> {
    let Some(version) = history.target.iter().find(|version| !is_copy(version)) else {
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
