//! When the versions of a shared table became visible to recipients.

use super::{Publishing, SharedTable};
use lakeport_proto::control::{PublicationRow, PublishedVersion};

/// Consecutive ranges of versions, oldest first. The last has no end unless the table is published manually.
#[derive(Clone, Debug, Default)]
pub struct Publications(pub Vec<PublicationRow>);

/// All that is known of the publications up to one that was made before they were recorded.
pub(crate) fn unrecorded(published: &PublishedVersion) -> Vec<PublicationRow> {
    if published.is_reference {
        return Vec::new();
    }
    let PublishedVersion { version, previous_version, published_ms, .. } = *published;
    let earlier = PublicationRow {
        last_version: previous_version.min(version),
        latest_ms: published_ms,
        ..PublicationRow::default()
    };
    let last = PublicationRow {
        first_version: previous_version + 1,
        last_version: version,
        earliest_ms: published_ms,
        ..earlier
    };
    [earlier].into_iter().chain((previous_version < version).then_some(last)).collect()
}

impl Publications {
    /// Without a history, which a standby gets from its primary, versions count as published at their commit times.
    pub(crate) fn new(
        table: &SharedTable,
        mut rows: Vec<PublicationRow>,
        has_history: bool,
    ) -> Self {
        let ongoing = |delay_ms| PublicationRow {
            first_version: table.timeline.next_version,
            last_version: u64::MAX,
            earliest_ms: table.timeline.since_ms,
            latest_ms: i64::MAX.unsigned_abs(),
            delay_ms,
        };
        match &table.publishing {
            // Its versions have other numbers.
            Publishing::Reference(_) => rows.clear(),
            Publishing::Manual if table.serves_reference() => rows.clear(),
            Publishing::Immediate => rows.push(ongoing(0)),
            _ if !has_history => rows.push(ongoing(0)),
            Publishing::Delayed(delay) => rows.push(ongoing(delay.as_secs() * 1_000)),
            Publishing::Manual if table.timeline.next_version == 0 => {
                rows.extend(table.published.iter().flat_map(unrecorded));
            }
            Publishing::Manual => {}
        }
        Self(rows)
    }

    /// The publication time of a version, given its commit time. The two are equal for versions from before the table was
    /// shared, and for those whose publication has left the history window.
    pub fn time_of(&self, version: u64, committed_ms: i64) -> i64 {
        let at = self.0.partition_point(|row| row.last_version < version);
        let row = self.0.get(at).filter(|row| row.first_version <= version);
        row.map_or(committed_ms, |row| {
            let due_ms = committed_ms.saturating_add_unsigned(row.delay_ms);
            due_ms.max(row.earliest_ms.cast_signed()).min(row.latest_ms.cast_signed())
        })
    }
}
