//! Stored events have the names and metadata of objects, so erasures concern them too.
//!
//! Those that were set aside are deleted. Those that wait are still delivered, because a receiver needs the deletion to erase its
//! own data, and the erasure names their webhook until then.

use super::event::{HELD, SKIPPED, decode};
use super::{PAGE_ROWS, read_all};
use crate::error::Result;
use crate::node::Replication;
use crate::wire::{Event, Failure};
use lakeport_admin_api::{Erasure, Holder, Remainder};
use lakeport_change_log::{Heads, Queues};
use lakeport_metadata::control::ControlView;
use lakeport_proto::control::ErasureRow;

fn covers(row: &ErasureRow, event: &Event) -> bool {
    event.stamp_ms <= row.at_ms
        && event
            .change
            .as_ref()
            .is_some_and(|change| change.bucket == row.bucket && row.covers(&change.key))
}

/// Deletes the events that were set aside and that one of these erasures covers.
pub(super) async fn erase_skipped(queues: &Queues, erasures: &[ErasureRow]) -> Result<()> {
    let mut erased = Vec::new();
    for row in read_all(queues, SKIPPED).await? {
        let event = decode::<Failure>(&row)?.event;
        if erasures.iter().any(|erasure| covers(erasure, &event)) {
            erased.push(queues.row(SKIPPED, row.key.to_vec(), Vec::new()));
        }
    }
    Ok(queues.edit(&erased).await?)
}

impl Replication {
    /// Adds the webhooks that may still have events of each erasure. `reports` are those of `rows`.
    pub(crate) async fn add_waiting_events(
        &self,
        view: &ControlView,
        rows: &[ErasureRow],
        reports: &mut [Erasure],
    ) -> Result<()> {
        let webhooks = self.stored_webhooks(view)?;
        if webhooks.is_empty() || rows.is_empty() {
            return Ok(());
        }
        let heads = self.logs.heads(view).await.ok();
        for webhook in webhooks {
            let waiting = match &heads {
                Some(heads) => self.waiting_events(heads, &webhook.id).await.ok(),
                None => None,
            };
            let (unread_ms, held) = waiting.unwrap_or_default();
            for (row, report) in rows.iter().zip(&mut *reports) {
                if unread_ms <= row.at_ms || held.iter().any(|event| covers(row, event)) {
                    let reason = format!(
                        "names and metadata in the events that wait for webhook {}, until they are delivered or skipped",
                        webhook.name()
                    );
                    report.remains.push(Remainder { holder: Holder::Metadata, reason });
                }
            }
        }
        Ok(())
    }

    /// A page of a webhook's held events, after the earliest time that any other waiting event may have.
    async fn waiting_events(&self, heads: &Heads, id: &str) -> Result<(u64, Vec<Event>)> {
        let held = Queues::of(&self.logs, heads, id).read(HELD, Vec::new(), PAGE_ROWS).await?;
        let mut unread_ms = if heads.n_queued(id, HELD) > held.len() as u64 { 0 } else { u64::MAX };
        for (group, position) in heads.positions_of(id) {
            if let Some(next) = self.logs.read(group, position, 1).await?.changes.first() {
                unread_ms = unread_ms.min(next.stamp_ms);
            }
        }
        Ok((unread_ms, held.iter().map(decode).collect::<Result<_>>()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_proto::index::Change;

    #[test]
    fn an_erasure_covers_only_earlier_events_of_its_keys() {
        let row = ErasureRow {
            bucket: "b".into(),
            prefix: "a/".into(),
            at_ms: 5,
            ..ErasureRow::default()
        };
        for (bucket, key, stamp_ms, expected) in [
            ("b", "a/1", 5, true),
            ("b", "a/1", 6, false),
            ("b", "ab", 5, false),
            ("c", "a/1", 5, false),
        ] {
            let change = Change { bucket: bucket.into(), key: key.into(), ..Change::default() };
            let event = Event { stamp_ms, change: Some(Box::new(change)), ..Event::default() };
            assert_eq!(covers(&row, &event), expected, "{bucket}/{key} at {stamp_ms}");
        }
    }
}
