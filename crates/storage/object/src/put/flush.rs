//! Waiting for shards to be flushed: for a quorum as long as it takes, for the rest only shortly.

use super::feed::Feed;
use crate::congestion::RECHECK_MIN;
use crate::error::Error;
use crate::memory::Share;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use lakeport_shard::Error as ShardError;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// The longest pause before the stopwatches are read again. One jumps ahead when its peer is found to be frozen.
const RECHECK_MAX: Duration = Duration::from_millis(50);
/// A drive is late only after this multiple of what the others took, so that a busy cluster stores full stripes.
const PATIENCE: u32 = 4;
/// That leaves time for the commit within the time-outs of clients.
const PATIENCE_MAX: Duration = Duration::from_secs(8);

/// How long to wait for a drive when others have taken `usual`.
pub(super) fn patience(least: Duration, usual: Duration) -> Duration {
    usual.saturating_mul(PATIENCE).min(PATIENCE_MAX).max(least)
}

#[derive(Debug, Default)]
pub(super) struct Flushed {
    /// Bit i: shard i is flushed, or has no bytes and so nothing to lose. It needs no heal.
    pub(super) bits: u32,
    /// Bit i: the drive of shard i flushed it while it was waited for.
    pub(super) timely: u32,
    /// Bit i: nobody waited for shard i any longer.
    pub(super) late: u32,
    /// Why the last one failed that did.
    pub(super) last_failure: Option<ShardError>,
}

/// The shards that [`collect`] treats specially, each set with one bit per shard.
pub(super) struct ShardSets {
    pub(super) left_out: u32,
    pub(super) slow: u32,
    pub(super) streamed: u32,
}

/// Waits for the outcome of every feed. `None` is a shard without bytes, or one in `left_out`. Those in `slow` are
/// waited for only until there is a quorum.
///
/// With the quorum flushed, stragglers go on by themselves: what they write may spare heal some work,
/// but does not count. They hold memory for as long as a slow drive or node takes, so they end where `room` has
/// none for so many, and with the write when that fails or its request is dropped. Those in `streamed` get only
/// another `straggler_wait`, because the cells that their drive does not take block a connection to its node.
///
/// When so many drives fail that the quorum can't be reached, what the others have flushed is the outcome, as long
/// as it is `floor` shards: the quorum falls with drives that are found to be down.
pub(super) async fn collect(
    feeds: Vec<Option<Feed>>,
    shards: ShardSets,
    floor: u8,
    quorum: u8,
    straggler_wait: Duration,
    room: impl FnOnce(usize) -> Option<Share>,
) -> Result<Flushed, Error> {
    let ShardSets { left_out, slow, streamed } = shards;
    let mut bits = 0u32;
    let mut timely = 0u32;
    let mut late = 0u32;
    let mut last_failure = None;
    let mut waiting = FuturesUnordered::new();
    let mut watches = Vec::with_capacity(feeds.len());
    for (index, feed) in feeds.into_iter().enumerate() {
        match feed {
            Some(feed) => {
                late |= 1 << index;
                watches.push((1u32 << index, feed.stopwatch()));
                waiting.push(async move { (index, feed.outcome().await) });
            }
            None if left_out & (1 << index) == 0 => bits |= 1 << index,
            None => {}
        }
    }
    let mut straggler_deadline = None;
    let mut wait = straggler_wait;
    loop {
        let flushed = count(bits);
        if flushed + waiting.len() < usize::from(floor) {
            let flushed = u8::try_from(flushed + waiting.len()).unwrap_or(u8::MAX);
            return Err(no_quorum(flushed, floor, last_failure.as_ref()));
        }
        if flushed >= usize::from(quorum) {
            if late & !slow == 0 {
                break;
            }
            straggler_deadline.get_or_insert_with(|| Instant::now() + wait);
        }
        let next = match straggler_deadline {
            None => waiting.next().await,
            Some(end) => match timeout_at(end, waiting.next()).await {
                Ok(next) => next,
                Err(_) => {
                    // A shard that waits for a saturated link is no straggler.
                    let awaited = watches.iter().filter(|(bit, _)| late & !slow & bit != 0);
                    let least = awaited.map(|(_, watch)| watch.elapsed()).min();
                    let left = wait.saturating_sub(least.unwrap_or(wait));
                    if left.is_zero() {
                        break;
                    }
                    straggler_deadline =
                        Some(Instant::now() + left.clamp(RECHECK_MIN, RECHECK_MAX));
                    continue;
                }
            },
        };
        let Some((index, outcome)) = next else {
            break;
        };
        crate::progress::advance();
        late &= !(1 << index);
        match outcome {
            Ok(()) => {
                bits |= 1 << index;
                timely |= 1 << index;
                if straggler_deadline.is_none() {
                    let own = watches.iter().filter(|(bit, _)| *bit == 1 << index);
                    wait = patience(wait, own.map(|(_, watch)| watch.elapsed()).sum());
                }
            }
            Err(error) => {
                tracing::warn!(shard = index, %error, "a shard was not flushed");
                last_failure = Some(error);
            }
        }
    }
    if left_out | late != 0 || last_failure.is_some() {
        metrics::counter!("lakeport_degraded_writes_total").increment(1);
    }
    if !waiting.is_empty()
        && let Some(share) = room(waiting.len())
    {
        let allowed = if late & streamed == 0 { Duration::MAX } else { straggler_wait };
        tokio::spawn(async move {
            let _ = timeout(allowed, waiting.count()).await;
            drop(share);
        });
    }
    Ok(Flushed { bits, timely, late: late & !slow, last_failure })
}

fn count(bits: u32) -> usize {
    bits.count_ones() as usize
}

/// Too few drives take part. Nothing is visible, and nothing will be.
pub(super) fn no_quorum(got: u8, quorum: u8, last: Option<&ShardError>) -> Error {
    metrics::counter!("lakeport_object_write_quorum_lost_total").increment(1);
    if let Some(ShardError::Full { .. }) = last {
        return Error::OutOfSpace;
    }
    let last = last.map_or_else(String::new, |e| format!("; last error: {e}"));
    Error::Unavailable {
        what: format!("no write quorum: {got} drives are available, {quorum} are needed{last}"),
    }
}
