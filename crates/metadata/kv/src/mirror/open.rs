//! Opens a mirrored store.

use super::choose::{Candidate, Join, Plan, Seen, choose};
use super::commit::Commit;
use super::copies::Member;
use super::group::GroupQueue;
use super::location::{CopyLocation, Look, WitnessLocation};
use super::locations::Locations;
use super::options::MirrorOptions;
use super::reconciler::run_reconciler;
use super::records::{
    CopyRecord, CopyRows, Generation, Id, MAX_COPIES, MIRROR, Members, put_copy, put_members,
    put_sequence, read_rows,
};
use super::report::CopyState;
use super::shared::{Location, Shared};
use super::touched::{Touched, first_kept};
use super::witness::Witness;
use crate::{Durability, Error, Family, Kv, MAX_BATCH_BYTES, WriteBatch};
use lakeport_env::{DriveCall, wait_for_drives};
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// A copy whose missing changes exceed this size can't catch up in one batch, and is filled again.
const CATCH_UP_BYTES: usize = MAX_BATCH_BYTES / 2;

pub(super) struct Parts {
    pub(super) locations: Vec<Arc<dyn CopyLocation>>,
    pub(super) witnesses: Vec<Arc<dyn WitnessLocation>>,
    pub(super) families: Vec<Family>,
    pub(super) options: MirrorOptions,
}

struct Inspection {
    candidate: Candidate,
    kv: Option<Arc<dyn Kv>>,
    state: CopyState,
}

pub(super) fn read_copy(name: &str, kv: &dyn Kv) -> Result<Option<CopyRows>, Error> {
    read_rows(name, &*kv.rows(MIRROR))
}

pub(super) fn open(parts: Parts) -> Result<Arc<Shared>, Error> {
    let n_locations = parts.locations.len();
    if n_locations == 0 || n_locations > MAX_COPIES {
        return Err(Error::Open {
            store: "mirror".into(),
            reason: format!(
                "{n_locations} metadata directories given; 1 to {MAX_COPIES} are supported"
            ),
        });
    }
    let inspected = inspect_all(&parts)?;
    let witnesses = read_witnesses(&parts);
    let (candidates, rest): (Vec<Candidate>, Vec<_>) =
        inspected.into_iter().map(|l| (l.candidate, (l.kv, l.state))).unzip();
    let options = &parts.options;
    let plan = choose(&candidates, &witnesses, options.missing, options.initialize_if_blank)?;
    let shared = match plan {
        Plan::Initialize => initialize(parts)?,
        Plan::Join(join) => rejoin(parts, &candidates, rest, &join)?,
    };
    let generation = shared.commit.lock().members.generation();
    let colocated = candidates.iter().map(|s| s.witness.as_ref());
    let apart = shared.witnesses.read().len() == witnesses.len();
    let told = apart
        && colocated
            .chain(witnesses.iter().map(|w| Some(&w.1)))
            .all(|witness| witness.is_some_and(|w| w.generation == generation));
    if !told {
        shared.update_witnesses(&shared.commit.lock());
    }
    if !shared.options.inline {
        start_reconciler(&shared)?;
    }
    Ok(shared)
}

fn start_reconciler(shared: &Arc<Shared>) -> Result<(), Error> {
    let weak = Arc::downgrade(shared);
    let notifier = shared.notifier.clone();
    notifier.enter();
    let task = move || {
        run_reconciler(&weak);
        notifier.leave();
    };
    let thread = std::thread::Builder::new().name("kv-keeper".into());
    match thread.spawn(task) {
        Ok(_) => Ok(()),
        Err(error) => {
            shared.notifier.leave();
            Err(Error::Open {
                store: "mirror".into(),
                reason: format!("failed to start a thread: {error}"),
            })
        }
    }
}

/// Runs blocking work on several locations concurrently. A location that hangs yields an error.
fn on_locations<T: Send + 'static>(
    options: &MirrorOptions,
    work: impl Iterator<Item = (String, impl FnOnce() -> T + Send + 'static)>,
) -> Vec<io::Result<T>> {
    if options.inline {
        work.map(|(_, work)| Ok(work())).collect()
    } else {
        wait_for_drives(work.map(|(name, work)| DriveCall::start(name, work)))
    }
}

/// Inspects all locations, and treats one that hangs as absent.
fn inspect_all(parts: &Parts) -> Result<Vec<Inspection>, Error> {
    let locations = parts.locations.iter().cloned();
    let looks = locations.map(|location| (location.name(), move || inspect(&*location)));
    let named = parts.locations.iter().zip(on_locations(&parts.options, looks));
    let inspected = named.map(|(location, inspected)| {
        inspected.unwrap_or_else(|error| Ok(Inspection::silent(location.name(), error.to_string())))
    });
    inspected.collect()
}

fn read_witnesses(parts: &Parts) -> Vec<(String, Witness)> {
    let locations = parts.witnesses.iter().cloned();
    let reads = locations.map(|location| (location.name(), move || read_witness(&*location)));
    let named = parts.witnesses.iter().zip(on_locations(&parts.options, reads));
    let read = named.filter_map(|(location, read)| {
        let read =
            read.inspect_err(|error| tracing::warn!(%error, "failed to read a witness file"));
        Some((location.name(), read.ok()??))
    });
    read.collect()
}

impl Inspection {
    fn silent(name: String, reason: String) -> Self {
        Self {
            candidate: Candidate { name, seen: Seen::Absent, witness: None },
            kv: None,
            state: CopyState::Absent { reason },
        }
    }
}

fn inspect(location: &dyn CopyLocation) -> Result<Inspection, Error> {
    let name = location.name();
    let witness = read_witness(location);
    let (seen, kv, state) = match location.look() {
        Look::Busy { .. } => return Err(Error::InUse { store: name }),
        Look::Absent { reason } => (Seen::Absent, None, CopyState::Absent { reason }),
        Look::Blank => (Seen::Blank, None, CopyState::Blank),
        Look::Foreign { reason } => (Seen::Unusable, None, CopyState::Refused { reason }),
        Look::Damaged { reason } => (Seen::Unusable, None, CopyState::Damaged { reason }),
        Look::Store(kv) => match read_copy(&name, &*kv) {
            Ok(Some(rows)) => {
                let generation = rows.members.generation().number;
                (Seen::Copy(rows), Some(kv), CopyState::Stale { generation })
            }
            Ok(None) => {
                let reason = "not a metadata copy".into();
                (Seen::Unusable, None, CopyState::Refused { reason })
            }
            Err(error) => {
                let reason = error.to_string();
                (Seen::Unusable, None, CopyState::Damaged { reason })
            }
        },
    };
    let candidate = Candidate { name, seen, witness };
    Ok(Inspection { candidate, kv, state })
}

/// An unreadable witness file is ignored, since witnesses are only an extra safeguard against a
/// rare failure.
fn read_witness<P: WitnessLocation + ?Sized>(location: &P) -> Option<Witness> {
    match location.read_witness() {
        Ok(content) => {
            let content = content?;
            let witness = Witness::decode(&content);
            if witness.is_none() {
                tracing::warn!(place = %location.name(), "witness file is corrupt");
            }
            witness
        }
        Err(error) => {
            tracing::warn!(place = %location.name(), %error, "failed to read a witness file");
            None
        }
    }
}

/// Creates a new set. If this is interrupted, the next open uses the copies that were completed and
/// fills the others.
fn initialize(parts: Parts) -> Result<Arc<Shared>, Error> {
    let random_id = || {
        let mut id = [0; 16];
        parts.options.random.fill(&mut id);
        Id(id)
    };
    let set = random_id();
    let ids: Vec<Id> = parts.locations.iter().map(|_| random_id()).collect();
    let mark = parts.options.random.next_u64();
    let members = Members::new(Generation { number: 1, mark }, ids.clone());
    let mut live = Vec::new();
    for (location, copy) in parts.locations.iter().zip(ids) {
        let kv = location.build()?;
        kv.check_room_to_grow()?;
        let mut batch = WriteBatch::new();
        put_copy(&mut batch, CopyRecord { set, copy });
        put_members(&mut batch, &members);
        put_sequence(&mut batch, 0);
        kv.write(batch, Durability::Synced)?;
        location.activate()?;
        live.push((live.len(), copy, kv));
    }
    let locations = parts.locations.iter();
    let locations =
        locations.map(|location| Location::new(location.clone(), CopyState::Live, true));
    let locations = locations.collect();
    share(parts, locations, set, members, 0, live, true)
}

fn rejoin(
    parts: Parts,
    candidates: &[Candidate],
    mut rest: Vec<(Option<Arc<dyn Kv>>, CopyState)>,
    join: &Join,
) -> Result<Arc<Shared>, Error> {
    let rows = |index: usize| match &candidates[index].seen {
        Seen::Copy(rows) => rows,
        _ => unreachable!("only copies are joined"),
    };
    let current = rows(join.winner);
    let source = rest[join.winner].0.take().expect("a copy has a store");
    // The writes that recovery found may exist only in the page cache.
    source.flush()?;
    rest[join.winner].1 = CopyState::Live;
    let mut live = vec![(join.winner, current.record.copy, source.clone())];
    let take = |index: &usize| rest[*index].0.take().expect("a copy has a store");
    let followers: Vec<Arc<dyn Kv>> = join.followers.iter().map(take).collect();
    let work = join.followers.iter().zip(&followers).map(|(index, kv)| {
        let families = parts.families.clone();
        let source = source.clone();
        let kv = kv.clone();
        let current = current.clone();
        let behind = rows(*index).clone();
        let work = move || {
            catch_up(&families, &*source, &*kv, &current, &behind).map_err(io::Error::other)
        };
        (candidates[*index].name.clone(), work)
    });
    let results = on_locations(&parts.options, work);
    for ((index, kv), result) in join.followers.iter().zip(followers).zip(results) {
        let behind = current.sequence - rows(*index).sequence;
        match result.and_then(|result| result) {
            Ok(()) => {
                rest[*index].1 = match behind {
                    0 => CopyState::Live,
                    batches => CopyState::CaughtUp { batches },
                };
                live.push((*index, rows(*index).record.copy, kv));
            }
            Err(error) => {
                let location = &candidates[*index].name;
                tracing::warn!(place = %location, %error, behind, "metadata copy can't catch up and will be rebuilt");
            }
        }
    }
    let changed = live.len() != current.members.live.len();
    let locations = parts.locations.iter().zip(candidates).zip(rest);
    let locations = locations.map(|((location, candidate), (_, state))| {
        let ours = candidate.witness.is_some() || matches!(candidate.seen, Seen::Copy(_));
        Location::new(location.clone(), state, ours)
    });
    let locations = locations.collect();
    let set = current.record.set;
    let members = current.members.clone();
    let shared = share(parts, locations, set, members, current.sequence, live, false)?;
    if changed {
        shared.continue_with_remaining()?;
    }
    Ok(shared)
}

/// Brings a live copy up to the state of `source`. It uses a single batch, so that a crash can't
/// leave the copy partly updated.
fn catch_up(
    families: &[Family],
    source: &dyn Kv,
    target: &dyn Kv,
    current: &CopyRows,
    behind: &CopyRows,
) -> Result<(), Error> {
    if behind.sequence == current.sequence && behind.members == current.members {
        return target.flush();
    }
    let too_far = || Error::Corrupt { store: "copy".into(), reason: "too far behind".into() };
    let mut batch = WriteBatch::new();
    if behind.sequence < current.sequence {
        let found =
            Touched::collect(source, families, behind.sequence, current.sequence, CATCH_UP_BYTES)?;
        let found = found.filter(|(_, last)| *last == current.sequence);
        let (touched, _) = found.ok_or_else(too_far)?;
        touched.changes(source, |op| {
            batch.push(op);
            if batch.approximate_bytes() > CATCH_UP_BYTES {
                return Err(too_far());
            }
            Ok(())
        })?;
    }
    put_members(&mut batch, &current.members);
    put_sequence(&mut batch, current.sequence);
    target.write(batch, Durability::Synced)
}

fn share(
    parts: Parts,
    locations: Vec<Location>,
    set: Id,
    members: Members,
    sequence: u64,
    live: Vec<(usize, Id, Arc<dyn Kv>)>,
    bootstrapped: bool,
) -> Result<Arc<Shared>, Error> {
    let first = match live.first() {
        Some((_, _, kv)) => first_kept(&*kv.rows(MIRROR))?,
        None => None,
    };
    let commit = Commit {
        set,
        members,
        sequence,
        live: Vec::new(),
        first_kept: first.unwrap_or(sequence + 1),
        filling: BTreeMap::new(),
        failed: None,
    };
    let shared = Shared {
        locations: Locations::new(locations),
        witnesses: RwLock::new(parts.witnesses),
        families: parts.families,
        options: parts.options,
        bootstrapped,
        queue: GroupQueue::default(),
        commit: Mutex::new(commit),
        readers: RwLock::new(Arc::from(Vec::new())),
        notifier: Arc::default(),
    };
    let mut commit = shared.commit.lock();
    for (location, copy, kv) in live {
        let lane = shared.new_lane(&shared.locations[location].location.name())?;
        commit.live.push(Member {
            location,
            copy,
            kv,
            lane,
            suspect: Arc::new(AtomicBool::new(false)),
        });
    }
    shared.publish(&commit);
    drop(commit);
    Ok(Arc::new(shared))
}
