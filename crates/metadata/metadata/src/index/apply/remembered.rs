//! Outcomes kept for a while, so that a client's retry gets the first one.
//!
//! A command is the same when principal, operation, invocation id, bucket and key are; it is a retry
//! when its digest is the same too. Rows go when their time has passed, counted in stamps, or
//! earlier when there are more than [`MAX_REMEMBERED`].

use super::{Step, Stop, Tx};
use crate::ApplyError;
use crate::index::keys::{self, UploadId, table};
use crate::index::limits::{FORGET_PER_COMMAND, MAX_REMEMBERED};
use crate::index::rows::scan_from;
use bytes::Bytes;
use lakeport_proto::index::outcome::Kind as Outcome;
use lakeport_proto::index::{self, NamedPart, Remembered, RetryToken};

const WHAT: &str = "remembered outcome";

/// Recognises a command and its repetition.
#[derive(Clone, Debug)]
pub(super) struct Token {
    id: [u8; 32],
    digest: Bytes,
    bucket_id: u64,
    key: String,
}

/// The token of a command on a key; `None` when the client named no invocation.
pub(super) fn token(retry: Option<RetryToken>, bucket_id: u64, key: &str) -> Option<Token> {
    let retry = retry.filter(|r| !r.invocation_id.is_empty())?;
    let id = hash(
        "retry",
        &[
            retry.principal.as_bytes(),
            retry.operation.as_bytes(),
            retry.invocation_id.as_bytes(),
            &bucket_id.to_be_bytes(),
            key.as_bytes(),
        ],
    );
    Some(Token { id, digest: retry.digest, bucket_id, key: key.to_owned() })
}

/// The token of a Complete: the upload, and exactly these parts of this key.
pub(super) fn completion(
    bucket_id: u64,
    key: &str,
    upload: &UploadId,
    parts: &[NamedPart],
) -> Token {
    let mut named = Vec::with_capacity(parts.len() * 40);
    for part in parts {
        named.extend_from_slice(&part.number.to_be_bytes());
        named.extend_from_slice(part.etag.as_bytes());
        named.push(0);
    }
    let digest = hash("parts", &[&bucket_id.to_be_bytes(), key.as_bytes(), &named]);
    Token {
        id: hash("completed", &[upload]),
        digest: Bytes::copy_from_slice(&digest),
        bucket_id,
        key: key.to_owned(),
    }
}

/// Hash over a list of byte strings, of any content.
fn hash(domain: &str, parts: &[&[u8]]) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new();
    for part in std::iter::once(domain.as_bytes()).chain(parts.iter().copied()) {
        let len = u64::try_from(part.len()).unwrap_or(u64::MAX);
        hasher.update(&len.to_be_bytes());
        hasher.update(part);
    }
    hasher.finalize().into()
}

/// The outcome of the first try.
pub(super) fn find(tx: &Tx<'_, '_>, token: &Token) -> Step<Option<Outcome>> {
    let row: Option<Remembered> = tx.get(&keys::remembered(&token.id), WHAT)?;
    Ok(row
        .filter(|row| row.digest == token.digest && row.expires_ms > tx.stamp_ms)
        .and_then(|row| row.outcome?.kind)
        .map(mark_replayed))
}

fn mark_replayed(mut outcome: Outcome) -> Outcome {
    if let Outcome::Committed(committed) = &mut outcome {
        committed.replayed = true;
    }
    outcome
}

/// Whether anything is kept under this token, whatever its digest.
pub(super) fn is_known(tx: &Tx<'_, '_>, token: &Token) -> Step<bool> {
    Ok(tx.exists(&keys::remembered(&token.id))?)
}

/// Keeps an outcome for `ttl_ms`.
pub(super) fn remember(
    tx: &mut Tx<'_, '_>,
    token: &Token,
    outcome: &Outcome,
    ttl_ms: u64,
) -> Step<()> {
    let mut row = Remembered {
        digest: token.digest.clone(),
        outcome: Some(index::Outcome { kind: Some(outcome.clone()) }),
        expires_ms: tx.stamp_ms.saturating_add(ttl_ms),
        ..Remembered::default()
    };
    // Only commands from feature level 11 on have a time, and only then do ranges move.
    if tx.time.is_some() || tx.group.n_exports > 0 {
        (row.bucket_id, row.key) = (token.bucket_id, token.key.clone());
    }
    store(tx, &token.id, &row)
}

/// Takes over a row of another group, unless this group's is newer.
pub(super) fn import(tx: &mut Tx<'_, '_>, id: &[u8; 32], row: &Remembered) -> Step<()> {
    match tx.get::<Remembered>(&keys::remembered(id), WHAT)? {
        Some(own) if own.expires_ms >= row.expires_ms => Ok(()),
        _ => store(tx, id, row),
    }
}

fn store(tx: &mut Tx<'_, '_>, id: &[u8; 32], row: &Remembered) -> Step<()> {
    let key = keys::remembered(id);
    match tx.get::<Remembered>(&key, WHAT)? {
        Some(before) => tx.delete(keys::forget(before.expires_ms, id)),
        None => tx.group.n_remembered += 1,
    }
    let expires_ms = row.expires_ms;
    tx.put(key, row);
    tx.put_raw(keys::forget(expires_ms, id), Bytes::new());
    let next = &mut tx.group.next_forget_ms;
    *next = if *next == 0 { expires_ms } else { expires_ms.min(*next) };
    Ok(())
}

/// Clears a few expired rows away.
pub(super) fn forget_expired(tx: &mut Tx<'_, '_>) -> Step<()> {
    let group = &tx.group;
    let is_due = group.next_forget_ms != 0 && group.next_forget_ms <= tx.stamp_ms;
    if !is_due && group.n_remembered <= MAX_REMEMBERED {
        return Ok(());
    }
    // Rows before `next_forget_ms` are gone, so the scan does not step over what it deleted.
    let head = [table::FORGET];
    let from = [&head[..], &group.next_forget_ms.to_be_bytes()].concat();
    let rows: Result<Vec<_>, _> =
        scan_from(tx.rows(), &from, &head).take(FORGET_PER_COMMAND + 1).collect();
    let mut next_forget_ms = 0;
    for (n, (row_key, _)) in rows?.into_iter().enumerate() {
        let Some((expires_ms, id)) = keys::parse_forget(&row_key) else {
            return Err(Stop::Failed(ApplyError::corrupt_row("forget row", &row_key)));
        };
        let too_many = tx.group.n_remembered > MAX_REMEMBERED;
        if n == FORGET_PER_COMMAND || (expires_ms > tx.stamp_ms && !too_many) {
            next_forget_ms = expires_ms;
            break;
        }
        tx.delete(keys::remembered(&id));
        tx.delete(row_key.to_vec());
        tx.group.n_remembered = tx.group.n_remembered.saturating_sub(1);
    }
    tx.group.next_forget_ms = next_forget_ms;
    Ok(())
}
