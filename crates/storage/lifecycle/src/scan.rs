//! Evaluates rules on the versions of a bucket, a page at a time. It changes nothing.

use crate::tables::Tables;
use crate::{Error, Lifecycle};
use lakeport_metadata::Freshness;
use lakeport_object::{BucketHandle, Expiration, ListVersions, ObjectInfo, Tag};
use lakeport_s3_format::lifecycle::{Expiry, Rule};
use lakeport_types::{ObjectKey, TimestampMs};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Versions of one page.
const PAGE: u32 = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Deletes the current version, which a versioned bucket keeps behind a delete marker.
    Expire,
    /// Deletes a noncurrent version for good.
    DeleteNoncurrent,
    /// Removes a delete marker without any version behind it.
    RemoveMarker,
}

impl Action {
    /// Its name in reports and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Expire => "expire",
            Self::DeleteNoncurrent => "delete-noncurrent",
            Self::RemoveMarker => "remove-marker",
        }
    }
}

/// A version that is due.
#[derive(Clone, Debug)]
pub struct Finding {
    /// As it was listed.
    pub version: ObjectInfo,
    /// The ID of the rule.
    pub rule: String,
    pub action: Action,
    /// Why it stays all the same.
    pub spared_for: Option<String>,
    /// What makes it due, for the index to check again. It lacks the bucket's revision.
    pub(crate) facts: Expiration,
    expires_delta_tables: bool,
    /// The position after this version, and how many versions of its page were evaluated up to there.
    pub(crate) resume: (Cursor, u64),
}

/// A position in a bucket's versions, with what is known of the newer versions of its key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Cursor {
    pub(crate) key: String,
    version: String,
    /// When the last version was written, which made the next one noncurrent.
    successor_ms: u64,
    n_noncurrent: u32,
    /// The commit order of the key's current version. 0 in the cursor of an earlier release: its key waits for the next run.
    #[serde(default)]
    newest: u64,
}

impl Cursor {
    /// The position after all versions of a key.
    pub(crate) fn after(key: &str) -> Self {
        Self { key: key.to_owned(), ..Self::default() }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Page {
    pub n_scanned: u64,
    /// Those that are due.
    pub findings: Vec<Finding>,
    /// `None` at the end.
    pub next: Option<Cursor>,
}

/// A pass over one bucket.
pub struct Scan<'a> {
    lifecycle: &'a Lifecycle,
    bucket: &'a BucketHandle,
    rules: Vec<Rule>,
    tables: Tables,
}

impl Lifecycle {
    /// Starts a pass with these rules, whether or not they are enabled.
    pub fn scan<'a>(&'a self, bucket: &'a BucketHandle, mut rules: Vec<Rule>) -> Scan<'a> {
        rules.retain(Rule::expires_versions);
        // The first rule that is due counts, so those that spare less come first.
        rules.sort_by_key(|rule| !rule.expires_delta_tables());
        Scan {
            lifecycle: self,
            bucket,
            rules,
            tables: Tables::new(self.engine.clone(), Arc::clone(&self.imported)),
        }
    }
}

impl Scan<'_> {
    /// Evaluates the next page as of `now`.
    pub async fn page(&mut self, cursor: Cursor, now: TimestampMs) -> Result<Page, Error> {
        let mut page = self.due_in_page(cursor, None, now).await?;
        self.spare(&mut page.findings, now).await?;
        Ok(page)
    }

    /// The same, without marking what must stay. The pass ends with the versions of `last_key`.
    pub(crate) async fn due_in_page(
        &self,
        mut cursor: Cursor,
        last_key: Option<&str>,
        now: TimestampMs,
    ) -> Result<Page, Error> {
        let mut page = Page::default();
        if self.rules.is_empty() {
            return Ok(page);
        }
        let listed = self.list(self.common_prefix(), &cursor.key, &cursor.version, PAGE).await?;
        for (at, version) in listed.versions.iter().enumerate() {
            if last_key.is_some_and(|last| version.key.as_str() > last) {
                return Ok(page);
            }
            page.n_scanned += 1;
            let action = match (version.is_latest, version.delete_marker) {
                (true, false) => Some(Action::Expire),
                (true, true) => match listed.versions.get(at + 1) {
                    Some(next) => next.key != version.key,
                    None => self.is_last_of_key(version).await?,
                }
                .then_some(Action::RemoveMarker),
                (false, _) => Some(Action::DeleteNoncurrent),
            };
            if version.is_latest {
                cursor.newest = version.commit_order;
            }
            let finding = match action {
                Some(action) => self.due(version, action, &cursor, now).await?,
                None => None,
            };
            cursor.successor_ms = version.modified.0;
            cursor.n_noncurrent = if version.is_latest {
                0
            } else {
                cursor.n_noncurrent.saturating_add(u32::from(!version.delete_marker))
            };
            if let Some(finding) = finding {
                let key = version.key.clone();
                let version = version.version_id.clone();
                let resume = (Cursor { key, version, ..cursor }, page.n_scanned);
                page.findings.push(Finding { resume, ..finding });
            }
        }
        page.next = listed.next.map(|(key, version)| Cursor { key, version, ..cursor });
        Ok(page)
    }

    /// Marks what must stay, by the current state of the shares and the catalog.
    pub(crate) async fn spare(
        &mut self,
        findings: &mut [Finding],
        now: TimestampMs,
    ) -> Result<(), Error> {
        if findings.is_empty() {
            return Ok(());
        }
        let view = self.lifecycle.metadata.control(Freshness::Linearizable).await?;
        self.tables.begin_batch();
        for finding in findings {
            let version = &finding.version;
            finding.spared_for = match finding.action {
                Action::Expire => {
                    match self.tables.needing(&view, self.bucket, version, now).await? {
                        None if !finding.expires_delta_tables => {
                            self.tables.delta_table(self.bucket, &version.key).await?
                        }
                        reason => reason,
                    }
                }
                // A dry run may look ahead to the end of a retention.
                _ => {
                    let ends_ahead = view.cluster_time().is_ok_and(|today| today < now)
                        && version.lock.is_some_and(|lock| !lock.is_active(now.0));
                    (self.lifecycle.engine.is_locked(version) && !ends_ahead)
                        .then(|| "Object Lock".to_owned())
                }
            };
        }
        Ok(())
    }

    /// The action by the first rule that makes it due.
    async fn due(
        &self,
        version: &ObjectInfo,
        action: Action,
        cursor: &Cursor,
        now: TimestampMs,
    ) -> Result<Option<Finding>, Error> {
        let day = self.lifecycle.day;
        let due_at = |rule: &Rule| match action {
            Action::RemoveMarker if rule.removes_markers => Some(TimestampMs(0)),
            Action::Expire | Action::RemoveMarker => Some(rule.expiry?.at(version.modified, day)),
            Action::DeleteNoncurrent if cursor.n_noncurrent < rule.kept_noncurrent => None,
            Action::DeleteNoncurrent => {
                Some(Expiry::Days(rule.noncurrent_days?).at(TimestampMs(cursor.successor_ms), day))
            }
        };
        let mut tags = version.delete_marker.then(Vec::new);
        for rule in &self.rules {
            let Some(at) = due_at(rule)
                .filter(|at| *at <= now && rule.filter.selects(&version.key, version.size))
            else {
                continue;
            };
            if tags.is_none() && !rule.filter.tags.is_empty() {
                tags = Some(self.tags(version).await?);
            }
            if !rule.filter.selects_tags(tags.as_deref().unwrap_or_default()) {
                continue;
            }
            let wanted = rule.filter.tags.iter().cloned();
            return Ok(Some(Finding {
                version: version.clone(),
                rule: rule.id.clone(),
                action,
                spared_for: None,
                facts: Expiration {
                    bucket_revision: 0,
                    due_ms: at.0,
                    tags: wanted.map(|(key, value)| Tag { key, value }).collect(),
                    newest_commit_order: cursor.newest,
                    newer_noncurrent: rule.kept_noncurrent,
                    only_version: action == Action::RemoveMarker,
                },
                expires_delta_tables: rule.expires_delta_tables(),
                resume: Default::default(),
            }));
        }
        Ok(None)
    }

    /// None if it is gone.
    async fn tags(&self, version: &ObjectInfo) -> Result<Vec<(String, String)>, Error> {
        use lakeport_object::Error::{IsDeleteMarker, NoSuchKey, NoSuchVersion};
        let Ok(key) = ObjectKey::new(&version.key) else {
            return Ok(Vec::new());
        };
        match self.lifecycle.engine.tags(self.bucket, &key, Some(&version.version_id)).await {
            Ok(found) => Ok(found.tags),
            Err(NoSuchKey { .. } | NoSuchVersion | IsDeleteMarker { .. }) => Ok(Vec::new()),
            Err(error) => Err(error.into()),
        }
    }

    /// Whether the newest version of a key is its only one.
    async fn is_last_of_key(&self, version: &ObjectInfo) -> Result<bool, Error> {
        let listed = self.list(version.key.clone(), "", "", 2).await?;
        Ok(match &listed.versions[..] {
            [_, next] => next.key != version.key,
            _ => listed.next.is_none(),
        })
    }

    async fn list(
        &self,
        prefix: String,
        key: &str,
        version: &str,
        max_keys: u32,
    ) -> Result<lakeport_object::VersionsPage, Error> {
        let request = ListVersions {
            bucket: self.bucket,
            prefix,
            delimiter: String::new(),
            key_marker: key.to_owned(),
            version_marker: version.to_owned(),
            max_keys,
        };
        Ok(self.lifecycle.engine.list_versions(&request).await?)
    }

    pub(crate) fn common_prefix(&self) -> String {
        let prefixes = self.rules.iter().map(|rule| rule.filter.prefix.clone());
        let common = |a: String, b: String| {
            a.chars().zip(b.chars()).take_while(|(a, b)| a == b).map(|(a, _)| a).collect()
        };
        prefixes.reduce(common).unwrap_or_default()
    }
}
