//! Mutations that happen once, however often they are asked for: what one answered is kept in the same
//! entry as its deed, and a repeated request gets that answer.
//!
//! A refusal changes nothing, so it is not kept: the repeated request is validated again.

use super::change::{Applied, Area, Change, Stop, refuse};
use super::check;
use crate::control::keys as key;
use crate::control::limits::{ONCE_BYTES_MAX, ONCE_FORGOTTEN_MAX, ONCE_KEPT_MS};
use crate::control::rows::{corrupt, scan};
use lakeport_env::Mutant;
use lakeport_proto::control::outcome::Kind as OutcomeKind;
use lakeport_proto::control::{Once, OnceRow, Outcome, Reason};
use prost::Message;
use uuid::Uuid;

const WHAT: &str = "answer";

/// Executes `mutate`, unless it was executed for the same request before.
pub(super) fn once(
    change: &mut Change<'_>,
    warehouse: Uuid,
    once: Option<&Once>,
    mutate: impl FnOnce(&mut Change<'_>) -> Applied,
) -> Applied {
    let Some(once) = once.filter(|_| !Mutant::ForgottenKeys.is_on()) else {
        return mutate(change);
    };
    check::present("the principal", &once.principal)?;
    let Ok(request) = Uuid::from_slice(&once.key) else {
        return Err(check::invalid("the idempotency key is not a UUID"));
    };
    if once.digest.len() != 32 {
        return Err(check::invalid("the digest of a request must have 32 bytes"));
    }
    let row_key = key::once(warehouse, &once.principal, request);
    if let Some(row) = change.lookup::<OnceRow>(WHAT, &row_key)? {
        if !is_over(change, row.done_ms) {
            return repeat(row, once, &row_key);
        }
        forget(change, row.done_ms, &row_key)?;
    }
    let answer = mutate(change)?;
    forget_old(change)?;
    keep(change, &row_key, once, &answer)?;
    Ok(answer)
}

fn repeat(row: OnceRow, once: &Once, row_key: &[u8]) -> Applied {
    if row.digest != once.digest {
        let detail = "the idempotency key was already used for a different request";
        return Err(refuse(Reason::KeyReused, detail));
    }
    let answer = row.answer.and_then(|answer| answer.kind);
    let mut answer = answer.ok_or_else(|| corrupt(WHAT, row_key))?;
    if let OutcomeKind::Entries(entries) = &mut answer {
        entries.repeated_request = true;
    }
    Ok(answer)
}

fn keep(
    change: &mut Change<'_>,
    row_key: &[u8],
    once: &Once,
    answer: &OutcomeKind,
) -> Result<(), Stop> {
    if change.counters.once_bytes >= ONCE_BYTES_MAX {
        let detail = "too many recent requests with idempotency keys; try again in a few minutes";
        return Err(refuse(Reason::LimitReached, detail));
    }
    // A mutation that found nothing to do is remembered too: later it might find something.
    change.revise(Area::Catalog);
    let row = OnceRow {
        digest: once.digest.clone(),
        done_ms: change.now_ms(),
        answer: Some(Outcome { kind: Some(answer.clone()) }),
    };
    let value = row.encode_to_vec();
    change.counters.once_bytes += bytes(row_key, &value);
    // Committed time may have returned from the future.
    change.counters.once_from_ms = change.counters.once_from_ms.min(row.done_ms);
    change.put_raw(row_key, &value);
    change.put_raw(&key::once_done(row.done_ms, row_key), &[]);
    Ok(())
}

/// Forgets a few answers whose time is over, or as many as it takes to be below the limit.
fn forget_old(change: &mut Change<'_>) -> Result<(), Stop> {
    loop {
        // What was before is deleted: a scan from the first row on would step over all of that.
        let from = change.counters.once_from_ms.to_be_bytes();
        let prefix = key::single(key::ONCE_DONE);
        let oldest = scan(change.rows(), &prefix, Some(&from), ONCE_FORGOTTEN_MAX)?;
        for (done_key, _) in &oldest {
            let (done_ms, row_key) =
                key::parse_once_done(done_key).ok_or_else(|| corrupt(WHAT, done_key))?;
            change.counters.once_from_ms = done_ms;
            if !is_over(change, done_ms) {
                return Ok(());
            }
            forget(change, done_ms, &row_key)?;
        }
        if oldest.len() < ONCE_FORGOTTEN_MAX || change.counters.once_bytes < ONCE_BYTES_MAX {
            return Ok(());
        }
    }
}

fn forget(change: &mut Change<'_>, done_ms: u64, row_key: &[u8]) -> Result<(), Stop> {
    let value = change.rows().get(row_key).map_err(crate::control::ReadError::from)?;
    let value = value.ok_or_else(|| corrupt(WHAT, row_key))?;
    let counted = change.counters.once_bytes.checked_sub(bytes(row_key, &value));
    change.counters.once_bytes = counted.ok_or_else(|| corrupt("count of answers", row_key))?;
    change.delete(&key::once_done(done_ms, row_key));
    change.delete(row_key);
    Ok(())
}

fn is_over(change: &Change<'_>, done_ms: u64) -> bool {
    change.now_ms() >= done_ms.saturating_add(ONCE_KEPT_MS)
}

/// What an answer takes with both its keys.
fn bytes(row_key: &[u8], value: &[u8]) -> u64 {
    let bytes = value.len() + 2 * row_key.len() + size_of::<u64>();
    u64::try_from(bytes).unwrap_or(u64::MAX)
}
