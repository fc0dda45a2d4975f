//! Decides which event of a webhook is posted next, and how far its cursors may move. It does no I/O.
//!
//! Pages of the logs are read into a window, and each subject has one request at a time. The events of a subject that holds
//! up the window are *held*: they move to a stored queue, so that the cursors can pass them.
//!
//! **Invariant:** once [`Schedule::edits`] are stored, each event before [`Schedule::passed`] was accepted, is held, or
//! was set aside by an operator.

use super::event::{FAILING, HELD, SKIPPED, SKIPS};
use crate::wire::{Event, Failure, Skip};
use lakeport_change_log::Positions;
use lakeport_env::Backoff;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// Requests to one webhook at once. Retries get half, so that keys which time out leave room for the others.
const REQUESTS_MAX: usize = 32;
/// The same for the events of a sender that batches them.
const BATCHED_EVENTS_MAX: usize = 2_000;
/// With so many events behind the cursors, no further page is read. They come again after a restart.
const WINDOW_EVENTS: usize = 2_000;
/// Each subject with held events has an entry in the leader's memory.
const HELD_SUBJECTS_MAX: usize = 10_000;
/// Each is a row of the first index group.
const HELD_EVENTS_MAX: u64 = 100_000;
/// Held events of one subject that are read at once, while few subjects have any.
const LOAD_MAX: usize = 100;
/// A full window waits this long for a slow subject before its events are held.
const PATIENCE: Duration = Duration::from_secs(1);
const RETRY: Backoff = Backoff::doubling(Duration::from_millis(250), Duration::from_secs(10));
/// Each failed retry delays all retries by this, so that a receiver that is down is not flooded.
const RETRY_SPACING: Duration = Duration::from_millis(20);
/// Batched retries fail by the thousand, which delays the next ones by five seconds.
const BATCHED_RETRY_SPACING: Duration = Duration::from_millis(5);

/// A place in the index logs and in the control log.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Place {
    pub(super) index: Positions,
    pub(super) control: Option<u64>,
}

/// New values by queue and key; an empty one deletes.
pub(super) type Edits = BTreeMap<(u32, Vec<u8>), Vec<u8>>;

struct Page {
    end: Place,
    read_at: Instant,
    n_events: usize,
    n_open: usize,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum Turn {
    /// It has no event in memory that may be sent.
    #[default]
    Idle,
    Ready,
    Retry(Instant),
    Posting,
}

/// Its events in order: `loaded`, the other held ones, and `fresh`.
#[derive(Default)]
struct Subject {
    loaded: VecDeque<Event>,
    has_unloaded: bool,
    /// With the numbers of their pages.
    fresh: VecDeque<(u64, Event)>,
    turn: Turn,
    /// The id of the event that failed last, and why.
    failure: Option<(Vec<u8>, String)>,
    n_failed: u32,
    /// [`Schedule::n_done`] when its next event was first posted.
    n_done_before: u64,
    skip: Option<Skip>,
}

impl Subject {
    fn has_held(&self) -> bool {
        self.has_unloaded || !self.loaded.is_empty()
    }

    fn next(&self) -> Option<&Event> {
        if self.has_held() {
            self.loaded.front()
        } else {
            self.fresh.front().map(|(_, event)| event)
        }
    }
}

#[derive(Default)]
pub(super) struct Schedule {
    subjects: BTreeMap<String, Subject>,
    pages: BTreeMap<u64, Page>,
    passed: Place,
    ready: VecDeque<String>,
    retries: BTreeSet<(Instant, String)>,
    no_retry_before: Option<Instant>,
    n_posting: usize,
    n_retrying: usize,
    /// Events that were accepted or set aside.
    n_done: u64,
    /// Whether all subjects wait, since no more events can be held.
    is_blocked: bool,
    /// Whether the sender puts many events into one request.
    is_batched: bool,
    pub(super) edits: Edits,
}

impl Schedule {
    pub(super) fn new(is_batched: bool) -> Self {
        Self { is_batched, ..Self::default() }
    }

    fn posting_max(&self) -> usize {
        if self.is_batched { BATCHED_EVENTS_MAX } else { REQUESTS_MAX }
    }

    pub(super) fn has_room(&self) -> bool {
        self.pages.values().map(|page| page.n_events).sum::<usize>() < WINDOW_EVENTS
    }

    /// Takes the events up to `end`.
    pub(super) fn add(&mut self, events: Vec<Event>, end: Place) {
        if events.is_empty()
            && let Some(last) = self.pages.values_mut().next_back()
        {
            last.end = end;
            return;
        }
        let number = self.pages.keys().next_back().map_or(0, |last| last + 1);
        let n_events = events.len();
        let read_at = Instant::now();
        self.pages.insert(number, Page { end, read_at, n_events, n_open: n_events });
        for event in events {
            let name = event.subject.clone();
            self.subjects.entry(name.clone()).or_default().fresh.push_back((number, event));
            self.settle(&name);
        }
    }

    /// Takes over a subject whose events an earlier leader has held.
    pub(super) fn adopt_held(&mut self, name: String) {
        self.subjects.entry(name).or_default().has_unloaded = true;
    }

    pub(super) fn adopt_failure(&mut self, Failure { event, error }: Failure) {
        let subject = self.subjects.entry(event.subject.clone()).or_default();
        (subject.failure, subject.n_failed) = (Some((event.id(), error)), 1);
    }

    /// Forgets adopted failures whose events the logs no longer have.
    pub(super) fn sweep(&mut self) {
        for name in self.names(|subject| !subject.has_held() && subject.fresh.is_empty()) {
            self.settle(&name);
        }
    }

    fn names(&self, is_wanted: impl Fn(&Subject) -> bool) -> Vec<String> {
        self.subjects
            .iter()
            .filter(|(_, subject)| is_wanted(subject))
            .map(|(name, _)| name.clone())
            .collect()
    }

    pub(super) fn n_holding(&self) -> usize {
        self.subjects.values().filter(|subject| subject.has_held()).count()
    }

    /// The subjects that wait for held events, and how many each may get. Store the edits before reading them.
    pub(super) fn to_load(&self) -> (Vec<String>, usize) {
        let names = self.names(|subject| subject.turn == Turn::Idle && subject.has_unloaded);
        (names, (HELD_SUBJECTS_MAX / self.n_holding().max(1)).clamp(1, LOAD_MAX))
    }

    /// Takes the first held events of a subject; none if it has no more.
    pub(super) fn load(&mut self, name: &str, events: Vec<Event>) {
        if let Some(subject) = self.subjects.get_mut(name) {
            (subject.has_unloaded, subject.loaded) = (!events.is_empty(), events.into());
            self.settle(name);
        }
    }

    pub(super) fn skip(&mut self, name: &str, skip: Skip) {
        let subject = self.subjects.entry(name.to_owned()).or_default();
        subject.skip = Some(skip);
        match subject.turn {
            Turn::Posting => return,
            Turn::Retry(due) => drop(self.retries.remove(&(due, name.to_owned()))),
            Turn::Ready => self.ready.retain(|other| other != name),
            Turn::Idle => {}
        }
        subject.turn = Turn::Idle;
        self.settle(name);
    }

    /// Gives an idle subject its next turn, or forgets it.
    fn settle(&mut self, name: &str) {
        while let Some(subject) = self.subjects.get_mut(name).filter(|one| one.turn == Turn::Idle) {
            if let Some((event, skip)) = subject.next().zip(subject.skip.as_ref())
                && skip.covers(event)
            {
                let error = subject.failure.clone().unwrap_or_default().1;
                let key = [&skip.at_ms.to_be_bytes()[..], &event.id()].concat();
                let skipped = Failure { event: event.clone(), error };
                self.edits.insert((SKIPPED, key), skipped.encode_to_vec());
                self.complete(&skipped.event);
                continue;
            }
            let next = subject.next().map(Event::id);
            if next.is_none() && subject.has_unloaded {
                return;
            }
            // After a restart, earlier events may come again before the one to skip.
            if subject
                .skip
                .take_if(|skip| next.as_ref().is_none_or(|id| *id > skip.event_id))
                .is_some()
            {
                self.edits.insert((SKIPS, name.into()), Vec::new());
            }
            if next.is_none() {
                if subject.failure.is_some() {
                    self.edits.insert((FAILING, name.into()), Vec::new());
                }
                self.subjects.remove(name);
            } else if subject.n_failed == 0 {
                subject.turn = Turn::Ready;
                self.ready.push_back(name.to_owned());
            } else {
                let due = Instant::now() + RETRY.pause(subject.n_failed - 1);
                subject.turn = Turn::Retry(due);
                self.retries.insert((due, name.to_owned()));
            }
        }
    }

    /// When the next retry may begin, unless that depends on the end of a request.
    pub(super) fn next_retry(&self) -> Option<Instant> {
        let has_room =
            self.n_posting < self.posting_max() && self.n_retrying < self.posting_max() / 2;
        let (due, _) = self.retries.first().filter(|_| has_room)?;
        Some(*due).max(self.no_retry_before)
    }

    /// An event to post now. [`Self::finish`] must follow.
    pub(super) fn start(&mut self) -> Option<Event> {
        while self.n_posting < self.posting_max() {
            let name = if self.next_retry().is_some_and(|due| due <= Instant::now()) {
                self.retries.pop_first()?.1
            } else {
                self.ready.pop_front()?
            };
            let subject = self.subjects.get_mut(&name)?;
            let Some(event) = subject.next().cloned() else {
                subject.turn = Turn::Idle;
                continue;
            };
            subject.turn = Turn::Posting;
            self.n_posting += 1;
            match subject.n_failed {
                0 => subject.n_done_before = self.n_done,
                _ => self.n_retrying += 1,
            }
            return Some(event);
        }
        None
    }

    /// Returns whether further requests now depend on the logs or the stored queue.
    pub(super) fn finish(&mut self, event: Event, result: Result<(), String>) -> bool {
        let name = event.subject.clone();
        let Some(subject) = self.subjects.get_mut(&name) else {
            return false;
        };
        subject.turn = Turn::Idle;
        self.n_posting -= 1;
        self.n_retrying -= usize::from(subject.n_failed > 0);
        match result {
            Ok(()) => self.complete(&event),
            Err(error) => {
                if subject.n_failed > 0 {
                    let spacing =
                        if self.is_batched { BATCHED_RETRY_SPACING } else { RETRY_SPACING };
                    self.no_retry_before =
                        self.no_retry_before.max(Some(Instant::now())).map(|at| at + spacing);
                }
                subject.n_failed = subject.n_failed.saturating_add(1);
                let failure = Some((event.id(), error.clone()));
                if subject.failure != failure {
                    subject.failure = failure;
                    self.edits.insert(
                        (FAILING, name.clone().into()),
                        Failure { event, error }.encode_to_vec(),
                    );
                }
            }
        }
        self.settle(&name);
        self.subjects.get(&name).is_some_and(|subject| subject.turn == Turn::Idle)
            || (self.pages.values().next().is_some_and(|page| page.n_open == 0) && !self.has_room())
    }

    fn complete(&mut self, event: &Event) {
        let Some(subject) = self.subjects.get_mut(&event.subject) else {
            return;
        };
        if subject.loaded.pop_front_if(|next| next.id() == event.id()).is_some() {
            self.edits.insert((HELD, event.id()), Vec::new());
        } else if let Some((page, _)) =
            subject.fresh.pop_front_if(|(_, next)| next.id() == event.id())
        {
            self.pages.entry(page).and_modify(|page| page.n_open -= 1);
        }
        if subject.failure.take().is_some() {
            self.edits.insert((FAILING, event.subject.clone().into()), Vec::new());
        }
        subject.n_failed = 0;
        self.n_done += 1;
    }

    /// Holds the events that keep others waiting. While the receiver accepts nothing, that is so only if the window is full.
    pub(super) fn hold(&mut self, mut n_held: u64) {
        let first =
            self.pages.first_key_value().filter(|(_, page)| page.read_at.elapsed() >= PATIENCE);
        let stalled =
            first.map(|(number, _)| *number).filter(|_| !self.has_room() && self.ready.is_empty());
        let mut n_holding = self.n_holding();
        self.is_blocked = false;
        for subject in self.subjects.values_mut() {
            let Some(is_stalling) = subject.fresh.front().map(|(page, _)| Some(*page) == stalled)
            else {
                continue;
            };
            let is_overtaken = subject.has_held() || self.n_done > subject.n_done_before;
            if !(is_stalling || (subject.n_failed > 0 && is_overtaken)) {
                continue;
            }
            if n_held >= HELD_EVENTS_MAX || (n_holding >= HELD_SUBJECTS_MAX && !subject.has_held())
            {
                self.is_blocked |= is_stalling;
                continue;
            }
            if !subject.has_held() {
                n_holding += 1;
                // It stays the subject's next event, whose request may be under way.
                subject.loaded.extend(subject.fresh.front().map(|(_, event)| event.clone()));
            }
            subject.has_unloaded = true;
            for (page, event) in std::mem::take(&mut subject.fresh) {
                self.edits.insert((HELD, event.id()), event.encode_to_vec());
                self.pages.entry(page).and_modify(|page| page.n_open -= 1);
                n_held += 1;
            }
        }
    }

    /// Where the cursors may be, once the edits are stored.
    pub(super) fn passed(&mut self) -> Place {
        while let Some(first) = self.pages.first_entry().filter(|page| page.get().n_open == 0) {
            self.passed = first.remove().end;
        }
        self.passed.clone()
    }

    /// Names a subject that fails.
    pub(super) fn error(&self) -> Option<String> {
        let mut failing =
            self.subjects.iter().filter_map(|(name, one)| Some((name, &one.failure.as_ref()?.1)));
        let (name, error) = failing.next()?;
        let others = match failing.count() {
            0 => String::new(),
            n => format!(" and {n} more"),
        };
        let blocked =
            if self.is_blocked { "; no more events can be held, so all keys wait" } else { "" };
        Some(format!("{error} for {name:?}{others}{blocked}"))
    }
}

#[cfg(test)]
mod tests;
