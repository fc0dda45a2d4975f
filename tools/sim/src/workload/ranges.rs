//! Registers of a bucket whose key ranges move between the index groups. Every client is also a driver of the moves.

use super::client::{Client, outcome_of};
use super::objects::{bucket_of, command_for, value_of};
use crate::history::{Action, Outcome, Register};
use crate::replica::Group;
use lakeport_metadata::ranges::{self, Origin, Progress, RangeError, RangeMap};
use lakeport_metadata::{Freshness, MetadataError, WriteIdGuard};
use lakeport_proto::control::{self, BeginCreateBucket, FinishCreateBucket};
use lakeport_proto::index::{
    CheckWrites, CreateBucket, ListObjects, Lookup, ObjectVersion, Reason, WriteState,
    answer::Kind as Answer, body::Kind as BodyKind, command::Kind as Command,
    outcome::Kind as Committed, query::Kind as Query,
};
use lakeport_types::{IndexGroupId, WriteId};

/// Stands for this bucket where other registers name their group.
pub(super) const RANGED: Group = Group::MAX;

const BUCKET: &str = "ranged";
const OWNER: &str = "simulation";

/// Where ranges start: before, between and among the keys of the registers.
const BOUNDS: [&str; 5] = ["", "register-0/", "register-0/1", "register-1/", "register-1/1"];

/// How often an operation is tried, following the map.
const TRIES: u32 = 3;

/// The map that this client knows.
async fn known_map(client: &Client) -> Option<RangeMap> {
    let known = client.range_map.lock().clone();
    match known {
        Some(map) => Some(map),
        None => fresh_map(client).await,
    }
}

/// The present map. Whoever finds no bucket creates it.
async fn fresh_map(client: &Client) -> Option<RangeMap> {
    let view = client.metadata.control(Freshness::Linearizable).await.ok()?;
    let Some(bucket) = view.bucket(BUCKET).ok()?.filter(|bucket| bucket.is_visible()) else {
        create_bucket(client).await;
        return None;
    };
    let map = view.range_map(&bucket).ok()?;
    *client.range_map.lock() = Some(map.clone());
    Some(map)
}

async fn create_bucket(client: &Client) {
    let begin = control::command::Kind::BeginCreateBucket(BeginCreateBucket {
        name: BUCKET.into(),
        owner: OWNER.into(),
        ..BeginCreateBucket::default()
    });
    let Ok(control::outcome::Kind::Bucket(row)) = client.metadata.propose_control(begin).await
    else {
        return;
    };
    let create = Command::CreateBucket(CreateBucket {
        bucket_id: row.bucket_id,
        name: BUCKET.into(),
        owner: OWNER.into(),
        ..CreateBucket::default()
    });
    let created = client.metadata.propose_index(IndexGroupId(row.index_group), create).await;
    if matches!(created, Ok(Committed::Bucket(_))) {
        let finish = control::command::Kind::FinishCreateBucket(FinishCreateBucket {
            name: row.name,
            bucket_id: row.bucket_id,
        });
        // If this fails, the next client does it.
        drop(client.metadata.propose_control(finish).await);
    }
}

/// After a group has refused `map`: reads it again, and if it is the same, helps the move that is in the way.
async fn follow(client: &Client, map: &RangeMap) {
    if fresh_map(client).await.as_ref() == Some(map) {
        checked(client, ranges::advance(&*client.metadata, BUCKET).await);
    }
}

/// Faults may interrupt a step, but no group may find one malformed.
fn checked<T>(client: &Client, result: Result<T, RangeError>) -> Option<T> {
    match &result {
        Err(RangeError::Step(why)) if why.contains("INVALID_COMMAND") => {
            client.world.violated(format!("ranges: {why}"))
        }
        Err(RangeError::Metadata(error @ MetadataError::Corrupt { .. })) => {
            client.world.violated(format!("ranges: {error}"))
        }
        _ => {}
    }
    result.ok()
}

/// Does something to an object, in whichever group has it.
pub(super) async fn operate(client: &Client, register: &Register, action: Action) -> Outcome {
    if action == Action::Read {
        return read(client, register).await;
    }
    let Some(map) = known_map(client).await else {
        return Outcome::Never;
    };
    let mut write = None;
    if action != Action::Delete && client.chance(0..2) == 0 {
        match client.process.write_ids().next(map.group_of(&register.key)).await {
            Ok(guard) => write = Some(guard),
            Err(_) => return Outcome::Never,
        }
    }
    let id = write.as_ref().map(WriteIdGuard::id);
    match command_for(client, register, action, id) {
        Some(command) => propose(client, register, &command, id).await,
        None => Outcome::Never,
    }
}

/// Every try names the same invocation, so the command happens once, in whichever groups it is tried.
async fn propose(
    client: &Client,
    register: &Register,
    command: &Command,
    write: Option<WriteId>,
) -> Outcome {
    let mut so_far = Outcome::Never;
    let mut is_shared = false;
    for _ in 0..TRIES {
        let Some(map) = known_map(client).await else {
            break;
        };
        let group = map.group_of(&register.key);
        is_shared |= write.is_some_and(|write| write.group != group);
        let outcome = if is_shared {
            ranges::commit_shared(&*client.metadata, group, command.clone(), Origin::NewWrite).await
        } else {
            client.metadata.propose_index(group, command.clone()).await
        };
        let reason = match outcome {
            Ok(Committed::Committed(_) | Committed::Deleted(_)) => return Outcome::Done,
            Ok(Committed::Refused(refused)) => refused.reason(),
            Ok(_) => Reason::Unspecified,
            Err(error) if outcome_of(&error) == Outcome::Unknown => {
                so_far = Outcome::Unknown;
                continue;
            }
            Err(_) => break,
        };
        match reason {
            Reason::StaleRange => follow(client, &map).await,
            Reason::PreconditionFailed | Reason::NoSuchKey if so_far == Outcome::Never => {
                return Outcome::Refused;
            }
            Reason::PreconditionFailed | Reason::NoSuchKey | Reason::SourceGone => break,
            _ if client.is_fenced(reason) => break,
            _ => {
                client.world.violated(format!("{register:?}: {reason:?}"));
                return Outcome::Unknown;
            }
        }
    }
    so_far
}

/// The object under a key, if there is one; `None` if no group has answered.
async fn look_up(client: &Client, key: &str) -> Option<Option<ObjectVersion>> {
    for _ in 0..TRIES {
        let map = known_map(client).await?;
        let query = Query::Lookup(Lookup {
            bucket_id: bucket_of(RANGED),
            key: key.to_owned(),
            ..Lookup::default()
        });
        match client.metadata.query_index(map.group_of(key), query).await.ok()? {
            Answer::Object(object) => return Some(Some(object)),
            Answer::Missing(missing) if missing.reason() == Reason::StaleRange => {
                follow(client, &map).await
            }
            _ => return Some(None),
        }
    }
    None
}

async fn read(client: &Client, register: &Register) -> Outcome {
    let Some(found) = look_up(client, &register.key).await else {
        return Outcome::Unknown;
    };
    if let Some(object) = &found {
        check_held(client, register, object).await;
    }
    Outcome::Found(found.as_ref().and_then(value_of))
}

/// The home of an object's write must count it as referenced for as long as the object exists.
async fn check_held(client: &Client, register: &Register, object: &ObjectVersion) {
    let Some(BodyKind::Striped(write)) = object.body.as_ref().and_then(|body| body.kind.as_ref())
    else {
        return;
    };
    let Some(id) = WriteId::from_bytes(&write.write_id) else {
        return;
    };
    let query = Query::CheckWrites(CheckWrites { write_ids: vec![write.write_id.clone()] });
    let Ok(Answer::WriteStates(found)) = client.metadata.query_index(id.group, query).await else {
        return;
    };
    if found.states == [i32::from(WriteState::Referenced)] {
        return;
    }
    let later = look_up(client, &register.key).await.flatten();
    if later.is_some_and(|later| later.etag == object.etag) {
        client
            .world
            .violated(format!("bytes are held: {register:?} names {id}, which has no holder"));
    }
}

/// Answers a listing, unless the map is out of date or a group is away.
pub(super) async fn list(client: &Client, query: Query) -> Option<Answer> {
    let map = known_map(client).await?;
    let answer = ranges::list(&*client.metadata, &map, query).await.ok()?;
    if matches!(answer, Answer::Missing(_)) {
        follow(client, &map).await;
        return None;
    }
    Some(answer)
}

/// Begins a move, aborts it or takes it further, and delivers some group's releases.
pub(super) async fn drive(client: &Client) {
    let metadata = &*client.metadata;
    let Some(map) = fresh_map(client).await else {
        return;
    };
    let groups: Vec<IndexGroupId> = client.world.plan.index_groups().collect();
    let group = pick(client, &groups);
    match &map.moving {
        Some(moving) if client.chance(0..12) == 0 => {
            checked(client, ranges::abort_move(metadata, BUCKET, moving.id).await);
        }
        Some(_) => {}
        None => {
            let start = pick(client, &BOUNDS);
            let end = map.range_of(start).end;
            let mut ends = vec![end.as_str()];
            ends.extend(
                BOUNDS
                    .into_iter()
                    .filter(|bound| *bound > start && (end.is_empty() || *bound < end.as_str())),
            );
            let begun =
                ranges::begin_move(metadata, BUCKET, start, pick(client, &ends), group).await;
            if let Some(moving) = checked(client, begun) {
                client.world.note(format_args!("{} begins {moving:?}", client.node()));
            }
        }
    }
    for _ in 0..=client.chance(0..4) {
        if checked(client, ranges::advance(metadata, BUCKET).await) != Some(Progress::Working) {
            break;
        }
    }
    checked(client, ranges::deliver_releases(metadata, group).await);
}

fn pick<T: Copy>(client: &Client, among: &[T]) -> T {
    let at = client.chance(0..among.len() as u64);
    among[usize::try_from(at).unwrap_or(0)]
}

/// One step towards rest. Returns whether no move is left, every range answers, and every release is delivered.
pub(super) async fn settle(client: &Client) -> bool {
    let metadata = &*client.metadata;
    let everything = Query::ListObjects(ListObjects {
        bucket_id: bucket_of(RANGED),
        max_keys: 1_000,
        ..ListObjects::default()
    });
    let progress = checked(client, ranges::advance(metadata, BUCKET).await);
    if progress != Some(Progress::Idle) || list(client, everything).await.is_none() {
        return false;
    }
    for group in client.world.plan.index_groups() {
        if checked(client, ranges::deliver_releases(metadata, group).await) != Some(0) {
            return false;
        }
    }
    true
}
