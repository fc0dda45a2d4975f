//! A census (the verify job) reads every shard of every write and counts what it finds. It writes
//! no shard.

use crate::healer::Shared;
use crate::job::{Job, JobId, JobKind, JobState, Trigger};
use crate::pass::{Pass, Scope};
use crate::retry::with_retries;
use lakeport_admin_api::Census;
use lakeport_jobs::catch_panic;
use lakeport_object::maintenance::ShardFinding;
use lakeport_types::{IndexGroupId, PlacementGroupId};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Counts the findings of one write, which takes `needed` good shards to read.
pub(crate) fn count(census: &mut Census, found: &[ShardFinding], needed: usize) {
    let mut good = 0;
    for finding in found {
        let counter = match finding {
            ShardFinding::Empty => {
                good += 1;
                continue;
            }
            ShardFinding::Good => None,
            ShardFinding::OnPrevious => Some(&mut census.on_previous),
            ShardFinding::Missing => Some(&mut census.missing),
            ShardFinding::Damaged => Some(&mut census.damaged),
            ShardFinding::Unknown => Some(&mut census.unknown),
        };
        census.shards += 1;
        good += usize::from(matches!(finding, ShardFinding::Good | ShardFinding::OnPrevious));
        if let Some(counter) = counter {
            *counter += 1;
        }
    }
    let margin = good.checked_sub(needed);
    match margin {
        Some(margin) => {
            let n = census.margins.len().max(margin + 1);
            census.margins.resize(n, 0);
            census.margins[margin] += 1;
        }
        None => census.unreadable += 1,
    }
    let margin = margin.and_then(|m| i64::try_from(m).ok()).unwrap_or(-1);
    census.least_margin = Some(census.least_margin.map_or(margin, |least| least.min(margin)));
}

pub(crate) fn merge(total: &mut Census, part: &Census) {
    total.shards += part.shards;
    total.missing += part.missing;
    total.backlogged += part.backlogged;
    total.damaged += part.damaged;
    total.unknown += part.unknown;
    total.on_previous += part.on_previous;
    total.unreadable += part.unreadable;
    let n = total.margins.len().max(part.margins.len());
    total.margins.resize(n, 0);
    for (sum, n) in total.margins.iter_mut().zip(&part.margins) {
        *sum += n;
    }
    total.least_margin = total.least_margin.into_iter().chain(part.least_margin).min();
}

impl Shared {
    /// Starts a census, or returns the id of the one that is running.
    pub(crate) fn start_census(self: Arc<Self>) -> JobId {
        let mut running = self.census.lock();
        if let Some(id) = *running {
            return id;
        }
        let now = self.clock.wall();
        let job = self.jobs.begin_as(Trigger::Manual, JobKind::Verify, now);
        let id = job.id();
        *running = Some(id);
        drop(running);
        job.update(|view| view.census = Some(Census::default()));
        tokio::spawn(async move {
            let taken = tokio::select! {
                taken = catch_panic(self.take_census(&job)) => Some(taken.flatten()),
                () = job.stopped() => None,
            };
            let state = match taken {
                Some(Ok(())) => JobState::Done,
                Some(Err(message)) => {
                    job.update(|view| view.message = message);
                    JobState::Failed
                }
                None => JobState::Stopped,
            };
            let mut running = self.census.lock();
            job.end(state, self.clock.wall());
            *running = None;
        });
        id
    }

    async fn take_census(&self, job: &Job) -> Result<(), String> {
        // Repeat for placement groups that are created meanwhile, because they get writes too.
        let mut done = BTreeSet::new();
        loop {
            let map = with_retries(|| self.newest_map()).await;
            let map = map.map_err(|error| error.to_string())?;
            let groups = map.placement_groups.keys();
            let groups: Vec<PlacementGroupId> =
                groups.filter(|g| !done.contains(*g)).copied().collect();
            if groups.is_empty() {
                break;
            }
            job.update(|view| view.groups_total = (done.len() + groups.len()) as u64);
            done.extend(groups.iter().copied());
            let homes: Vec<IndexGroupId> = map.index_groups.keys().copied().collect();
            let pass = Pass { shared: self, scope: Scope::Verify };
            let counted = pass.dispatch(&map, groups, &homes, job).await;
            counted.map_err(|error| error.to_string())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ShardFinding::{Damaged, Empty, Good, Missing, OnPrevious, Unknown};

    #[test]
    fn merged_counts_equal_those_of_one_pass() {
        let writes = [
            [Good, Good, Damaged, Unknown],
            [Good, Missing, Damaged, Unknown],
            [Good, Empty, Good, OnPrevious],
        ];
        let mut whole = Census::default();
        let mut merged = Census::default();
        for found in writes {
            let mut part = Census::default();
            for census in [&mut whole, &mut part] {
                count(census, &found, 2);
                census.backlogged += 1;
            }
            merge(&mut merged, &part);
            merge(&mut merged, &Census::default());
            assert_eq!(merged, whole);
        }
    }

    #[test]
    fn margins() {
        let mut view = Census::default();
        // Of 2+2.
        let check = |view: &mut Census, found: [ShardFinding; 4], least| {
            count(view, &found, 2);
            assert_eq!(view.least_margin, Some(least), "{found:?}");
        };
        check(&mut view, [Good; 4], 2);
        check(&mut view, [Good, Empty, Good, OnPrevious], 2);
        check(&mut view, [Good, Good, Missing, Good], 1);
        check(&mut view, [Good, Good, Damaged, Unknown], 0);
        check(&mut view, [Good, Missing, Damaged, Unknown], -1);
        check(&mut view, [Good; 4], -1);
        assert_eq!(view.margins, [1, 1, 3]);
        assert_eq!((view.missing, view.damaged, view.unknown, view.on_previous), (2, 2, 2, 1));
        assert_eq!((view.shards, view.unreadable), (23, 1));
    }
}
