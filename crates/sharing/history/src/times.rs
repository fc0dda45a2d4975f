//! Finds versions by the times at which they were published, which are the only times that recipients know.

use crate::reads::Reads;
use crate::resolved::ResolvedTable;
use crate::versions::Versions;
use futures::future::BoxFuture;
use lakeport_metadata::control::ControlView;
use lakeport_proto::control::PublicationRow;
use lakeport_table_read::{At, Error};
use std::sync::Arc;

fn no_version(timestamp: i64, reason: &str) -> Error {
    Error::NoSuchTimestamp { timestamp, reason: reason.to_owned() }
}

/// Translates publication times into versions.
pub struct PublicationTimes {
    pub(crate) versions: Arc<Versions>,
    pub(crate) reads: Arc<Reads>,
}

impl PublicationTimes {
    /// `None` if every version was published by its commit.
    async fn publications(
        &self,
        table: &ResolvedTable,
        time: i64,
    ) -> Result<Option<Vec<PublicationRow>>, Error> {
        if !table.is_held_back() && table.timeline.next_version == 0 {
            return Ok(None);
        }
        let rows = self.reads.history_view().await?.publications(table, 0..=u64::MAX)?.0;
        if rows
            .first()
            .is_some_and(|row| row.first_version > 0 && time < row.earliest_ms.cast_signed())
        {
            return Err(no_version(
                time,
                "it is before the share's history window; name a version, or reload the table",
            ));
        }
        Ok(Some(rows))
    }

    /// The first version that was committed at or after a time. A recipient may have read the table then, so the versions
    /// that were cleaned up since must not be skipped.
    async fn committed_from(&self, table: &ResolvedTable, time: i64) -> Result<u64, Error> {
        let version = self.versions.version_from(table, time).await?;
        if version > 0
            && time > table.added.0.cast_signed()
            && self.versions.committed_by(table, time).await?.is_none()
        {
            let why = "the table's history no longer reaches back to that time: reload the table, or request changes from the next version".to_owned();
            return Err(Error::ChangesUnavailable { version: version - 1, why });
        }
        Ok(version)
    }

    /// The first version that was published at or after a time, in milliseconds since the epoch.
    pub fn published_from<'a>(
        &'a self,
        table: &'a ResolvedTable,
        time: i64,
    ) -> BoxFuture<'a, Result<u64, Error>> {
        Box::pin(async move {
            let Some(rows) = self.publications(table, time).await? else {
                return self.committed_from(table, time).await;
            };
            let latest = self.versions.latest_version(table).await?;
            for row in rows.iter().filter(|row| row.latest_ms.cast_signed() >= time) {
                let mut version = row.first_version;
                if version == 0 || row.earliest_ms.cast_signed() < time {
                    match self
                        .committed_from(table, time.saturating_sub_unsigned(row.delay_ms))
                        .await
                    {
                        Err(Error::NoSuchTimestamp { .. }) => continue,
                        found => version = version.max(found?),
                    }
                }
                if version <= row.last_version.min(latest) {
                    return Ok(version);
                }
            }
            Err(no_version(time, "it is after the latest version"))
        })
    }

    /// As [`Self::published_from`], but returns `None` if nothing has been published since that time.
    pub async fn published_since(
        &self,
        table: &ResolvedTable,
        time: i64,
    ) -> Result<Option<u64>, Error> {
        match self.published_from(table, time).await {
            // A time before the history window has the same error.
            Err(Error::NoSuchTimestamp { .. }) => {
                self.publications(table, time).await.map(|_| None)
            }
            found => found.map(Some),
        }
    }

    /// Whether a recipient that read the table at this time may hold versions from before a break.
    pub async fn is_before_break(
        &self,
        view: &ControlView,
        table: &ResolvedTable,
        time: i64,
    ) -> Result<bool, Error> {
        let offset = view.version_offset(table);
        let is_by = |ms: u64| ms > 0 && time <= ms.cast_signed();
        if is_by(offset.break_ms) || !is_by(offset.fork_ms) {
            return Ok(is_by(offset.break_ms));
        }
        // A fork has lost only later versions than one that was published between that time and the fork.
        let common_ms = view.share_history().unwrap_or_default().common_ms.cast_signed();
        let first_from = |time| async move {
            match self.published_from(table, time).await {
                Err(Error::NoSuchTimestamp { .. }) => Ok(u64::MAX),
                found => found,
            }
        };
        Ok(first_from(time).await? >= first_from(common_ms).await?)
    }

    /// Replaces a publication time by what opens the version that was the latest then.
    pub fn published_at<'a>(
        &'a self,
        table: &'a ResolvedTable,
        at: At,
    ) -> BoxFuture<'a, Result<At, Error>> {
        Box::pin(async move {
            let At::Timestamp(time) = at else {
                return Ok(at);
            };
            let Some(rows) = self.publications(table, time).await? else {
                return Ok(at);
            };
            for row in rows.iter().rev().filter(|row| row.earliest_ms.cast_signed() <= time) {
                if row.latest_ms.cast_signed() <= time {
                    return Ok(At::Version(row.last_version));
                }
                let committed_ms = time.saturating_sub_unsigned(row.delay_ms);
                let version = match self.versions.committed_by(table, committed_ms).await? {
                    Some(version) => version.min(self.versions.latest_version(table).await?),
                    None => continue,
                };
                if version >= row.first_version {
                    return Ok(At::Version(version.min(row.last_version)));
                }
            }
            Err(no_version(time, "it is before the earliest retained version"))
        })
    }
}
