//! Finds the published and the promised versions of a Delta table among its live and its retained objects.

use crate::published::delayed_files;
use futures::future::BoxFuture;
use lakeport_metadata::control::{ControlView, Promised, Publishing, SharedTable, TableSource};
use lakeport_object::ReadView;
use lakeport_proto::control::PublishedVersion;
use lakeport_sharing_policy::{Rules, delta_table_ref};
use lakeport_table_read::heads::{Delayed, Published, Selection};
use lakeport_table_read::{
    At, Error, Head, LogLife, ObjectFacts, PublishedFiles, TableReader, TableRef, TableSnapshot,
};
use lakeport_types::{ErrorClass, HasClass};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// Rebuilds of a folder behind which a version is still found: a month of hourly ones. Each costs a request one lookup.
const REBUILDS_MAX: usize = 1_000;

fn if_available<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if matches!(error.class(), ErrorClass::InvalidInput | ErrorClass::NotFound) => {
            Ok(None)
        }
        result => result.map(Some),
    }
}

pub(crate) fn during(table: &TableRef, life: LogLife) -> TableRef {
    table.with_views(life.view(), life.view())
}

/// Whether a snapshot is of the Delta table that a delayed share has recorded.
fn is_of_shared(table: &SharedTable, found: &TableSnapshot) -> bool {
    table.delta_id().filter(|_| table.follows_name()).is_none_or(|id| id == found.metadata.id)
}

fn head_of_delayed(
    view: &ControlView,
    table: &SharedTable,
    found: &Arc<TableSnapshot>,
    life: LogLife,
    commit: Option<&ObjectFacts>,
) -> Result<Head, Error> {
    let until = life.until(commit.map_or(life.to, |commit| commit.modified));
    Ok(Head::of_delta(found, life, delayed_files(view, table, commit, until)?))
}

/// Opens the logs that a Delta table's folder has had.
pub struct DeltaLogs {
    pub(crate) reader: Arc<TableReader>,
}

impl DeltaLogs {
    pub(crate) fn new(reader: &Arc<TableReader>) -> Self {
        Self { reader: Arc::clone(reader) }
    }

    /// The logs that a folder has had, the last one first.
    pub(crate) async fn logs_of(&self, live: &TableRef) -> Result<Vec<LogLife>, Error> {
        let mut logs: Vec<LogLife> = Vec::new();
        while logs.len() < REBUILDS_MAX && logs.last().is_none_or(|log| log.from.0 > 0) {
            logs.push(self.reader.log_before(live, logs.last().copied()).await?);
        }
        Ok(logs)
    }

    /// The published version of a pinned or delayed Delta table. `None` for other tables, and if it is not found: the live
    /// table then tells why.
    pub(crate) fn delta_head<'a>(
        &'a self,
        view: &'a ControlView,
        table: &'a SharedTable,
    ) -> BoxFuture<'a, Result<Option<Arc<Head>>, Error>> {
        Box::pin(async move {
            let TableSource::Delta { bucket, location, .. } = &table.source else {
                return Ok(None);
            };
            if !table.is_held_back() {
                return Ok(None);
            }
            let live = delta_table_ref(bucket, location, &table.options);
            let head = match (&table.publishing, &table.published) {
                (Publishing::Delayed(delay), _) => {
                    match self.known_delayed_head(&live, view, table, *delay).await? {
                        None => Box::pin(self.delayed_head(&live, view, table, *delay)).await?,
                        known => known,
                    }
                }
                (Publishing::Manual, Some(published)) => {
                    self.pinned_head(table.id, &live, published).await?
                }
                _ => None,
            };
            Ok(head.map(Arc::new))
        })
    }

    /// Returns the version at which the live log ends, if its writer has taken back `version`.
    async fn end_before(&self, live: &TableRef, version: u64) -> Result<Option<u64>, Error> {
        if self.reader.find_commit(live, version).await?.is_some() {
            return Ok(None);
        }
        let latest = if_available(self.reader.open(live, At::Latest).await)?;
        Ok(latest.map(|latest| latest.version).filter(|latest| *latest < version))
    }

    /// Whether `then` has a commit of this version, and the later view `now` has another.
    async fn is_replaced(
        &self,
        then: &TableRef,
        now: &TableRef,
        version: u64,
    ) -> Result<bool, Error> {
        let earlier = self.reader.find_commit(then, version).await?;
        Ok(earlier.is_some() && earlier != self.reader.find_commit(now, version).await?)
    }

    async fn pinned_head(
        &self,
        id: Uuid,
        live: &TableRef,
        published: &PublishedVersion,
    ) -> Result<Option<Head>, Error> {
        let files = |life| PublishedFiles::of_pin(&live.bucket, published, life);
        if let Some(known) = self.reader.known_head(id, live)
            && matches!(&known.published.selection, Selection::Pinned(pin) if pin == published)
            && let Some(found) = self.reader.reopen_head(&known).await?
        {
            let life = known.published.life;
            return Ok(Some(Head::of_delta(&found, life, files(life))));
        }
        let time = files(LogLife::default()).time.to;
        let version = published.version;
        let mut logs = self.logs_of(live).await?;
        let last_life = logs.first().copied().unwrap_or_default();
        // The table's id decides, because the clocks of nodes differ.
        logs.sort_by_key(|life| life.from > time);
        for life in logs {
            let whole = during(live, life);
            let mut then = during(live, life.until(time));
            let mut commit = self.reader.find_commit(&then, version).await?;
            if let Some(order) = published
                .files_order
                .filter(|order| commit.iter().any(|found| found.identity > *order))
            {
                // It was written again, by a clock that had been set back.
                then.log_view = ReadView::UpTo { order, removed_after: life.from };
                commit = self.reader.find_commit(&then, version).await?;
            }
            // A writer that has taken the version back replaces the commits before it first.
            let end = if life.is_last() { self.end_before(live, version).await? } else { None };
            let is_replaced =
                commit.is_some() && self.is_replaced(&then, &whole, end.unwrap_or(version)).await?;
            // Rules are verified against later versions too, so the whole log is preferred.
            for log in [whole, then].iter().skip(is_replaced.into()) {
                let found = if_available(self.reader.open(log, At::Version(version)).await)?;
                if let Some(found) = found.filter(|found| found.metadata.id == published.table_id) {
                    // No listing would show the first such replacement.
                    if end.is_none() || is_replaced {
                        let selection = Selection::Pinned(published.clone());
                        let result = Published { selection, life, last_life };
                        self.reader.remember_head(id, live, &found, result).await?;
                    }
                    return Ok(Some(Head::of_delta(&found, life, files(life))));
                }
            }
        }
        Ok(None)
    }

    /// Returns the version that [`Self::delayed_head`] would find, if the cache has it or can advance to it.
    async fn known_delayed_head(
        &self,
        live: &TableRef,
        view: &ControlView,
        table: &SharedTable,
        delay: Duration,
    ) -> Result<Option<Head>, Error> {
        let Some(mut known) = self.reader.known_head(table.id, live) else {
            return Ok(None);
        };
        let time = view.published_until(table, delay);
        let Some(until) = known.delayed().filter(|last| last.since <= time).map(|last| last.until)
        else {
            return Ok(None);
        };
        let mut found = None;
        if until.is_none_or(|until| time < until) {
            let Some(last) = self.reader.reopen_head(&known).await? else {
                return Ok(None);
            };
            let is_last_by_time = until.is_some() || last.log()?.head().is_some();
            found = is_last_by_time.then_some(last);
        }
        if found.is_none()
            && let Some(advanced) = self.reader.advance_head(table.id, &known, time).await?
        {
            found = self.reader.reopen_head(&advanced).await?;
            known = advanced;
        }
        let Some((found, delayed)) = found.zip(known.delayed()) else {
            return Ok(None);
        };
        let has_waited = time <= view.delayed_until(delay)
            || table.last_shown().is_none_or(|shown| found.version <= shown);
        let has_shown_later = table.timeline.visible_version > Some(found.version);
        if !has_waited || has_shown_later || !is_of_shared(table, &found) {
            return Ok(None);
        }
        head_of_delayed(view, table, &found, known.published.life, Some(&delayed.commit)).map(Some)
    }

    /// Returns for how long `found` stays the last version by a time. Returns `None` if that is unknown, and if its commit is only
    /// retained: its writer may then replace earlier ones without a delete.
    async fn delayed_selection(
        &self,
        live: &TableRef,
        found: &TableSnapshot,
        commit: &ObjectFacts,
        since: i64,
    ) -> Result<Option<Selection>, Error> {
        if self.reader.find_commit(live, found.version).await?.as_ref() != Some(commit) {
            return Ok(None);
        }
        let mut until = None;
        if found.log()?.head().is_none() {
            let next = self.reader.open(&found.table, At::Version(found.version + 1)).await;
            until = if_available(next)?.and_then(|next| next.timestamp);
            if until.is_none() {
                return Ok(None);
            }
        }
        Ok(Some(Selection::Delayed(Delayed { since, until, commit: commit.clone() })))
    }

    async fn delayed_head(
        &self,
        live: &TableRef,
        view: &ControlView,
        table: &SharedTable,
        delay: Duration,
    ) -> Result<Option<Head>, Error> {
        let time = view.published_until(table, delay);
        let due = view.delayed_until(delay);
        let is_shared = |found: &Arc<TableSnapshot>| is_of_shared(table, found);
        let visible = table.timeline.visible_version;
        for life in self.logs_of(live).await? {
            let mut found =
                if_available(self.reader.snapshot_by(&during(live, life), time).await)?.flatten();
            let by_time = found.as_ref().map(|found| found.version);
            if let Some(shown) = table.last_shown().filter(|_| time > due)
                && let Some(early) = found.take_if(|found| found.version > shown)
            {
                let waited =
                    if_available(self.reader.committed_by(&early.table, due).await)?.flatten();
                found = Some(
                    self.reader
                        .open(&early.table, At::Version(waited.unwrap_or(0).max(shown)))
                        .await?,
                );
            }
            // Commits that their writer has taken back are never published.
            if life.is_last()
                && let Some(version) =
                    found.as_ref().map(|found| found.version).filter(|v| Some(*v) > visible)
                && let Some(latest) = if_available(self.reader.open(live, At::Latest).await)?
                && latest.version < version
            {
                found = match visible.filter(|visible| *visible >= latest.version) {
                    Some(visible) => {
                        Some(self.reader.open(&during(live, life), At::Version(visible)).await?)
                    }
                    None => self.reader.snapshot_by(live, time).await?,
                };
            }
            // A commit can give the table another id, and that successor waits until its share has taken it over.
            if let Some(other) = found.take_if(|found| !is_shared(found))
                && let Some(visible) = visible.filter(|visible| *visible < other.version)
            {
                found = if_available(self.reader.open(&other.table, At::Version(visible)).await)?;
            }
            if let Some(mut found) = found.filter(is_shared) {
                let commit = self.reader.find_commit(&found.table, found.version).await?;
                // A version that was taken back must not be read with the commits that replace those before it.
                if let Some(commit) = commit.as_ref().filter(|_| life.is_last())
                    && let Some(end) = self.end_before(live, found.version).await?
                    && let then = during(live, life.until(commit.modified))
                    && self.is_replaced(&then, live, end).await?
                {
                    found = self.reader.open(&then, At::Version(found.version)).await?;
                }
                if let Some(commit) = &commit
                    && life.is_last()
                    && by_time == Some(found.version)
                    && let Some(selection) =
                        self.delayed_selection(live, &found, commit, time).await?
                {
                    let result = Published { selection, life, last_life: life };
                    self.reader.remember_head(table.id, live, &found, result).await?;
                }
                return head_of_delayed(view, table, &found, life, commit.as_ref()).map(Some);
            }
        }
        match self.reader.snapshot_by(live, time).await? {
            Some(found) if !is_shared(&found) => Err(Error::NotPublished {
                why: "it was replaced, and its successor is not old enough",
            }),
            _ => Ok(None),
        }
    }

    /// The table that recipients read, with its retained files if it has promises.
    pub(crate) async fn delta_log(&self, live: TableRef, rules: &Rules) -> Result<TableRef, Error> {
        if let Some(head) = &rules.head {
            return Ok(head.locate(live));
        }
        if rules.promised.is_empty() {
            return Ok(live);
        }
        let mut whole = during(&live, self.reader.log_before(&live, None).await?);
        let last = if_available(self.reader.open(&whole, At::Latest).await)?;
        let latest = self.reader.open(&live, At::Latest).await?;
        // Commits that their writer has taken back must not return.
        if last.is_none_or(|last| last.version > latest.version) {
            whole.log_view = ReadView::Live;
        }
        Ok(whole)
    }

    /// The version from which all are promised.
    pub async fn first_promised(
        &self,
        log: &TableRef,
        promised: &Promised,
    ) -> Result<Option<u64>, Error> {
        let by_time = match promised.from_time {
            Some(time) => Some(
                if_available(self.reader.committed_by(log, time).await)?.flatten().unwrap_or(0),
            ),
            None => None,
        };
        // A stream reads the metadata of the version before its first changes.
        let by_number = promised.from_version.map(|first| first.saturating_sub(1));
        Ok(by_time.into_iter().chain(by_number).min())
    }

    /// The table from which a version and later ones are read. It has retained files only if that version is promised.
    pub async fn delta_source(
        &self,
        live: TableRef,
        rules: &Rules,
        version: u64,
    ) -> Result<TableRef, Error> {
        let log = self.delta_log(live.clone(), rules).await?;
        let head = rules.head.as_deref();
        if head.is_some_and(|head| head.version <= version)
            || rules.promised.versions.contains(&version)
        {
            return Ok(log);
        }
        let first = self.first_promised(&log, &rules.promised).await?;
        if first.is_some_and(|first| first <= version) {
            // Logs are cleaned up oldest first, so one commit tells whether that happened before the reader's grant.
            let granted = lakeport_types::TimestampMs(rules.promised.deleted_after_ms);
            let since = log.with_views(log.log_view.without_removed_by(granted), log.files_view);
            let is_hidden = granted.0 > 0
                && self.reader.find_commit(&since, version).await?.is_none()
                && self.reader.find_commit(&log, version).await?.is_some();
            return Ok(if is_hidden {
                live.with_views(ReadView::Live, log.files_view)
            } else {
                log
            });
        }
        if let Some(head) = head
            && self.reader.find_commit(&log, head.version).await?
                != self.reader.find_commit(&live, head.version).await?
        {
            return Err(Error::CleanedUp { version, earliest: first.unwrap_or(head.version) });
        }
        Ok(live)
    }

    pub(crate) async fn open_delta(
        &self,
        live: TableRef,
        rules: &Rules,
        at: At,
    ) -> Result<Arc<TableSnapshot>, Error> {
        let version = match (at, &rules.head) {
            (At::Latest, None) => return self.reader.open(&live, at).await,
            (_, None) if rules.promised.is_empty() => return self.reader.open(&live, at).await,
            (At::Latest, Some(head)) => head.version,
            (At::Version(version), _) => version,
            (At::Timestamp(_), _) => {
                self.reader.open(&self.delta_log(live.clone(), rules).await?, at).await?.version
            }
        };
        let known = match &rules.head {
            Some(head) => head.snapshot_of(&head.locate(live.clone())),
            None => Some(self.reader.open(&live, At::Latest).await?),
        };
        match known.filter(|known| known.version == version) {
            Some(known) => Ok(known),
            None => {
                self.reader
                    .open(&self.delta_source(live, rules, version).await?, At::Version(version))
                    .await
            }
        }
    }

    /// The first version at or after a time that is live or promised.
    pub(crate) async fn delta_version_from(
        &self,
        live: TableRef,
        rules: &Rules,
        time: i64,
    ) -> Result<u64, Error> {
        let log = self.delta_log(live.clone(), rules).await?;
        let found = self.reader.version_from(&log, time).await?;
        let Some(first) =
            self.first_promised(&log, &rules.promised).await?.filter(|first| found < *first)
        else {
            return Ok(found);
        };
        if rules.head.as_ref().is_some_and(|head| !head.life.is_last()) {
            return Ok(first);
        }
        Ok(if_available(self.reader.version_from(&live, time).await)?
            .map_or(first, |found| found.min(first)))
    }
}
