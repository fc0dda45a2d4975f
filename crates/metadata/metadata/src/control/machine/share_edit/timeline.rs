//! Records when the versions of a shared table became visible.

use super::ShareEdit;
use crate::control::fold_name;
use crate::control::keys as key;
use crate::control::machine::breaks::{self, log_id};
use crate::control::machine::change::Stop;
use crate::control::model::unrecorded;
use crate::control::promises::promise;
use crate::control::view::PUBLISHED_CHANGES_MS;
use lakeport_proto::control::publishing::Mode;
use lakeport_proto::control::{
    PublicationRow, PublishedVersion, TableRow, Timeline, ViewColumn, table_row,
};
use std::collections::BTreeMap;

/// A view that drops more columns than this counts as redefined. Every request for the table decodes them.
const DROPPED_COLUMNS_MAX: usize = 64;

/// Whether a version number means the same in both.
fn is_same_table(old: &TableRow, new: &TableRow) -> bool {
    match (&old.source, &new.source) {
        (Some(table_row::Source::Uniform(a)), Some(table_row::Source::Uniform(b))) => {
            a.table_uuid == b.table_uuid
        }
        (Some(table_row::Source::Delta(a)), Some(table_row::Source::Delta(b))) => {
            (&a.bucket, &a.location) == (&b.bucket, &b.location)
                && log_id(old).zip(log_id(new)).is_none_or(|(a, b)| a == b)
        }
        _ => false,
    }
}

fn view_columns(row: &TableRow) -> Option<&[ViewColumn]> {
    Some(&row.options.as_ref()?.view.as_ref()?.columns)
}

/// Whether a name that recipients know may mean another column in a new definition. `None` stands for a plain table.
fn is_redefined(
    dropped: &mut Vec<ViewColumn>,
    old: Option<&[ViewColumn]>,
    new: Option<&[ViewColumn]>,
) -> bool {
    let Some((old, new)) = old.zip(new) else {
        return old
            .or(new)
            .into_iter()
            .flatten()
            .chain(&*dropped)
            .any(|column| column.name != column.source);
    };
    let sources: BTreeMap<_, _> =
        new.iter().map(|column| (fold_name(&column.name), &column.source)).collect();
    dropped.extend_from_slice(old);
    dropped.retain(|known| sources.get(&fold_name(&known.name)) != Some(&&known.source));
    dropped.len() > DROPPED_COLUMNS_MAX
        || dropped.iter().any(|known| sources.contains_key(&fold_name(&known.name)))
}

impl ShareEdit<'_, '_> {
    fn new_timeline(&self) -> Option<Timeline> {
        let history = self.change.counters.share_history;
        history.map(|_| Timeline { epoch: self.revision, ..Timeline::default() })
    }

    /// The timeline of a table that is added or altered: its old one, unless its versions are those of another table.
    pub(super) fn timeline_after(
        &self,
        old: Option<&TableRow>,
        new: &TableRow,
    ) -> Option<Timeline> {
        let old = old.filter(|old| is_same_table(old, new));
        let mut timeline = old.map_or_else(|| self.new_timeline(), |old| old.timeline.clone());
        if let Some(timeline) = &mut timeline
            && self
                .change
                .counters
                .share_history
                .is_some_and(|history| history.unknown_streams_revision > 0)
            && is_redefined(
                &mut timeline.dropped_columns,
                old.and_then(view_columns),
                view_columns(new),
            )
        {
            timeline.redefined_revision = self.revision;
            timeline.redefined_ms = old.map_or(0, |_| self.change.now_ms());
            timeline.dropped_columns.clear();
        }
        timeline
    }

    /// Keeps the version offset of a table that is altered or added again, unless its numbers get another meaning.
    pub(super) fn number_after(&mut self, old: &TableRow, new: &mut TableRow) {
        let is_redefined = new
            .timeline
            .as_ref()
            .is_some_and(|timeline| timeline.redefined_revision == self.revision);
        let is_reattached = old.buckets.iter().any(|was| {
            new.buckets.iter().any(|now| now.name == was.name && now.bucket_id != was.bucket_id)
        });
        let is_break = is_redefined || is_reattached || !is_same_table(old, new);
        breaks::follow(self.change, old, new, is_break);
    }

    /// Records what the table's publishing mode has shown, before it gets another. `visible` is its latest version so far.
    pub(super) fn end_mode(
        &mut self,
        row: &mut TableRow,
        mut visible: Option<u64>,
    ) -> Result<(), Stop> {
        let is_new = row.timeline.as_ref().is_some_and(|timeline| timeline.epoch == self.revision);
        let was_read = row.timeline.as_ref().is_some_and(|timeline| !timeline.promises.is_empty());
        let may_be_known = !is_new && (was_read || self.share.n_grants > 0);
        if self.change.counters.share_history.is_none() || !may_be_known {
            return Ok(());
        }
        let now_ms = self.change.now_ms();
        self.record_earlier(row);
        let delay_ms = match row.publishing.as_ref().and_then(|p| p.mode.as_ref()) {
            None => Some(0),
            Some(Mode::DelaySecs(secs)) => Some(secs * 1_000),
            Some(Mode::Manual(_) | Mode::Reference(_)) => None,
        };
        if let (Some(0), Some(table_row::Source::Uniform(source))) = (delay_ms, &row.source) {
            visible = self.version_of(source, None)?.map(|latest| latest.version);
        }
        let earliest_ms = row.timeline.get_or_insert_default().since_ms;
        if let Some((delay_ms, last_version)) = delay_ms.zip(visible) {
            let shown = PublicationRow {
                first_version: 0,
                last_version,
                earliest_ms,
                latest_ms: now_ms,
                delay_ms,
            };
            self.append(row, shown);
        }
        // A frozen version was not the latest one when it was pinned.
        let latest = row.published.as_ref().filter(|published| !published.frozen);
        let pinned_ms = latest.map_or(0, |published| published.published_ms);
        let until_ms = delay_ms.map_or(pinned_ms, |delay_ms| now_ms.saturating_sub(delay_ms));
        let timeline = row.timeline.get_or_insert_default();
        timeline.visible_until_ms = timeline.visible_until_ms.max(until_ms);
        if let Some(last) = timeline.next_version.checked_sub(1) {
            timeline.since_ms = now_ms;
            if delay_ms != Some(0) {
                promise(&mut timeline.releases, last, now_ms, PUBLISHED_CHANGES_MS);
            }
        }
        Ok(())
    }

    /// Records a manual publication, before it replaces the table's last one.
    pub(super) fn record_publication(&mut self, row: &mut TableRow, new: &PublishedVersion) {
        if self.change.counters.share_history.is_none() {
            return;
        }
        if row.published.as_ref().is_some_and(|old| old.table_id != new.table_id) {
            let before = breaks::offset_of(self.change, row);
            row.timeline = self.new_timeline();
            breaks::jump(self.change, before.get(), row);
        }
        self.record_earlier(row);
        let now_ms = self.change.now_ms();
        let timeline = row.timeline.get_or_insert_default();
        let mut shown =
            PublicationRow { last_version: new.version, latest_ms: now_ms, ..Default::default() };
        // Nobody can have read a table before its first publication, so those versions keep their commit times.
        if let Some(last) = timeline.next_version.checked_sub(1).filter(|last| *last < new.version)
        {
            shown.earliest_ms = now_ms;
            promise(&mut timeline.releases, last, now_ms, PUBLISHED_CHANGES_MS);
        }
        self.append(row, shown);
    }

    /// Records the publication that a table had before the store kept timelines.
    fn record_earlier(&mut self, row: &mut TableRow) {
        if row.timeline.as_ref().is_none_or(|timeline| timeline.epoch == 0) {
            for shown in row.published.as_ref().map(unrecorded).unwrap_or_default() {
                self.append(row, shown);
            }
        }
    }

    /// Gives these times to the versions up to `shown.last_version` that have none yet.
    fn append(&mut self, row: &mut TableRow, mut shown: PublicationRow) {
        let timeline = row.timeline.get_or_insert_default();
        if shown.last_version >= timeline.next_version {
            shown.first_version = timeline.next_version;
            timeline.next_version = shown.last_version + 1;
            let mut row_key = key::publications(&row.table_id, timeline.epoch);
            row_key.extend(shown.last_version.to_be_bytes());
            self.change.put(&row_key, &shown);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether each definition redefines those before it. A column is written as its source and then its name.
    fn redefinitions(definitions: &[&str]) -> Vec<bool> {
        let column =
            |text: &str| ViewColumn { source: text[..1].to_owned(), name: text[1..].to_owned() };
        let all: Vec<Vec<_>> =
            definitions.iter().map(|one| one.split(' ').map(column).collect()).collect();
        let mut dropped = Vec::new();
        all.windows(2)
            .map(|pair| is_redefined(&mut dropped, Some(&pair[0]), Some(&pair[1])))
            .collect()
    }

    #[test]
    fn only_a_name_that_gets_another_source_redefines_a_view() {
        assert_eq!(redefinitions(&["aa bb", "bb aa cx", "aa", "aa bb cx"]), [false; 3]);
        assert_eq!(redefinitions(&["aa bb", "ab ba"]), [true]);
        assert_eq!(redefinitions(&["aa bb", "aa", "aa cB"]), [false, true]);
    }
}
