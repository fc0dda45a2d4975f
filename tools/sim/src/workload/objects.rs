//! Registers of the index groups: small objects.

use super::client::{Client, outcome_of};
use super::ranges::{self, RANGED};
use crate::history::{Action, Outcome, Register, Value};
use crate::replica::Group;
use bytes::Bytes;
use lakeport_metadata::WriteIdGuard;
use lakeport_proto::index::{
    Body, CommitVersion, CreateBucket, DeleteObject, ListObjects, Lookup, ObjectVersion,
    Precondition, Reason, RetryToken, Striped, answer::Kind as Answer, body::Kind as BodyKind,
    command::Kind as Command, outcome::Kind as Committed, query::Kind as Query,
};
use lakeport_types::{IndexGroupId, WriteId};
use std::collections::BTreeMap;

/// Of a bucket whose settings never change.
const RANGE_EPOCH: u64 = 1;

/// Size of an object that lies in shards.
const SHARDED_BYTES: u64 = 100_000;

/// How often a client asks again when it does not know what became of its command.
const RETRIES: u32 = 2;

/// Makes the bucket of a group, which may be there; tells whether it is now.
pub(super) async fn create_bucket(client: &Client, group: IndexGroupId) -> bool {
    let command = Command::CreateBucket(CreateBucket {
        bucket_id: bucket_of(group.0),
        name: format!("bucket-{group}"),
        owner: "simulation".into(),
        ..CreateBucket::default()
    });
    let created = client.metadata.propose_index(group, command).await;
    matches!(created, Ok(Committed::Bucket(_)))
}

/// Does something to an object. Some objects are small, others name shards that lie somewhere.
pub(super) async fn operate(client: &Client, register: &Register, action: Action) -> Outcome {
    let mut write = None;
    if !matches!(action, Action::Read | Action::Delete) && client.chance(0..3) == 0 {
        let group = IndexGroupId(register.group);
        match client.process.write_ids().next(group).await {
            Ok(guard) => write = Some(guard),
            Err(_) => return Outcome::Never,
        }
    }
    // The guard is held until the outcome is known: as long as it is, the group must take the write.
    let id = write.as_ref().map(WriteIdGuard::id);
    let Some(command) = command_for(client, register, action, id) else {
        return read(client, register).await;
    };
    // A retry names the same invocation: whatever became of the first try, it happens once.
    let mut outcome = propose(client, register, command.clone()).await;
    for _ in 0..RETRIES {
        if outcome != Outcome::Unknown || client.chance(0..3) == 0 {
            break;
        }
        if propose(client, register, command.clone()).await == Outcome::Done {
            outcome = Outcome::Done;
        }
    }
    outcome
}

/// The command of an action; a read has none.
pub(super) fn command_for(
    client: &Client,
    register: &Register,
    action: Action,
    id: Option<WriteId>,
) -> Option<Command> {
    Some(match action {
        Action::Read => return None,
        Action::Delete => delete(client, register),
        Action::Put(value) => commit(register, value, id, Precondition::default()),
        Action::PutNew(value) => {
            let condition = Precondition { if_none_match_any: true, ..Precondition::default() };
            commit(register, value, id, condition)
        }
        Action::Replace(old, value) => {
            let condition = Precondition { if_match: vec![etag(old)], ..Precondition::default() };
            commit(register, value, id, condition)
        }
    })
}

/// The bucket that has the registers of a group. The control plane hands out the first id.
pub(super) fn bucket_of(group: Group) -> u64 {
    match group {
        RANGED => 1,
        _ => 100 + u64::from(group),
    }
}

async fn propose(client: &Client, register: &Register, command: Command) -> Outcome {
    let group = IndexGroupId(register.group);
    match client.metadata.propose_index(group, command).await {
        Ok(Committed::Committed(_) | Committed::Deleted(_)) => Outcome::Done,
        Ok(Committed::Refused(refused))
            if matches!(refused.reason(), Reason::PreconditionFailed | Reason::NoSuchKey) =>
        {
            Outcome::Refused
        }
        Ok(Committed::Refused(refused)) if client.is_fenced(refused.reason()) => Outcome::Never,
        Ok(other) => {
            client.world.violated(format!("{register:?}: {other:?}"));
            Outcome::Unknown
        }
        Err(error) => outcome_of(&error),
    }
}

fn commit(
    register: &Register,
    value: Value,
    write: Option<WriteId>,
    condition: Precondition,
) -> Command {
    let (size, kind) = match write {
        Some(id) => (SHARDED_BYTES, BodyKind::Striped(shards(id))),
        None => {
            let body = Bytes::from(value.to_string());
            (body.len() as u64, BodyKind::Inline(body))
        }
    };
    let object = ObjectVersion {
        nonce: Bytes::copy_from_slice(&value.to_be_bytes()),
        size,
        etag: etag(value),
        owner: "simulation".into(),
        body: Some(Body { kind: Some(kind) }),
        ..ObjectVersion::default()
    };
    Command::CommitVersion(CommitVersion {
        bucket_id: bucket_of(register.group),
        range_epoch: RANGE_EPOCH,
        key: register.key.clone(),
        precondition: Some(condition),
        object: Some(object),
        retry: retry("PutObject", value),
        ..CommitVersion::default()
    })
}

/// Shards of a write, which nobody will ever read.
fn shards(id: WriteId) -> Striped {
    Striped {
        write_id: Bytes::copy_from_slice(&id.to_bytes()),
        placement_group: 1,
        group_epoch: 1,
        data: 2,
        parity: 1,
        cell_bytes: 64 * 1024,
        size: SHARDED_BYTES,
        flushed: 0b111,
        roots_hash: Bytes::from_static(&[9; 32]),
    }
}

fn delete(client: &Client, register: &Register) -> Command {
    let number = client.world.workload.lock().new_value();
    Command::DeleteObject(DeleteObject {
        bucket_id: bucket_of(register.group),
        range_epoch: RANGE_EPOCH,
        key: register.key.clone(),
        nonce: Bytes::copy_from_slice(&number.to_be_bytes()),
        owner: "simulation".into(),
        retry: retry("DeleteObject", number),
        ..DeleteObject::default()
    })
}

fn retry(operation: &str, number: u64) -> Option<RetryToken> {
    Some(RetryToken {
        principal: "simulation".into(),
        operation: operation.into(),
        invocation_id: number.to_string(),
        digest: Bytes::from_static(b"same"),
    })
}

fn etag(value: Value) -> String {
    format!("v{value}")
}

pub(super) fn value_of(object: &ObjectVersion) -> Option<Value> {
    object.etag.strip_prefix('v')?.parse().ok()
}

async fn read(client: &Client, register: &Register) -> Outcome {
    let query = Query::Lookup(Lookup {
        bucket_id: bucket_of(register.group),
        key: register.key.clone(),
        ..Lookup::default()
    });
    let group = IndexGroupId(register.group);
    match client.metadata.query_index(group, query).await {
        Ok(Answer::Object(object)) => Outcome::Found(value_of(&object)),
        Ok(Answer::Missing(_)) => Outcome::Found(None),
        Ok(other) => {
            client.world.violated(format!("{register:?}: {other:?}"));
            Outcome::Unknown
        }
        Err(_) => Outcome::Unknown,
    }
}

/// Lists the objects of a group: that is a read of each of them.
pub(super) async fn list(client: &Client, group: Group) {
    let world = &client.world;
    let tickets: Vec<_> = {
        let mut history = world.history.lock();
        let registers = history.registers();
        let here = registers.into_iter().filter(|register| register.group == group);
        let invoke = |register: Register| {
            let ticket = history.invoke(&register, Action::Read, world.step());
            (register, ticket)
        };
        here.map(invoke).collect()
    };
    let query = Query::ListObjects(ListObjects {
        bucket_id: bucket_of(group),
        max_keys: 1_000,
        ..ListObjects::default()
    });
    let answer = match group {
        RANGED => Box::pin(ranges::list(client, query)).await,
        _ => client.metadata.query_index(IndexGroupId(group), query).await.ok(),
    };
    let Some(Answer::Objects(page)) = answer else {
        return;
    };
    let listed = page.objects.iter();
    let listed = listed.filter_map(|o| Some((o.key.as_str(), value_of(o.object.as_ref()?))));
    let listed: BTreeMap<&str, Option<Value>> = listed.collect();
    let mut history = world.history.lock();
    for (register, ticket) in tickets {
        let found = listed.get(register.key.as_str()).copied().flatten();
        history.complete(&ticket, Outcome::Found(found), world.step());
    }
}
