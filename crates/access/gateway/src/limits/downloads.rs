//! The slots of recipients' open downloads, each of which holds some of the memory that all reads share.
//!
//! The queue's reserve lets a newcomer pass the downloads of a few recipients. But a client decides how long its download
//! lasts, so a request that has to wait may also abort a download of a recipient that has more.

use crate::http::channel::Channel;
use lakeport_fair_queue::{FairQueue, Party, Permit};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// A download is stalled when its client has taken nothing for so long. Query engines pause for a few seconds.
const STALLED_AFTER: Duration = Duration::from_secs(10);
/// A recipient without any download waits so long for one of the others to end, before it aborts one that is only slow.
const STARVED_AFTER: Duration = Duration::from_secs(5);
/// How often a waiting request looks for a download to abort.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Requests of one recipient that may wait, as many as admission control queues.
const WAITERS_MAX: usize = 4_096;

pub(super) struct Downloads {
    slots: FairQueue,
    open: Arc<Mutex<Open>>,
}

#[derive(Default)]
struct Open {
    /// The downloads that can be aborted, by their numbers.
    by_party: HashMap<Party, HashMap<u64, Arc<Download>>>,
    last_number: u64,
    /// When a download that was not stalled was last aborted.
    last_forced: Option<Instant>,
}

struct Download {
    channel: Channel,
    /// Since when the client has had data that it has not taken.
    unsent_since: Mutex<Option<Instant>>,
}

/// An open download, until this is dropped.
pub(super) struct DownloadSlot {
    permit: Permit,
    open: Arc<Mutex<Open>>,
    number: u64,
    download: Option<Arc<Download>>,
}

impl Downloads {
    pub(super) fn new(n_slots: usize) -> Self {
        Self { slots: FairQueue::within("downloads", n_slots), open: Arc::default() }
    }

    pub(super) fn try_take(&self, party: &Party) -> Option<DownloadSlot> {
        self.slots.try_acquire(party, 1).map(|permit| self.register(permit))
    }

    /// Waits for a slot for at most `wait_max`. Cancel safe.
    pub(super) async fn take(&self, party: &Party, wait_max: Duration) -> Option<DownloadSlot> {
        if self.slots.n_waiting(party) >= WAITERS_MAX {
            return None;
        }
        let arrived = Instant::now();
        let mut permit = pin!(self.slots.acquire(party, 1));
        // The first look follows at once, when the request is in the queue and so gets the slot that it frees.
        let mut pause = Duration::ZERO;
        loop {
            if let Ok(permit) = timeout(pause, &mut permit).await {
                return Some(self.register(permit));
            }
            if arrived.elapsed() >= wait_max {
                return None;
            }
            let held = self.slots.held(party);
            self.open.lock().make_room(held, arrived.elapsed());
            pause = LOOK_EVERY;
        }
    }

    fn register(&self, permit: Permit) -> DownloadSlot {
        let download = Channel::current()
            .map(|channel| Arc::new(Download { channel, unsent_since: Mutex::default() }));
        let mut open = self.open.lock();
        open.last_number += 1;
        let number = open.last_number;
        if let Some(download) = &download {
            let of_party = open.by_party.entry(permit.party().clone()).or_default();
            of_party.insert(number, Arc::clone(download));
        }
        DownloadSlot { permit, open: Arc::clone(&self.open), number, download }
    }
}

impl Open {
    /// Aborts at most one download, for a request that has `waited` and whose party holds `held` slots.
    fn make_room(&mut self, held: usize, waited: Duration) {
        let now = Instant::now();
        // Taking from a party with only one more would just swap the two, unless the waiting one has none.
        let fewest = if held == 0 { 1 } else { held + 2 };
        let candidates = || {
            let larger = self.by_party.iter().filter(|(_, open)| open.len() >= fewest);
            larger.flat_map(|(party, open)| {
                open.iter().map(move |(number, download)| {
                    let since = *download.unsent_since.lock();
                    let idle = since.map_or(Duration::ZERO, |since| now - since);
                    Candidate { party, n_open: open.len(), idle, number: *number }
                })
            })
        };
        let stalled = candidates().filter(|download| download.idle >= STALLED_AFTER);
        let stalled = stalled.max_by_key(|download| (download.n_open, download.idle));
        // One slot is enough for all the requests of a starved party, and it takes a moment to become free.
        let may_force = held == 0
            && waited >= STARVED_AFTER
            && self.last_forced.is_none_or(|at| now - at >= LOOK_EVERY);
        // The newest download has the least to lose, and no party loses its only one.
        let slow = || {
            let slow = candidates().filter(|download| download.n_open > 1);
            slow.max_by_key(|download| (download.n_open, download.number))
        };
        let Some(victim) = stalled.or_else(|| may_force.then(slow)?) else {
            return;
        };
        let Candidate { party, idle, number, .. } = victim;
        let party = party.clone();
        if idle < STALLED_AFTER {
            self.last_forced = Some(now);
        }
        if let Some(download) = self.remove(&party, number) {
            let reason = if idle < STALLED_AFTER { "slow" } else { "stalled" };
            download.channel.abort();
            metrics::counter!("lakeport_sharing_downloads_aborted_total", "reason" => reason)
                .increment(1);
        }
    }

    fn remove(&mut self, party: &Party, number: u64) -> Option<Arc<Download>> {
        let of_party = self.by_party.get_mut(party)?;
        let download = of_party.remove(&number);
        if of_party.is_empty() {
            self.by_party.remove(party);
        }
        download
    }
}

struct Candidate<'a> {
    party: &'a Party,
    /// The downloads of its party.
    n_open: usize,
    /// How long its client has taken nothing.
    idle: Duration,
    number: u64,
}

impl DownloadSlot {
    /// Records whether the download now waits for its client, or for the server.
    pub(super) fn waits_for_client(&self, waits: bool) {
        if let Some(download) = &self.download {
            *download.unsent_since.lock() = waits.then(Instant::now);
        }
    }
}

impl Drop for DownloadSlot {
    fn drop(&mut self) {
        self.open.lock().remove(self.permit.party(), self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::sleep;

    const WAIT_MAX: Duration = Duration::from_secs(55);

    fn party(n: usize) -> Party {
        Party::user(&n.to_string())
    }

    /// Starts downloads that never end by themselves, and lets them take their slots.
    async fn open(downloads: &Arc<Downloads>, party: Party, n: usize, is_stalled: bool) {
        for _ in 0..n {
            let downloads = Arc::clone(downloads);
            let party = party.clone();
            tokio::spawn(Channel::new(FairQueue::new("test", 1)).serve(async move {
                if let Some(slot) = downloads.take(&party, WAIT_MAX).await {
                    slot.waits_for_client(is_stalled);
                    std::future::pending::<()>().await;
                }
            }));
        }
        sleep(Duration::from_millis(10)).await;
    }

    fn held(downloads: &Downloads, n_parties: usize) -> Vec<usize> {
        (0..n_parties).map(|n| downloads.slots.held(&party(n))).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_downloads_stay_until_another_party_needs_its_share() {
        let downloads = Arc::new(Downloads::new(32));
        open(&downloads, party(0), 40, true).await;
        sleep(2 * STALLED_AFTER).await;
        assert_eq!(held(&downloads, 2), [24, 0]);
        open(&downloads, party(1), 12, false).await;
        sleep(STARVED_AFTER).await;
        let held = held(&downloads, 2);
        assert!(held[1] == 12 && held[0] >= 12, "{held:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn many_parties_that_stall_do_not_delay_a_newcomer() {
        let downloads = Arc::new(Downloads::new(8));
        for n in 0..8 {
            open(&downloads, party(n), 1, true).await;
        }
        sleep(STALLED_AFTER).await;
        open(&downloads, party(8), 1, false).await;
        assert_eq!(held(&downloads, 9), [0, 1, 1, 1, 1, 1, 1, 1, 1]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_download_that_moves_is_aborted_only_for_a_party_that_has_none() {
        let downloads = Arc::new(Downloads::new(8));
        for n in 0..3 {
            open(&downloads, party(n), 10, false).await;
        }
        sleep(2 * STALLED_AFTER).await;
        open(&downloads, party(3), 10, false).await;
        sleep(STARVED_AFTER - LOOK_EVERY).await;
        assert_eq!(held(&downloads, 4), [6, 1, 1, 0]);
        sleep(2 * STALLED_AFTER).await;
        assert_eq!(held(&downloads, 4), [5, 1, 1, 1]);
    }

    #[tokio::test(start_paused = true)]
    async fn no_party_loses_its_only_download_while_that_moves() {
        let downloads = Arc::new(Downloads::new(2));
        for n in 0..2 {
            open(&downloads, party(n), 1, false).await;
        }
        assert!(downloads.take(&party(2), WAIT_MAX).await.is_none());
        assert_eq!(held(&downloads, 2), [1, 1]);
    }
}
