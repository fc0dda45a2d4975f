//! What the recipients of shared tables were told, and which versions must therefore stay readable.

use super::ControlView;
use crate::control::keys as key;
use crate::control::promises::is_of_snapshot;
use crate::control::rows::{decode, lookup, scan};
use crate::control::{Publications, Publishing, ReadError, SharedTable};
use bytes::Bytes;
use lakeport_proto::control::{
    ErasedChanges, Promise, PromiseKind, PublicationRow, ReaderRow, ShareHistory,
};
use lakeport_settings_core::SHARING_HISTORY_WINDOW;
use std::ops::RangeInclusive;
use std::time::Duration;
use uuid::Uuid;

const DAY_MS: u64 = 86_400_000;
/// How long the changes of a held-back version stay readable after its publication: Delta's default retention.
pub(crate) const PUBLISHED_CHANGES_MS: u64 = 7 * DAY_MS;
/// How long reads of a superseded version can go on where history is not shared.
const SUPERSEDED_MS: u64 = DAY_MS;
/// A promise is recorded again this many times within the window, and so lasts that much longer.
pub const PROMISE_RENEWALS: u64 = 16;
/// Finding the files of each snapshot takes a scan. With more than so many, all files of the versions are kept instead.
const SNAPSHOTS_MAX: usize = 16;
const PAGE: usize = 256;

/// The versions of a shared table that stay readable whatever its writers delete. The changes of a version also need the one
/// before it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Promised {
    /// This version and all later ones.
    pub from_version: Option<u64>,
    /// The last version that was committed by this time, in milliseconds since the epoch, and all later ones.
    pub from_time: Option<i64>,
    /// Single versions.
    pub versions: Vec<u64>,
    /// If set, only these versions keep all their files. The others keep those of their changes.
    pub snapshots: Option<Vec<u64>>,
    /// The reader gets no file that was deleted by this time, in milliseconds since the epoch.
    pub deleted_after_ms: u64,
}

impl Promised {
    pub fn is_empty(&self) -> bool {
        self.from_version.is_none() && self.from_time.is_none() && self.versions.is_empty()
    }
}

fn has_ranges(table: &SharedTable) -> bool {
    table.history && !table.published.as_ref().is_some_and(|pin| pin.is_reference)
}

impl ControlView {
    /// `None` until the store, or the primary of a standby, has a share.
    pub fn share_history(&self) -> Option<ShareHistory> {
        self.counters().share_history
    }

    /// Revision of the last recorded promise.
    pub fn history_revision(&self) -> u64 {
        self.share_history().unwrap_or_default().revision
    }

    pub fn history_window_ms(&self) -> u64 {
        SHARING_HISTORY_WINDOW.get(self).as_secs() * 1_000
    }

    /// The time of the last commit that a table with this delay publishes. It never decreases.
    pub fn published_until(&self, table: &SharedTable, delay: Duration) -> i64 {
        self.delayed_until(delay).max(table.timeline.visible_until_ms.cast_signed())
    }

    fn has_reader(&self, share: Uuid, reader: &[u8]) -> Result<bool, ReadError> {
        let Ok(id) = Uuid::from_slice(reader) else {
            return Ok(!self.recipients_of_share(share, None, 1)?.is_empty());
        };
        if !id.is_nil() {
            return self.is_granted(id, share);
        }
        let mut after = None;
        while let Some(id) = self.recipients_of_share(share, after, 1)?.pop() {
            if self.recipient(id)?.is_some_and(|found| found.name.is_none()) {
                return Ok(true);
            }
            after = Some(id);
        }
        Ok(false)
    }

    /// The first `max` promises, by version, that have neither run out nor lost their reader.
    fn reads<'a>(&self, table: &'a SharedTable, max: usize) -> Result<Vec<&'a Promise>, ReadError> {
        let now_ms = self.clock().running_time().0;
        let window_ms = self.history_window_ms();
        let is_due = |read: &&Promise| {
            has_ranges(table) && read.renewed_ms + window_ms + window_ms / PROMISE_RENEWALS > now_ms
        };
        let mut due = Vec::from_iter(table.timeline.promises.iter().filter(is_due));
        let mut found = Vec::new();
        due.sort_by_key(|read| read.first_version);
        if !due.is_empty()
            && let Some(shared) = self.table_by_id(table.id)?
        {
            for read in due {
                if found.len() < max && self.has_reader(shared.share, &read.reader)? {
                    found.push(read);
                }
            }
        }
        Ok(found)
    }

    /// The versions that are held, or promised to a reader. The result shrinks as time passes, without a new revision.
    pub fn promised(&self, table: &SharedTable) -> Result<Promised, ReadError> {
        let mut promised = self.held(table, true);
        let read =
            self.reads(table, 1)?.pop().map(|read| read.first_version.max(table.start_version));
        promised.from_version = promised.from_version.into_iter().chain(read).min();
        Ok(promised)
    }

    /// What streams and readers of changes need. It lasts at most the history window after its deletion.
    pub fn promised_to_streams(&self, table: &SharedTable) -> Result<Vec<Promised>, ReadError> {
        let reads = self.reads(table, usize::MAX)?;
        let firsts = |is_wanted: fn(PromiseKind) -> bool| {
            reads
                .iter()
                .filter(move |read| is_wanted(read.kind()))
                .map(|read| read.first_version.max(table.start_version))
        };
        let mut snapshots: Vec<u64> = firsts(is_of_snapshot).collect();
        snapshots.dedup();
        let further = snapshots.drain(snapshots.len().min(SNAPSHOTS_MAX)..);
        let from_version = firsts(|kind| kind == PromiseKind::AllFiles).chain(further).min();
        let first = firsts(|_| true).next().filter(|first| Some(*first) != from_version);
        let changes =
            Promised { from_version: first, snapshots: Some(snapshots), ..Promised::default() };
        let all = [Promised { from_version, ..Promised::default() }, changes];
        Ok(all.into_iter().filter(|part| !part.is_empty()).collect())
    }

    /// The published and pending versions of a pinned or delayed table, and optionally the recently superseded ones.
    pub fn held(&self, table: &SharedTable, with_superseded: bool) -> Promised {
        let now_ms = self.clock().running_time().0;
        let window_ms = self.history_window_ms();
        let grace_ms = match (with_superseded, table.history) {
            (false, _) => 0,
            (true, true) => window_ms.min(PUBLISHED_CHANGES_MS),
            (true, false) => window_ms.min(SUPERSEDED_MS),
        };
        let mut promised = Promised::default();
        if let Publishing::Delayed(delay) = table.publishing {
            promised.from_time = Some(self.delayed_until(delay) - grace_ms.cast_signed());
        }
        if let Some(published) = &table.published {
            promised.versions.push(published.version);
            if published.published_ms + grace_ms > now_ms
                && published.previous_version < published.version
            {
                promised.versions.push(published.previous_version);
            }
        }
        if has_ranges(table) {
            // A range includes the version before it.
            let mut firsts = Vec::from_iter(
                promised.versions.iter().map(|version| version + u64::from(!with_superseded)),
            );
            let releases = table.timeline.releases.iter();
            let recent = releases.filter(|release| release.renewed_ms + grace_ms > now_ms);
            firsts.extend(recent.map(|release| release.first_version));
            promised.from_version =
                firsts.into_iter().min().map(|first| first.max(table.start_version));
        }
        promised
    }

    /// When these versions of a table became visible.
    pub fn publications(
        &self,
        table: &SharedTable,
        versions: RangeInclusive<u64>,
    ) -> Result<Publications, ReadError> {
        let prefix = key::publications(table.id.as_bytes(), table.timeline.epoch);
        let end = table.timeline.next_version.min(versions.end().saturating_add(1));
        let mut rows = Vec::<PublicationRow>::new();
        let mut next = *versions.start();
        while next < end {
            let after = next.checked_sub(1).map(u64::to_be_bytes);
            let after = after.as_ref().map(<[u8; 8]>::as_slice);
            let page =
                self.list::<PublicationRow, PublicationRow>("publication", &prefix, after, PAGE)?;
            next = page.last().map_or(end, |row| row.last_version + 1);
            rows.extend(page.into_iter().filter(|row| row.first_version < end));
        }
        Ok(Publications::new(table, rows, self.share_history().is_some()))
    }

    /// What the streams of a recipient were told about the table with this name. The tokens of a share count as one
    /// recipient, with the nil id.
    pub fn reader(
        &self,
        share: Uuid,
        table: &SharedTable,
        recipient: Uuid,
    ) -> Result<ReaderRow, ReadError> {
        let row_key = key::reader(recipient, share, &table.schema, &table.name);
        Ok(lookup(self.rows(), "reader", &row_key)?.unwrap_or_default())
    }

    /// Returns what the erased files of a table held for one filter.
    pub fn erased_changes(&self, id: &[u8]) -> Result<Option<ErasedChanges>, ReadError> {
        lookup(self.rows(), "erased changes", &key::erased_changes(id))
    }

    /// Returns the ids of the records of erased changes that begin with `prefix`.
    pub fn erased_changes_ids(&self, prefix: &[u8]) -> Result<Vec<Bytes>, ReadError> {
        let rows = scan(self.rows(), &key::erased_changes(prefix), None, usize::MAX)?;
        Ok(rows.into_iter().map(|(row_key, _)| row_key.slice(1..)).collect())
    }

    /// The keys of up to `max` publications, readers and records of erased changes that are older than `before_ms` and no longer needed.
    pub fn expired_history(&self, before_ms: u64, max: usize) -> Result<Vec<Bytes>, ReadError> {
        let mut expired = Vec::new();
        for tag in [key::PUBLICATION, key::READER, key::ERASED_CHANGES] {
            let mut after = Bytes::new();
            while expired.len() < max {
                let page = scan(self.rows(), &[tag], Some(&after), PAGE.min(max - expired.len()))?;
                let Some((last, _)) = page.last() else {
                    break;
                };
                after = last.slice(1..);
                for (row_key, value) in page {
                    let is_expired = match tag {
                        key::READER => self.is_reader_expired(&row_key, value, before_ms)?,
                        key::ERASED_CHANGES => {
                            let row: ErasedChanges = decode("erased changes", &row_key, value)?;
                            row.updated_ms < before_ms
                        }
                        _ => self.is_publication_expired(&row_key, value, before_ms)?,
                    };
                    expired.extend(is_expired.then_some(row_key));
                }
            }
        }
        Ok(expired)
    }

    /// A reader lasts as long as its table and its recipient, because a stream can return at any time.
    fn is_reader_expired(
        &self,
        row_key: &[u8],
        value: Bytes,
        before_ms: u64,
    ) -> Result<bool, ReadError> {
        if decode::<ReaderRow>("reader", row_key, value)?.updated_ms >= before_ms {
            return Ok(false);
        }
        let (recipient, table_key) = key::split_uuid(row_key);
        Ok(self.raw_row(table_key)?.is_none()
            || !recipient.is_nil() && self.recipient(recipient)?.is_none())
    }

    /// The last publication before the window stays, since it says what was visible when the window begins.
    fn is_publication_expired(
        &self,
        row_key: &[u8],
        value: Bytes,
        before_ms: u64,
    ) -> Result<bool, ReadError> {
        let row: PublicationRow = decode("publication", row_key, value)?;
        if row.latest_ms >= before_ms {
            return Ok(false);
        }
        let (id, _) = key::split_uuid(row_key);
        let Some(found) = self.table_by_id(id)? else {
            return Ok(true);
        };
        let table = self.table(found.share, &found.schema, &found.name)?;
        let prefix =
            key::publications(id.as_bytes(), table.map_or(0, |table| table.timeline.epoch));
        let Some(rest) = row_key.strip_prefix(&prefix[..]) else {
            return Ok(true);
        };
        let next =
            self.list::<PublicationRow, PublicationRow>("publication", &prefix, Some(rest), 1)?;
        Ok(next.first().is_some_and(|next| next.latest_ms < before_ms))
    }
}
