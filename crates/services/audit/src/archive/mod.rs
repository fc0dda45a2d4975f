//! Copies of every node's journal segments in a hidden bucket, where they survive what the store survives.
//!
//! A segment has one object, which is replaced while the segment grows. So the archive has as few objects as the
//! journals have files. It is written through the engine, below the gateway, and so causes no records.
//!
//! **Invariant:** a copy is deleted only after a longer one was written, or after its usage was counted and its expiry
//! recorded.

mod counting;
mod retention;
mod store;

pub(crate) use retention::longest;
pub use store::{Document, Store};
pub(crate) use store::{Entry, Manifest, internal};

use crate::audit::Audit;
use crate::journal::{Cause, Gap, Segment, Stream, node_of};
use crate::usage::Ledger;
use counting::{Progress, held};
use futures::future::BoxFuture;
use lakeport_jobs::{Failure, Job, Round};
use lakeport_metadata::control::{ClusterMap, ControlView, Node};
use lakeport_object::{Engine, Error};
use lakeport_proto::control::NodeState;
use lakeport_types::{BucketName, ErrorClass, HasClass, NodeId};
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout};

const TICK: Duration = Duration::from_secs(1);
/// How long records wait for others. The rest of a minute is left for the upload.
const DELAY: Duration = Duration::from_secs(30);
/// The pause after a failure. Nothing accumulates meanwhile: the journal is the queue.
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// A backlog is uploaded in steps of this length, so that new records don't wait for it.
const STEP: Duration = Duration::from_secs(10);
/// How long a stop waits for the last upload.
const STOP_WAIT: Duration = Duration::from_secs(2);
/// The records of nodes that have left are expired every eighth of the retention, and at least this often.
const SWEEP_EVERY_MAX: Duration = Duration::from_hours(1);

#[derive(Default)]
pub(crate) struct Archive {
    pub(crate) engine: OnceLock<Engine>,
    /// Its own part; `None` until that has been listed.
    own: Mutex<Option<Own>>,
    /// When it first saw that a node had left.
    left_ms: Mutex<BTreeMap<u64, u64>>,
    /// Usage reports that wait for the next upload, and their signal to the job.
    waiters: Mutex<Vec<oneshot::Sender<()>>>,
    wanted: Notify,
}

#[derive(Clone, Default)]
struct Own {
    entries: Vec<Entry>,
    manifest: Manifest,
    /// Archived segments that came with a drive of another node, or of this one before it rejoined.
    adopted: BTreeSet<(Stream, u64)>,
    /// A write failed, and may have taken effect.
    is_stale: bool,
    usage: Progress,
}

impl Own {
    /// The number of records of each segment that the archive has.
    fn archived(&self) -> BTreeMap<(Stream, u64), u64> {
        let mut archived: BTreeMap<_, _> =
            self.adopted.iter().map(|key| (*key, u64::MAX)).collect();
        for entry in &self.entries {
            let n_records = archived.entry((entry.stream, entry.id)).or_default();
            *n_records = entry.extent.n_records.max(*n_records);
        }
        archived
    }
}

#[derive(Default)]
struct Schedule {
    /// Since when records have waited for an upload.
    waiting_since: Option<Instant>,
    /// When the last sweep was, and how many nodes had left.
    swept: Option<(Instant, usize)>,
    /// Whether this process has seen a restore, and whether it has looked for lost copies since.
    is_restored: bool,
    has_checked: bool,
}

/// Whether a node never serves a request again under its number.
pub(crate) fn has_left(node: &Node) -> bool {
    node.lost || node.state == NodeState::NodeRemoved
}

/// The node that maintains the copies of those that are gone.
fn first_up(map: &ClusterMap) -> Option<NodeId> {
    map.workers().next().map(|node| node.id)
}

/// Whether the archive's bucket exists, or may.
pub(crate) fn exists(view: &ControlView) -> bool {
    !matches!(view.bucket(BucketName::AUDIT_ARCHIVE), Ok(None))
}

impl Archive {
    pub(crate) fn note_departures(&self, map: &ClusterMap, now_ms: u64) {
        let mut left_ms = self.left_ms.lock();
        for node in map.nodes.values().filter(|node| has_left(node)) {
            left_ms.entry(node.id.0).or_insert(now_ms);
        }
    }

    /// A time by which a node had left.
    pub(crate) fn left_ms(&self, node: u64) -> Option<u64> {
        self.left_ms.lock().get(&node).copied()
    }

    fn update(&self, change: impl FnOnce(&mut Own)) {
        if let Some(own) = self.own.lock().as_mut() {
            change(own);
        }
    }
}

impl Audit {
    /// The number of objects in the archive, which counts that users see must leave out.
    pub fn n_archive_objects(&self) -> BoxFuture<'_, Result<u64, Error>> {
        Box::pin(async move {
            Ok(match self.archive_store().await? {
                Some(store) => store.objects(String::new()).await?.len() as u64,
                None => 0,
            })
        })
    }

    pub(crate) async fn archive_store(&self) -> Result<Option<Store>, Error> {
        match self.0.archive.engine.get() {
            Some(engine) => Store::open(engine).await,
            None => Ok(None),
        }
    }

    /// The copies of this node's segments.
    pub(crate) async fn own_entries(&self) -> Result<Vec<Entry>, Error> {
        let known = self.0.archive.own.lock().as_ref().map(|own| own.entries.clone());
        let entries = match known {
            Some(entries) => entries,
            None => self.list_own().await?.entries,
        };
        Ok(longest(entries).0)
    }

    async fn list_own(&self) -> Result<Own, Error> {
        let mut own = Own::default();
        if self.view(TICK).await.is_some_and(|view| !exists(&view)) {
            return Ok(own);
        }
        if let Some(store) = self.archive_store().await? {
            own.manifest = store.manifest(self.0.node.0).await?;
            own.entries = store.entries(self.0.node.0).await?;
            let manifest = &own.manifest;
            self.0.journal.resume(manifest.complete_ms, &manifest.gaps);
            for stream in Stream::ALL {
                let expired_ms = manifest.expired_ms[stream as usize];
                self.0.journal.note_expired(stream, expired_ms);
            }
        }
        Ok(own)
    }

    pub(crate) async fn keep_archive(self, job: Job) {
        job.allow_long_rounds();
        let mut schedule = Schedule::default();
        loop {
            let mut pause = TICK;
            job.round(async {
                let Err(error) = self.archive_round(&mut schedule).await else {
                    return Ok(Round::Done);
                };
                pause = RETRY_AFTER;
                self.0.archive.update(|own| own.is_stale = true);
                // Health has the cause already when the store takes no writes.
                if error.class().is_retryable() || error.class() == ErrorClass::OutOfSpace {
                    tracing::debug!(%error, "audit records can't be archived; retrying");
                    return Ok(Round::Pending);
                }
                Err(Failure(error.to_string()))
            })
            .await;
            tokio::select! {
                () = job.pause(pause) => {}
                () = self.0.archive.wanted.notified() => {}
            }
        }
    }

    /// Uploads the last records of a node that stops, so that the others can search them.
    pub(crate) async fn finish_archive(&self) {
        let finish = async {
            let view = self.view(STOP_WAIT).await.filter(exists)?;
            let engine = self.0.archive.engine.get()?;
            let map = view.map().ok()??;
            drop(view);
            let own = self.0.archive.own.lock().clone()?;
            if !self.unarchived(&own).is_empty() {
                let store = Store::open(engine).await.ok()??;
                self.upload(&store, &map, &own).await.ok()?;
            }
            Some(())
        };
        if self.0.peers.is_some() {
            let _ = timeout(STOP_WAIT, finish).await;
        }
    }

    async fn archive_round(&self, schedule: &mut Schedule) -> Result<(), Error> {
        let archive = &self.0.archive;
        let waiters = std::mem::take(&mut *archive.waiters.lock());
        let view = self.view(TICK).await;
        schedule.is_restored |= view.as_ref().is_some_and(ControlView::is_restore_pending);
        let map = view.and_then(|view| view.map().ok()?);
        let map = map.filter(|_| self.config().is_some());
        let (Some(map), Some(engine)) = (map, archive.engine.get()) else {
            return Ok(());
        };
        let known = archive.own.lock().clone().filter(|own| !own.is_stale);
        let own = match known {
            Some(own) => own,
            None => {
                let own = self.list_own().await?;
                // What a machine recorded before it rejoined belongs to its former number.
                let me = map.nodes.get(&self.0.node);
                if let Some(me) = me.filter(|me| me.joined > map.cluster.bootstrapped) {
                    self.0.journal.resume(me.joined.0, &[]);
                }
                *archive.own.lock() = Some(own.clone());
                own
            }
        };
        let unarchived = self.unarchived(&own);
        let n_records: u64 = unarchived.iter().map(|(_, n_records)| n_records).sum();
        metrics::gauge!("lakeport_audit_unarchived_records").set(n_records as f64);
        let state = self.0.journal.state();
        let kept = own.usage.gaps.as_deref().unwrap_or_default();
        let has_new_gap = own.manifest.complete_ms > 0
            && (state.gaps.iter().any(|gap| !own.manifest.gaps.contains(gap))
                || state.usage_gaps().iter().any(|gap| !kept.contains(gap)));
        if schedule.is_restored && !schedule.has_checked {
            self.drop_lost(&map).await?;
            schedule.has_checked = true;
            archive.update(|own| own.is_stale = true);
            return Ok(());
        }
        if n_records > 0 || has_new_gap {
            // A node that is drained stops as soon as it is removed.
            let me = map.nodes.get(&self.0.node);
            let is_leaving = me.is_some_and(|node| node.leaving_since.is_some());
            let waited = schedule.waiting_since.get_or_insert_with(Instant::now).elapsed();
            if is_leaving || !waiters.is_empty() || self.is_upload_due(&unarchived, waited) {
                let store = Store::create(engine).await?;
                match self.keep_own_gaps(&store).await {
                    // Counting replaces what is lost.
                    Err(Error::Corrupt { .. }) => {}
                    kept => kept?,
                }
                if self.upload(&store, &map, &own).await? {
                    schedule.waiting_since = None;
                }
            }
        }
        drop(waiters);
        let counted = self.count_own().await;
        self.trim_own().await?;
        counted?;
        self.sweep(&map, schedule).await
    }

    /// Records wait for [`DELAY`], unless the journal's limits are so low that they would expire first.
    fn is_upload_due(&self, unarchived: &[(Segment, u64)], waited: Duration) -> bool {
        let limits = self.limits();
        let requests = unarchived.iter().filter(|(s, _)| s.stream == Stream::Requests);
        let bytes: u64 = requests.map(|(segment, _)| segment.bytes).sum();
        waited >= DELAY.min(limits.retention / 8)
            || bytes >= Stream::Requests.budget(limits.max_bytes) / 8
    }

    /// The segments with records that the archive lacks, and how many; newest first.
    fn unarchived(&self, own: &Own) -> Vec<(Segment, u64)> {
        let archived = own.archived();
        let lacking = |segment: &Segment| {
            let n_archived = archived.get(&(segment.stream, segment.id)).copied().unwrap_or(0);
            segment.extent.n_records.saturating_sub(n_archived)
        };
        let mut segments = self.0.journal.segments(|segment| lacking(segment) > 0);
        segments.sort_by_key(|segment| Reverse(segment.extent.max_ms));
        let counted = segments.into_iter().map(|segment| {
            let n_records = lacking(&segment);
            (segment, n_records)
        });
        counted.collect()
    }

    /// Uploads for one step, and returns whether nothing is left that can be read.
    async fn upload(&self, store: &Store, map: &ClusterMap, own: &Own) -> Result<bool, Error> {
        let me = self.0.node.0;
        let archive = &self.0.archive;
        let journal = &self.0.journal;
        let began = Instant::now();
        let began_ms = self.now_ms();
        let recorder = &self.0.recorder;
        if recorder.n_pending() > 0 {
            self.flush().await;
        }
        let is_written = recorder.n_unwritten.load(Relaxed) == 0 && !recorder.is_stalled();
        let mut unreadable = None::<Gap>;
        let mut has_uploaded = false;
        for (segment, _) in self.unarchived(own) {
            if has_uploaded && began.elapsed() >= STEP {
                return Ok(false);
            }
            let mut lines = match journal.read(&segment).await {
                Ok(Some(lines)) => lines,
                Ok(None) => continue,
                Err(_) => {
                    let extent = segment.extent;
                    let gap = Gap::new(Cause::NoJournal, extent.min_ms, extent.max_ms);
                    unreadable.get_or_insert(gap).merge(gap);
                    continue;
                }
            };
            // It may have grown and been sealed since it was listed.
            let n_records = usize::try_from(segment.extent.n_records).unwrap_or(usize::MAX);
            let listed = crate::journal::lines(&lines).take(n_records);
            let n_bytes: usize = listed.map(<[u8]>::len).sum();
            lines.truncate(n_bytes);
            let node = node_of(&lines).filter(|node| map.nodes.contains_key(&NodeId(*node)));
            let entry = Entry::of(node.unwrap_or(me), &segment);
            if entry.node == me {
                let entry = store.write(entry, lines).await?;
                archive.update(|own| own.entries.push(entry));
            } else {
                if !store.has(&entry).await? {
                    store.write(entry, lines).await?;
                }
                archive.update(|own| own.adopted.extend([(entry.stream, entry.id)]));
            }
            has_uploaded = true;
        }
        let state = journal.state();
        let mut manifest = Manifest {
            complete_ms: own.manifest.complete_ms,
            expired_ms: Stream::ALL.map(|stream| state.expired_ms(stream)),
            gaps: state.gaps.into_iter().chain(unreadable).collect(),
            left_ms: None,
        };
        if has_uploaded || manifest != own.manifest {
            if is_written {
                manifest.complete_ms = began_ms;
            }
            store.put_manifest(me, &manifest).await?;
            archive.update(|own| own.manifest = manifest);
        }
        Ok(true)
    }

    /// A backup may name copies whose shards are gone, and no user can delete those. What the journal still has is
    /// uploaded again, and the rest becomes a gap.
    async fn drop_lost(&self, map: &ClusterMap) -> Result<(), Error> {
        let Some(store) = self.archive_store().await? else {
            return Ok(());
        };
        let me = self.0.node;
        let is_first = first_up(map) == Some(self.0.node);
        let is_mine = |node: &&Node| node.id == me || (is_first && node.state != NodeState::NodeUp);
        let nodes: Vec<NodeId> = map.nodes.values().filter(is_mine).map(|node| node.id).collect();
        for node in nodes {
            let mut lost = Vec::new();
            let mut gap = None::<Gap>;
            for entry in store.entries(node.0).await? {
                if !store.is_lost(entry.key()).await {
                    continue;
                }
                let is_same =
                    |s: &Segment| node == me && (s.stream, s.id) == (entry.stream, entry.id);
                if self.0.journal.segments(is_same).is_empty() {
                    let span = Gap::new(Cause::NoJournal, entry.extent.min_ms, entry.extent.max_ms);
                    gap.get_or_insert(span).merge(span);
                }
                lost.push(entry);
            }
            if let Some(gap) = gap {
                let mut manifest = store.manifest(node.0).await?;
                manifest.gaps.push(gap);
                store.put_manifest(node.0, &manifest).await?;
                if node == me {
                    self.0.journal.add_gap(gap);
                }
            }
            for entry in lost {
                store.delete(&entry).await?;
                self.0.archive.update(|own| own.entries.retain(|other| *other != entry));
            }
            let manifest = store.manifest(node.0).await?;
            let mut expired_ms = manifest.expired_ms[Stream::Requests as usize];
            if node == me {
                expired_ms = expired_ms.max(self.0.journal.state().expired_ms(Stream::Requests));
            }
            let ledger = Ledger { store: &store, node: node.0 };
            ledger.drop_lost(expired_ms).await?;
            // Requests that have both arrived and expired since the backup can't be counted again.
            if expired_ms > manifest.complete_ms {
                let gap = Gap::new(Cause::NoJournal, manifest.complete_ms, expired_ms);
                ledger.keep_gaps(&[gap], expired_ms).await?;
            }
        }
        Ok(())
    }

    async fn trim_own(&self) -> Result<(), Error> {
        let archive = &self.0.archive;
        let journal = &self.0.journal;
        let Some(mut own) = archive.own.lock().clone() else {
            return Ok(());
        };
        let segments = journal.segments(|_| true);
        let mut needed = held(&own.entries, &own.usage.counted);
        needed.extend(segments.iter().map(|s| (s.stream, s.id)));
        let state = journal.state();
        for stream in Stream::ALL {
            let expired_ms = &mut own.manifest.expired_ms[stream as usize];
            *expired_ms = state.expired_ms(stream).max(*expired_ms);
        }
        let (shorter, expired) = self.obsolete(own.entries, &needed, &mut own.manifest);
        if shorter.is_empty() && expired.is_empty() {
            return Ok(());
        }
        let Some(store) = self.archive_store().await? else {
            return Ok(());
        };
        if !expired.is_empty() {
            for entry in &expired {
                journal.note_expired(entry.stream, entry.extent.max_ms);
            }
            store.put_manifest(self.0.node.0, &own.manifest).await?;
            archive.update(|known| known.manifest = own.manifest);
        }
        for entry in shorter.into_iter().chain(expired) {
            store.delete(&entry).await?;
            archive.update(|own| own.entries.retain(|other| *other != entry));
        }
        Ok(())
    }

    /// The copies that longer ones have replaced, and those that have expired, which are noted in the manifest.
    fn obsolete(
        &self,
        entries: Vec<Entry>,
        needed: &BTreeSet<(Stream, u64)>,
        manifest: &mut Manifest,
    ) -> (Vec<Entry>, Vec<Entry>) {
        let (entries, shorter) = longest(entries);
        let limits = self.limits();
        let now_ms = self.cluster_time_ms().unwrap_or(0);
        let expired = retention::expired(&entries, needed, manifest.expired_ms, limits, now_ms);
        for entry in &expired {
            let newest_ms = &mut manifest.expired_ms[entry.stream as usize];
            *newest_ms = entry.extent.max_ms.max(*newest_ms);
        }
        (shorter, expired)
    }

    /// The first node that is up records when others have left, and counts and expires their records.
    async fn sweep(&self, map: &ClusterMap, schedule: &mut Schedule) -> Result<(), Error> {
        let left = self.0.archive.left_ms.lock().clone();
        let first = first_up(map);
        let every = (self.limits().retention / 8).clamp(DELAY, SWEEP_EVERY_MAX);
        let is_recent = |(at, n): (Instant, usize)| n == left.len() && at.elapsed() < every;
        let is_due = first == Some(self.0.node) && !schedule.swept.is_some_and(is_recent);
        let engine = self.0.archive.engine.get();
        let Some(engine) = engine.filter(|_| is_due && !left.is_empty()) else {
            return Ok(());
        };
        let store = Store::create(engine).await?;
        let n_left = left.len();
        let mut is_counted = true;
        for (node, left_ms) in left {
            let stored = store.manifest(node).await?;
            let mut manifest = stored.clone();
            manifest.left_ms.get_or_insert(left_ms);
            let entries = store.entries(node).await?;
            let ledger = Ledger { store: &store, node };
            let needed = self.count_for(&ledger, &manifest, &entries).await?;
            is_counted &= needed.is_empty();
            let (shorter, expired) = self.obsolete(entries, &needed, &mut manifest);
            if manifest != stored {
                store.put_manifest(node, &manifest).await?;
            }
            for entry in shorter.into_iter().chain(expired) {
                store.delete(&entry).await?;
            }
        }
        schedule.swept = is_counted.then(|| (Instant::now(), n_left));
        Ok(())
    }
}
