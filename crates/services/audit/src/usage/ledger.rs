//! One node's usage in the archive's bucket: an object for each day, the progress of counting, and the gaps.

use super::day::{Day, Key, Sums, Uses};
use super::{DAY_MS, KEPT_DAYS};
use crate::archive::{Document, Entry, Store, internal, longest};
use crate::journal::{Cause, Gap, Stream, shorten_gaps};
use crate::search::Period;
use crate::times;
use lakeport_object::Error;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry as Slot;
use tokio::time::Instant;

const COUNTED: &str = "counted";
const GAPS: &str = "gaps";
const SUFFIX: &str = ".json.zst";
/// With more gaps, the two oldest of one kind are merged.
const GAPS_MAX: usize = 256;
/// A step of counting ends when it holds this many days in memory.
const DAYS_AT_ONCE: usize = 8;

/// For each segment of requests in the archive, the number of its first records that all days have counted.
pub(crate) type Counted = BTreeMap<u64, u64>;

/// The days that were loaded to add records to, and whether each has changed.
type Days = BTreeMap<u64, (Document<Day>, bool)>;

pub(crate) struct Ledger<'a> {
    pub(crate) store: &'a Store,
    pub(crate) node: u64,
}

/// What [`Ledger::read`] had to leave out.
#[derive(Default)]
pub(crate) struct Missing {
    pub(crate) gaps: Vec<Gap>,
    /// The time ran out before all records were added.
    pub(crate) is_cut_short: bool,
}

/// The longest copies of the segments of requests that have uncounted records, oldest first.
pub(crate) fn uncounted(entries: &[Entry], counted: &Counted) -> Vec<Entry> {
    let is_uncounted = |entry: &Entry| {
        entry.stream == Stream::Requests
            && entry.extent.n_records > counted.get(&entry.id).copied().unwrap_or(0)
    };
    longest(entries.iter().copied().filter(is_uncounted).collect()).0
}

/// Adds gaps. One that has grown, ended or been narrowed since it was kept replaces its earlier form.
pub(crate) fn merge_gaps(kept: &mut Vec<Gap>, gaps: &[Gap]) {
    for gap in gaps {
        if kept.contains(gap) {
            continue;
        }
        kept.retain(|old| {
            let shares_an_end = old.from_ms == gap.from_ms || old.to_ms == gap.to_ms;
            let is_inside = old.from_ms >= gap.from_ms && old.to_ms <= gap.to_ms;
            old.cause != gap.cause || !(shares_an_end || is_inside) || gaps.contains(old)
        });
        kept.push(*gap);
    }
    kept.sort_by_key(|gap| gap.from_ms);
    shorten_gaps(kept, GAPS_MAX);
}

impl Ledger<'_> {
    fn key(&self, name: &str) -> String {
        format!("usage/{}/{name}{SUFFIX}", self.node)
    }

    fn day_key(&self, day: u64) -> String {
        self.key(&times::date(day * DAY_MS))
    }

    /// The days that have an object.
    async fn days(&self) -> Result<Vec<u64>, Error> {
        let prefix = format!("usage/{}/", self.node);
        let objects = self.store.objects(prefix.clone()).await?;
        let day = |(key, _): (String, u64)| {
            let date = key.strip_prefix(prefix.as_str())?.strip_suffix(SUFFIX)?;
            Some(times::parse_date(date)? / DAY_MS)
        };
        Ok(objects.into_iter().filter_map(day).collect())
    }

    /// `expired_ms` is the time of the node's newest expired request. Until the ledger exists, none of those was counted.
    pub(crate) async fn gaps(&self, expired_ms: u64) -> Result<Document<Vec<Gap>>, Error> {
        let mut gaps: Document<Vec<Gap>> = self.store.document(self.key(GAPS)).await?;
        if !gaps.exists() && expired_ms > 0 {
            gaps.content.push(Gap::new(Cause::Uncounted, 0, expired_ms));
        }
        Ok(gaps)
    }

    /// Keeps gaps beyond the retention of records. The first call begins the ledger; `expired_ms` is as in [`Self::gaps`].
    pub(crate) async fn keep_gaps(&self, gaps: &[Gap], expired_ms: u64) -> Result<(), Error> {
        let mut kept = self.gaps(expired_ms).await?;
        let before = kept.content.clone();
        merge_gaps(&mut kept.content, gaps);
        if !kept.exists() || kept.content != before {
            self.store.replace(kept).await?;
        }
        Ok(())
    }

    /// Counts the node's copies until a deadline, and returns how far it has come.
    pub(crate) async fn count(
        &self,
        entries: &[Entry],
        deadline: Instant,
    ) -> Result<Counted, Error> {
        let mut counted: Document<Counted> = self.store.document(self.key(COUNTED)).await?;
        let due = uncounted(entries, &counted.content);
        if due.is_empty() {
            return Ok(counted.content);
        }
        let mut days = Days::new();
        let mut gaps = Vec::new();
        for entry in due {
            let n_counted = counted.content.insert(entry.id, entry.extent.n_records);
            gaps.extend(self.add(&mut days, &entry, n_counted.unwrap_or(0), Period::ALL).await?);
            if Instant::now() >= deadline || days.len() >= DAYS_AT_ONCE {
                break;
            }
        }
        if !gaps.is_empty() {
            self.keep_gaps(&gaps, 0).await?;
        }
        for (day, has_changed) in days.into_values() {
            if has_changed {
                self.store.replace(day).await?;
            }
        }
        let listed = entries.iter().filter(|entry| entry.stream == Stream::Requests);
        let progress = listed.filter_map(|e| Some((e.id, *counted.content.get(&e.id)?)));
        let progress: Counted = progress.collect();
        counted.content = progress.clone();
        self.store.replace(counted).await?;
        Ok(progress)
    }

    /// Adds a copy's records of a period to their days. Returns a gap if some can never be read.
    async fn add(
        &self,
        days: &mut Days,
        entry: &Entry,
        n_skipped: u64,
        period: Period,
    ) -> Result<Option<Gap>, Error> {
        let gap = Gap::new(Cause::NoJournal, entry.extent.min_ms, entry.extent.max_ms);
        let content = match self.store.read(entry).await {
            Err(Error::Corrupt { .. }) => return Ok(Some(gap)),
            content => content?,
        };
        let uses = tokio::task::spawn_blocking(move || Uses::read(&content, n_skipped));
        let uses = uses.await.map_err(internal)?;
        for (number, of_day) in uses.days {
            if !period.has_day(number) {
                continue;
            }
            let (day, has_changed) = match days.entry(number) {
                Slot::Occupied(slot) => slot.into_mut(),
                Slot::Vacant(slot) => {
                    slot.insert((self.store.document(self.day_key(number)).await?, false))
                }
            };
            *has_changed |= day.content.add(entry.id, of_day);
        }
        Ok((uses.n_damaged > 0).then_some(gap))
    }

    /// Visits the rows of each day of a period, with the archived records that are not counted yet. Changes nothing.
    ///
    /// A copy is deleted only after it was counted, so the days are read after the copies are listed. If a listed copy
    /// is deleted before it is read, the error is `NotFound`, nothing was visited, and the call can be repeated.
    pub(crate) async fn read(
        &self,
        period: Period,
        deadline: Instant,
        mut visit: impl FnMut(u64, Key, Sums) + Send,
    ) -> Result<Missing, Error> {
        let counted: Document<Counted> = self.store.document(self.key(COUNTED)).await?;
        let entries = self.store.entries(self.node).await?;
        let mut missing = Missing::default();
        let mut days = Days::new();
        for entry in uncounted(&entries, &counted.content) {
            if !period.overlaps(entry.extent.min_ms, entry.extent.max_ms) {
                continue;
            }
            if Instant::now() >= deadline {
                missing.is_cut_short = true;
                break;
            }
            let n_counted = counted.content.get(&entry.id).copied().unwrap_or(0);
            missing.gaps.extend(self.add(&mut days, &entry, n_counted, period).await?);
        }
        let mut numbers = self.days().await?;
        numbers.retain(|number| period.has_day(*number) && !days.contains_key(number));
        numbers.extend(days.keys().copied());
        numbers.sort_unstable();
        for number in numbers {
            let day = match days.remove(&number) {
                Some((day, _)) => day,
                None => self.store.document(self.day_key(number)).await?,
            };
            for (key, sums) in day.content.rows {
                visit(number, key, sums);
            }
        }
        Ok(missing)
    }

    /// Deletes the days that are too old. `now_ms` is 0 while the cluster time is paused.
    pub(crate) async fn expire(&self, now_ms: u64) -> Result<(), Error> {
        for day in self.days().await? {
            if day + KEPT_DAYS < now_ms / DAY_MS {
                self.store.delete_key(self.day_key(day)).await?;
            }
        }
        Ok(())
    }

    /// Deletes the objects whose shards are gone, as after a restore, so that the copies are counted again. A lost day
    /// with requests up to `expired_ms` becomes a gap.
    pub(crate) async fn drop_lost(&self, expired_ms: u64) -> Result<(), Error> {
        if self.store.is_lost(self.key(GAPS)).await {
            self.store.delete_key(self.key(GAPS)).await?;
        }
        let mut lost = Vec::new();
        for day in self.days().await? {
            if self.store.is_lost(self.day_key(day)).await {
                lost.push(day);
            }
        }
        let starts = lost.iter().map(|day| day * DAY_MS).filter(|start| *start <= expired_ms);
        let gap =
            |start: u64| Gap::new(Cause::NoJournal, start, expired_ms.min(start + DAY_MS - 1));
        let gaps: Vec<Gap> = starts.map(gap).collect();
        self.keep_gaps(&gaps, expired_ms).await?;
        self.store.delete_key(self.key(COUNTED)).await?;
        for day in lost {
            self.store.delete_key(self.day_key(day)).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_replaces_only_its_earlier_form() {
        let crash = Gap::new(Cause::Crashed, 10, 20);
        let mut kept = vec![crash, Gap::new(Cause::Disabled, 10, u64::MAX)];
        // The journal has forgotten the crash, and recording was turned on and off again.
        let live = [Gap::new(Cause::Disabled, 10, 30), Gap::new(Cause::Disabled, 40, u64::MAX)];
        for _ in 0..2 {
            merge_gaps(&mut kept, &live);
            assert_eq!(kept, [crash, live[0], live[1]]);
        }
    }

    #[test]
    fn gaps_are_bounded_and_still_cover_their_times() {
        let mut kept = Vec::new();
        for n in 1..=1_000 {
            merge_gaps(&mut kept, &[Gap::new(Cause::Crashed, n * 10, n * 10 + 1)]);
        }
        assert_eq!(kept.len(), GAPS_MAX);
        let is_covered = |ms: u64| kept.iter().any(|gap| (gap.from_ms..=gap.to_ms).contains(&ms));
        assert!((1..=1_000).all(|n| is_covered(n * 10)));
    }
}
