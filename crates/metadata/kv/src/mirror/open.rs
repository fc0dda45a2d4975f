//! Opens a mirrored store.

use super::choose::{Join, Plan, Seat, Seen, choose};
use super::commit::Commit;
use super::copies::Member;
use super::group::GroupQueue;
use super::keeper::{Bell, keep};
use super::options::MirrorOptions;
use super::place::{CopyPlace, Look, WitnessPlace};
use super::places::Places;
use super::records::{
    CopyRecord, CopyRows, Generation, Id, MAX_COPIES, MIRROR, Members, put_copy, put_members,
    put_sequence, read_rows,
};
use super::report::CopyState;
use super::shared::{Place, Shared};
use super::touched::{Touched, first_kept};
use super::witness::Witness;
use crate::{Durability, Error, Family, Kv, MAX_BATCH_BYTES, WriteBatch};
use lakeport_env::{DriveCall, wait_for_drives};
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};

/// A copy whose missing changes exceed this size can't catch up in one batch, and is filled again.
const CATCH_UP_BYTES: usize = MAX_BATCH_BYTES / 2;

pub(super) struct Parts {
    pub(super) places: Vec<Arc<dyn CopyPlace>>,
    pub(super) witnesses: Vec<Arc<dyn WitnessPlace>>,
    pub(super) families: Vec<Family>,
    pub(super) options: MirrorOptions,
}

/// The result of inspecting a location.
struct Looked {
    seat: Seat,
    kv: Option<Arc<dyn Kv>>,
    state: CopyState,
}

/// Reads the mirror's own rows from a copy.
pub(super) fn read_copy(name: &str, kv: &dyn Kv) -> Result<Option<CopyRows>, Error> {
    read_rows(name, &*kv.rows(MIRROR))
}

pub(super) fn open(parts: Parts) -> Result<Arc<Shared>, Error> {
    let n_places = parts.places.len();
    if n_places == 0 || n_places > MAX_COPIES {
        return Err(Error::Open {
            store: "mirror".into(),
            reason: format!(
                "{n_places} metadata directories given; 1 to {MAX_COPIES} are supported"
            ),
        });
    }
    let looked = look_at_all(&parts)?;
    let witnesses = read_witnesses(&parts);
    let (seats, rest): (Vec<Seat>, Vec<_>) =
        looked.into_iter().map(|l| (l.seat, (l.kv, l.state))).unzip();
    let options = &parts.options;
    let plan = choose(&seats, &witnesses, options.missing, options.initialize_if_blank)?;
    let shared = match plan {
        Plan::Found => initialize(parts)?,
        Plan::Join(join) => rejoin(parts, &seats, rest, &join)?,
    };
    let generation = shared.commit.lock().members.generation();
    let beside = seats.iter().map(|s| s.witness.as_ref());
    let apart = shared.witnesses.read().len() == witnesses.len();
    let told = apart
        && beside
            .chain(witnesses.iter().map(|w| Some(&w.1)))
            .all(|witness| witness.is_some_and(|w| w.generation == generation));
    if !told {
        shared.bear_witness(&shared.commit.lock());
    }
    if !shared.options.inline {
        start_keeper(&shared)?;
    }
    Ok(shared)
}

fn start_keeper(shared: &Arc<Shared>) -> Result<(), Error> {
    let (weak, bell) = (Arc::downgrade(shared), shared.bell.clone());
    bell.enter();
    let keep = move || {
        let (weak, bell): (Weak<Shared>, Arc<Bell>) = (weak, bell);
        keep(&weak);
        bell.leave();
    };
    let thread = std::thread::Builder::new().name("kv-keeper".into());
    match thread.spawn(keep) {
        Ok(_) => Ok(()),
        Err(error) => {
            shared.bell.leave();
            Err(Error::Open {
                store: "mirror".into(),
                reason: format!("failed to start a thread: {error}"),
            })
        }
    }
}

/// Runs blocking work on several locations concurrently. A location that hangs yields an error.
fn on_places<T: Send + 'static>(
    options: &MirrorOptions,
    work: impl Iterator<Item = (String, impl FnOnce() -> T + Send + 'static)>,
) -> Vec<io::Result<T>> {
    match options.inline {
        true => work.map(|(_, work)| Ok(work())).collect(),
        false => wait_for_drives(work.map(|(name, work)| DriveCall::start(name, work))),
    }
}

/// Inspects all locations, and treats one that hangs as absent.
fn look_at_all(parts: &Parts) -> Result<Vec<Looked>, Error> {
    let places = parts.places.iter().cloned();
    let looks = places.map(|place| (place.name(), move || look_at(&*place)));
    let named = parts.places.iter().zip(on_places(&parts.options, looks));
    let looked = named.map(|(place, looked)| {
        looked.unwrap_or_else(|error| Ok(Looked::silent(place.name(), error.to_string())))
    });
    looked.collect()
}

fn read_witnesses(parts: &Parts) -> Vec<(String, Witness)> {
    let places = parts.witnesses.iter().cloned();
    let reads = places.map(|place| (place.name(), move || read_witness(&*place)));
    let named = parts.witnesses.iter().zip(on_places(&parts.options, reads));
    let read = named.filter_map(|(place, read)| {
        let read =
            read.inspect_err(|error| tracing::warn!(%error, "failed to read a witness file"));
        Some((place.name(), read.ok()??))
    });
    read.collect()
}

impl Looked {
    fn silent(name: String, reason: String) -> Self {
        Self {
            seat: Seat { name, seen: Seen::Absent, witness: None },
            kv: None,
            state: CopyState::Absent { reason },
        }
    }
}

fn look_at(place: &dyn CopyPlace) -> Result<Looked, Error> {
    let name = place.name();
    let witness = read_witness(place);
    let (seen, kv, state) = match place.look() {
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
    let seat = Seat { name, seen, witness };
    Ok(Looked { seat, kv, state })
}

/// An unreadable witness file is ignored, since witnesses are only an extra safeguard against a
/// rare failure.
fn read_witness<P: WitnessPlace + ?Sized>(place: &P) -> Option<Witness> {
    match place.read_witness() {
        Ok(content) => {
            let content = content?;
            let witness = Witness::decode(&content);
            if witness.is_none() {
                tracing::warn!(place = %place.name(), "witness file is corrupt");
            }
            witness
        }
        Err(error) => {
            tracing::warn!(place = %place.name(), %error, "failed to read a witness file");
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
    let ids: Vec<Id> = parts.places.iter().map(|_| random_id()).collect();
    let mark = parts.options.random.next_u64();
    let members = Members::new(Generation { number: 1, mark }, ids.clone());
    let mut live = Vec::new();
    for (place, copy) in parts.places.iter().zip(ids) {
        let kv = place.build()?;
        kv.check_room_to_grow()?;
        let mut batch = WriteBatch::new();
        put_copy(&mut batch, CopyRecord { set, copy });
        put_members(&mut batch, &members);
        put_sequence(&mut batch, 0);
        kv.write(batch, Durability::Synced)?;
        place.activate()?;
        live.push((live.len(), copy, kv));
    }
    let places = parts.places.iter();
    let places = places.map(|place| Place::new(place.clone(), CopyState::Live, true));
    let places = places.collect();
    share(parts, places, set, members, 0, live, true)
}

/// Opens an existing set.
fn rejoin(
    parts: Parts,
    seats: &[Seat],
    mut rest: Vec<(Option<Arc<dyn Kv>>, CopyState)>,
    join: &Join,
) -> Result<Arc<Shared>, Error> {
    let rows = |index: usize| match &seats[index].seen {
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
    let keepers: Vec<Arc<dyn Kv>> = join.keepers.iter().map(take).collect();
    let work = join.keepers.iter().zip(&keepers).map(|(index, kv)| {
        let (families, source, kv) = (parts.families.clone(), source.clone(), kv.clone());
        let (current, behind) = (current.clone(), rows(*index).clone());
        let work = move || {
            catch_up(&families, &*source, &*kv, &current, &behind).map_err(io::Error::other)
        };
        (seats[*index].name.clone(), work)
    });
    let results = on_places(&parts.options, work);
    for ((index, kv), result) in join.keepers.iter().zip(keepers).zip(results) {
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
                let place = &seats[*index].name;
                tracing::warn!(%place, %error, behind, "metadata copy can't catch up and will be rebuilt");
            }
        }
    }
    let changed = live.len() != current.members.live.len();
    let places = parts.places.iter().zip(seats).zip(rest);
    let places = places.map(|((place, seat), (_, state))| {
        let ours = seat.witness.is_some() || matches!(seat.seen, Seen::Copy(_));
        Place::new(place.clone(), state, ours)
    });
    let places = places.collect();
    let (set, members) = (current.record.set, current.members.clone());
    let shared = share(parts, places, set, members, current.sequence, live, false)?;
    if changed {
        shared.go_on_with_what_is_left()?;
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
    let span = (behind.sequence, current.sequence);
    if span.0 < span.1 {
        let found = Touched::collect(source, families, span, CATCH_UP_BYTES)?;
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
    places: Vec<Place>,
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
        places: Places::new(places),
        witnesses: RwLock::new(parts.witnesses),
        families: parts.families,
        options: parts.options,
        bootstrapped,
        queue: GroupQueue::default(),
        commit: Mutex::new(commit),
        readers: RwLock::new(Arc::from(Vec::new())),
        bell: Arc::default(),
    };
    let mut commit = shared.commit.lock();
    for (place, copy, kv) in live {
        let lane = shared.new_lane(&shared.places[place].place.name())?;
        commit.live.push(Member {
            place,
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
