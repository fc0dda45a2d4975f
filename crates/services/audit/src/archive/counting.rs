//! Keeps the usage ledgers up to date with the archive, and records from expiring before they are counted.

use super::{Entry, Manifest, STEP, Store};
use crate::audit::Audit;
use crate::journal::{Gap, Segment, Stream};
use crate::usage::{Counted, DAY_MS, Ledger, uncounted};
use lakeport_object::Error;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

/// How long a usage report waits for a node's upload: one step, and the writes that end it.
const UPLOAD_WAIT: Duration = STEP.saturating_add(Duration::from_secs(5));

/// What a node knows of its own ledger.
#[derive(Clone, Default)]
pub(super) struct Progress {
    pub(super) counted: Counted,
    /// The gaps that this process has handed to it.
    pub(super) gaps: Option<Vec<Gap>>,
    /// When it last deleted old days, in days since the epoch.
    expired_on: u64,
}

/// The segments whose copies must stay, because they are not counted yet.
pub(super) fn held(entries: &[Entry], counted: &Counted) -> BTreeSet<(Stream, u64)> {
    uncounted(entries, counted).iter().map(|entry| (entry.stream, entry.id)).collect()
}

impl Audit {
    /// Tells whether the archive has all of a segment that usage needs, as far as that is known now.
    pub(crate) fn archived_requests(&self) -> impl Fn(&Segment) -> bool + Send + Sync + use<> {
        let own = self.0.archive.own.lock();
        let archived: BTreeMap<(Stream, u64), u64> =
            own.as_ref().map(super::Own::archived).unwrap_or_default();
        move |segment: &Segment| {
            let n_archived = archived.get(&(segment.stream, segment.id)).copied().unwrap_or(0);
            segment.stream != Stream::Requests || n_archived >= segment.extent.n_records
        }
    }

    /// The journal's gaps that this node's ledger is known to have.
    pub(crate) fn kept_gaps(&self) -> Vec<Gap> {
        let own = self.0.archive.own.lock();
        own.as_ref().and_then(|own| own.usage.gaps.clone()).unwrap_or_default()
    }

    /// Has these segments uploaded now, and returns those that the archive still lacks after a bounded wait.
    pub(crate) async fn archive_now(&self, mut segments: Vec<Segment>) -> Vec<Segment> {
        let is_archived = self.archived_requests();
        segments.retain(|segment| !is_archived(segment));
        if segments.is_empty() {
            return segments;
        }
        let (done, is_done) = oneshot::channel();
        {
            let mut waiters = self.0.archive.waiters.lock();
            waiters.retain(|waiter| !waiter.is_closed());
            waiters.push(done);
        }
        self.0.archive.wanted.notify_one();
        let _ = timeout(UPLOAD_WAIT, is_done).await;
        let is_archived = self.archived_requests();
        segments.retain(|segment| !is_archived(segment));
        segments
    }

    /// Begins this node's ledger, and hands it the journal's gaps if they have changed.
    pub(super) async fn keep_own_gaps(&self, store: &Store) -> Result<(), Error> {
        let state = self.0.journal.state();
        let gaps = Some(state.usage_gaps());
        let is_kept = self.0.archive.own.lock().as_ref().is_some_and(|own| own.usage.gaps == gaps);
        if !is_kept {
            let ledger = Ledger { store, node: self.0.node.0 };
            ledger.keep_gaps(&state.usage_gaps(), state.expired_ms(Stream::Requests)).await?;
            self.0.archive.update(|own| own.usage.gaps = gaps);
        }
        Ok(())
    }

    /// Counts this node's new copies for one step.
    pub(super) async fn count_own(&self) -> Result<(), Error> {
        let archive = &self.0.archive;
        let own = archive.own.lock().clone();
        let Some(own) = own.filter(|own| !uncounted(&own.entries, &own.usage.counted).is_empty())
        else {
            return Ok(());
        };
        let Some(store) = self.archive_store().await? else {
            return Ok(());
        };
        let ledger = Ledger { store: &store, node: self.0.node.0 };
        let counted = async {
            self.keep_own_gaps(&store).await?;
            ledger.count(&own.entries, Instant::now() + STEP).await
        };
        let expired_ms = self.0.journal.state().expired_ms(Stream::Requests);
        let counted = or_drop_lost(&ledger, expired_ms, counted.await).await?;
        archive.update(|own| own.usage.counted = counted);
        let now_ms = self.cluster_time_ms().unwrap_or(0);
        if now_ms / DAY_MS > own.usage.expired_on {
            ledger.expire(now_ms).await?;
            archive.update(|own| own.usage.expired_on = now_ms / DAY_MS);
        }
        Ok(())
    }

    /// Counts the copies of a node that has left for one step, and returns the segments that remain.
    pub(super) async fn count_for(
        &self,
        ledger: &Ledger<'_>,
        manifest: &Manifest,
        entries: &[Entry],
    ) -> Result<BTreeSet<(Stream, u64)>, Error> {
        let expired_ms = manifest.expired_ms[Stream::Requests as usize];
        let counted = async {
            ledger.keep_gaps(&manifest.gaps, expired_ms).await?;
            ledger.count(entries, Instant::now() + STEP).await
        };
        let counted = or_drop_lost(ledger, expired_ms, counted.await).await?;
        ledger.expire(self.cluster_time_ms().unwrap_or(0)).await?;
        Ok(held(entries, &counted))
    }
}

/// If an object of the ledger is lost, removes it, so that the next step counts everything again.
async fn or_drop_lost(
    ledger: &Ledger<'_>,
    expired_ms: u64,
    counted: Result<Counted, Error>,
) -> Result<Counted, Error> {
    if matches!(counted, Err(Error::Corrupt { .. })) {
        ledger.drop_lost(expired_ms).await?;
        return Ok(Counted::new());
    }
    counted
}
