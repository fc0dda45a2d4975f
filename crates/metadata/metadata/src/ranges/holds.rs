//! Takes and releases the holds of one group on the writes and part sets of others.

use super::call::{self, RangeError, unexpected};
use crate::index::{held_by_body, held_by_part};
use crate::{MetadataClient, MetadataError};
use bytes::Bytes;
use lakeport_env::Mutant;
use lakeport_proto::index::range_command::Kind;
use lakeport_proto::index::{
    AcquireHolds, CommitShared, Held, HoldRelease, ListReleases, Reason, Refused, ReleaseHolds,
    ReserveHolds, SettleReleases, Striped, answer, body, command, commit_shared, outcome, part,
    range_query,
};
use lakeport_types::IndexGroupId;
use std::collections::{BTreeMap, BTreeSet};

/// Where the body of [`commit_shared`] comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// From a lookup that this group answered.
    Copy(IndexGroupId),
    /// It was just written, under an id of the group that had the key until then.
    NewWrite,
}

/// A reservation whose holds were acquired.
#[derive(Debug, Default)]
pub(super) struct Acquired {
    /// 0: nothing had to be held.
    pub(super) hold_id: u64,
    /// What had no holder any more, and so is not held.
    pub(super) gone: BTreeSet<Bytes>,
}

/// Reserves holds at `holder` and acquires them at their homes. After an error the reservation is left to expire.
pub(super) async fn acquire(
    client: &dyn MetadataClient,
    holder: IndexGroupId,
    held: Vec<Held>,
    new_write: Option<Striped>,
) -> Result<Result<Acquired, Refused>, MetadataError> {
    let mut by_home: BTreeMap<u32, Vec<Bytes>> = BTreeMap::new();
    for held in &held {
        by_home.entry(held.home).or_default().push(held.id.clone());
    }
    let mut acquired = Acquired::default();
    if held.is_empty() {
        return Ok(Ok(acquired));
    }
    acquired.hold_id =
        match call::propose(client, holder, Kind::Reserve(ReserveHolds { held })).await? {
            Ok(outcome::Kind::Holds(holds)) => holds.hold_id,
            Ok(_) => return Err(unexpected(holder)),
            Err(refusal) => return Ok(Err(refusal)),
        };
    if Mutant::UnheldBytes.is_on() && new_write.is_none() {
        return Ok(Ok(acquired));
    }
    for (home, ids) in by_home {
        let command = Kind::Acquire(AcquireHolds {
            holder: holder.0,
            hold_id: acquired.hold_id,
            ids,
            new_write: new_write.clone(),
        });
        match call::propose(client, IndexGroupId(home), command).await? {
            Ok(outcome::Kind::Holds(holds)) => acquired.gone.extend(holds.gone),
            Ok(_) => return Err(unexpected(IndexGroupId(home))),
            Err(refusal) => {
                cancel(client, holder, acquired.hold_id).await;
                return Ok(Err(refusal));
            }
        }
    }
    Ok(Ok(acquired))
}

/// Gives up a reservation, unless it was used. If this fails, it expires.
pub(super) async fn cancel(client: &dyn MetadataClient, holder: IndexGroupId, hold_id: u64) {
    if hold_id == 0 {
        return;
    }
    let command = Kind::Settle(SettleReleases { delivered: Vec::new(), cancel: vec![hold_id] });
    if let Err(error) = call::run(client, holder, command).await {
        tracing::debug!(%error, "a reservation of holds is left to expire");
    }
}

/// Proposes to `group` a `CommitVersion` or `CommitPart` whose body belongs to another group.
///
/// After `STALE_RANGE` or `STALE_REVISION` call it again, even if the key is then back at the write's home. The shards of a new write are collected
/// if it is not committed: the caller must not remove them.
pub async fn commit_shared(
    client: &dyn MetadataClient,
    group: IndexGroupId,
    command: command::Kind,
    origin: Origin,
) -> Result<outcome::Kind, MetadataError> {
    let (kind, held, write) = match shared(command, origin, group) {
        Ok(found) => found,
        Err(plain) => return client.propose_index(group, *plain).await,
    };
    let new_write = write.filter(|_| origin == Origin::NewWrite);
    let acquired = match acquire(client, group, vec![held], new_write).await {
        Ok(Ok(acquired)) => acquired,
        Ok(Err(refusal)) => return Ok(outcome::Kind::Refused(refusal)),
        // The object is certainly not committed.
        Err(MetadataError::OutcomeUnknown { plane, reason }) => {
            return Err(MetadataError::Unavailable { plane, reason });
        }
        Err(e) => return Err(e),
    };
    let hold_id = acquired.hold_id;
    let refusal = if acquired.gone.is_empty() {
        let kind = Some(kind);
        match call::propose(client, group, Kind::Commit(CommitShared { hold_id, kind })).await? {
            Ok(outcome) => return Ok(outcome),
            Err(refusal) => refusal,
        }
    } else {
        Refused {
            reason: Reason::SourceGone.into(),
            detail: "the bytes were deleted meanwhile".to_owned(),
        }
    };
    // Until the next try, this is the only hold on a new write.
    let is_retried = matches!(refusal.reason(), Reason::StaleRange | Reason::StaleRevision);
    if !(is_retried && origin == Origin::NewWrite) {
        cancel(client, group, hold_id).await;
    }
    Ok(outcome::Kind::Refused(refusal))
}

/// The command as a shared commit, with what it holds and its write; or the command itself if it holds nothing.
fn shared(
    command: command::Kind,
    origin: Origin,
    group: IndexGroupId,
) -> Result<(commit_shared::Kind, Held, Option<Striped>), Box<command::Kind>> {
    let source = match origin {
        Origin::Copy(source) => source,
        Origin::NewWrite => group,
    };
    match command {
        command::Kind::CommitVersion(mut commit) => {
            let body =
                commit.object.as_mut().and_then(|object| object.body.as_mut()?.kind.as_mut());
            let held = body.as_deref().and_then(|body| held_by_body(body, source));
            let write = match body {
                Some(body::Kind::Striped(write)) => Some(write.clone()),
                Some(body::Kind::Multipart(set)) => {
                    set.home = set.home.or(Some(source.0));
                    None
                }
                _ => None,
            };
            match held {
                Some(held) => Ok((commit_shared::Kind::Version(commit), held, write)),
                None => Err(Box::new(command::Kind::CommitVersion(commit))),
            }
        }
        command::Kind::CommitPart(commit) => {
            let write = match commit.part.as_ref().and_then(|part| part.body.as_ref()) {
                Some(part::Body::Striped(write)) => Some(write.clone()),
                _ => None,
            };
            match commit.part.as_ref().and_then(held_by_part) {
                Some(held) => Ok((commit_shared::Kind::Part(commit), held, write)),
                None => Err(Box::new(command::Kind::CommitPart(commit))),
            }
        }
        other => Err(Box::new(other)),
    }
}

/// Releases one page of the holds that `group` no longer needs, and cancels expired reservations.
/// Returns how many rows of its outbox that were: call it until that is 0. If a group does not
/// answer, this fails, but what was for the other groups is delivered.
pub async fn deliver_releases(
    client: &dyn MetadataClient,
    group: IndexGroupId,
) -> Result<usize, RangeError> {
    let answer::Kind::Releases(page) =
        call::ask(client, group, range_query::Kind::Releases(ListReleases {})).await?
    else {
        return Err(unexpected(group).into());
    };
    let homes: BTreeSet<u32> =
        page.due.iter().flat_map(|row| &row.held).map(|held| held.home).collect();
    let names = |row: &HoldRelease, home: u32| row.held.iter().any(|held| held.home == home);
    let mut failed = BTreeMap::new();
    for home in homes {
        let command = Kind::Release(ReleaseHolds {
            holder: group.0,
            releases: page.due.iter().filter(|row| names(row, home)).cloned().collect(),
        });
        if let Err(e) = call::run(client, IndexGroupId(home), command).await {
            failed.insert(home, e);
        }
    }
    let delivered: Vec<u64> = page
        .due
        .iter()
        .filter(|row| !failed.keys().any(|home| names(row, *home)))
        .map(|row| row.id)
        .collect();
    let n_rows = delivered.len() + page.expired.len();
    if n_rows > 0 {
        let cancel = page.expired;
        call::run(client, group, Kind::Settle(SettleReleases { delivered, cancel })).await?;
    }
    failed.into_values().next().map_or(Ok(n_rows), Err)
}
