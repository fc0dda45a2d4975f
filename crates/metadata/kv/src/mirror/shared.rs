use super::commit::Commit;
use super::copies::Reader;
use super::group::GroupQueue;
use super::lane::Lane;
use super::location::{CopyLocation, WitnessLocation};
use super::locations::Locations;
use super::options::MirrorOptions;
use super::reconciler::Notifier;
use super::records::Id;
use super::report::{CopyReport, CopyState, MirrorReport};
use super::witness::Witness;
use crate::{Error, Family};
use metrics::gauge;
use parking_lot::{Mutex, RwLock};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

/// The timeout for writing witness files. They are also written next to lost copies, whose drives
/// may hang.
const WITNESS_LIMIT: Duration = Duration::from_secs(2);

/// The state that the writers, the readers and the reconciler of a mirrored store share.
pub(super) struct Shared {
    pub(super) locations: Locations,
    /// The locations on other drives that hold only a witness file.
    pub(super) witnesses: RwLock<Vec<Arc<dyn WitnessLocation>>>,
    pub(super) families: Vec<Family>,
    pub(super) options: MirrorOptions,
    pub(super) bootstrapped: bool,
    pub(super) queue: GroupQueue,
    /// Held while a group is committed and while a copy joins.
    pub(super) commit: Mutex<Commit>,
    pub(super) readers: RwLock<Arc<[Reader]>>,
    pub(super) notifier: Arc<Notifier>,
}

pub(super) struct Location {
    pub(super) location: Arc<dyn CopyLocation>,
    pub(super) state: Mutex<CopyState>,
    /// Whether a thread is inspecting or filling the location.
    pub(super) busy: AtomicBool,
    /// Whether a copy of this set was ever found here. A blank location gets no witness file.
    pub(super) ours: AtomicBool,
    /// Whether the location should hold a copy. If not, its copy is dropped and deleted.
    pub(super) wanted: AtomicBool,
    /// Whether the live copy's directory was found removed or replaced.
    pub(super) moved: AtomicBool,
    /// Whether a check of the directory is in progress.
    pub(super) probing: AtomicBool,
    /// Whether the last fill failed for lack of space, in which case retries are not logged.
    pub(super) lacks_space: AtomicBool,
}

impl Location {
    pub(super) fn new(location: Arc<dyn CopyLocation>, state: CopyState, ours: bool) -> Self {
        Self {
            location,
            state: Mutex::new(state),
            busy: AtomicBool::new(false),
            ours: AtomicBool::new(ours),
            wanted: AtomicBool::new(true),
            moved: AtomicBool::new(false),
            probing: AtomicBool::new(false),
            lacks_space: AtomicBool::new(false),
        }
    }
}

impl Shared {
    pub(super) fn report(&self) -> MirrorReport {
        let (set, generation, sequence) = {
            let commit = self.commit.lock();
            let generation = commit.members.generation().number;
            (commit.set, generation, commit.sequence)
        };
        let copies = self.locations.iter().map(|location| CopyReport {
            location: location.location.name(),
            state: location.state.lock().clone(),
            is_wanted: location.is_wanted(),
            is_in_place: !location.moved.load(Ordering::Acquire),
        });
        MirrorReport {
            set: set.to_string(),
            generation,
            sequence,
            bootstrapped: self.bootstrapped,
            copies: copies.collect(),
        }
    }

    pub(super) fn publish(&self, commit: &Commit) {
        let readers: Vec<Reader> =
            commit.live.iter().map(|member| member.reader(&self.families)).collect();
        *self.readers.write() = readers.into();
        #[expect(clippy::cast_precision_loss, reason = "at most 16")]
        gauge!("lakeport_kv_mirror_live_copies").set(commit.live.len() as f64);
    }

    pub(super) fn set_state(&self, location: usize, state: CopyState) {
        *self.locations[location].state.lock() = state;
    }

    pub(super) fn new_lane(&self, location: &str) -> Result<Option<Lane>, Error> {
        if self.options.inline {
            return Ok(None);
        }
        Lane::start(location).map(Some)
    }

    pub(super) fn random_id(&self) -> Id {
        let mut id = [0; 16];
        self.options.random.fill(&mut id);
        Id(id)
    }

    /// Writes the generation to every writable witness file. The live copies have already stored
    /// it, so a crash before this loses nothing.
    pub(super) fn update_witnesses(&self, commit: &Commit) {
        let ours = self.locations.iter().filter(|location| location.is_ours());
        let colocated = ours.map(|location| Target::Colocated(location.location.clone()));
        let standalone = self.witnesses.read().clone().into_iter().map(Target::Standalone);
        let targets = colocated.chain(standalone).collect();
        write_witnesses(targets, commit.witness(), self.options.inline);
    }
}

impl Location {
    fn is_ours(&self) -> bool {
        self.ours.load(Ordering::Acquire)
    }

    pub(super) fn is_wanted(&self) -> bool {
        self.wanted.load(Ordering::Acquire)
    }
}

enum Target {
    Colocated(Arc<dyn CopyLocation>),
    Standalone(Arc<dyn WitnessLocation>),
}

impl Target {
    fn write(&self, content: &[u8]) {
        let (name, result) = match self {
            Self::Colocated(location) => (location.name(), location.write_witness(content)),
            Self::Standalone(location) => (location.name(), location.write_witness(content)),
        };
        if let Err(error) = result {
            tracing::warn!(place = %name, %error, "failed to write a witness file");
        }
    }
}

fn write_witnesses(targets: Vec<Target>, witness: Witness, inline: bool) {
    let content: Arc<[u8]> = witness.encode().into();
    if inline {
        return targets.iter().for_each(|target| target.write(&content));
    }
    let (done, finished) = channel();
    let mut under_way = 0;
    for target in targets {
        let content = content.clone();
        let done = done.clone();
        let write = move || {
            target.write(&content);
            drop(target);
            let _ = done.send(());
        };
        let thread = std::thread::Builder::new().name("kv-witness".into());
        match thread.spawn(write) {
            Ok(_) => under_way += 1,
            Err(error) => tracing::warn!(%error, "failed to start a thread for a witness file"),
        }
    }
    let until = Instant::now() + WITNESS_LIMIT;
    for _ in 0..under_way {
        let left = until.saturating_duration_since(Instant::now());
        if finished.recv_timeout(left).is_err() {
            return tracing::warn!("timed out writing a witness file");
        }
    }
}
