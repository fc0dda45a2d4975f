use super::change::{Applied, Area, Change, Stop, done, refuse};
use super::check;
use super::recipients::{
    check_named, delete_grants_of, delete_recipient, get_recipient, put_grant, put_new_recipient,
};
use super::shares::get_share;
use super::token_lifecycle::{Link, settle_rotation};
use crate::control::keys as key;
use crate::control::limits::TOKENS_PER_RECIPIENT_MAX;
use bytes::Bytes;
use lakeport_proto::control::outcome::Kind as OutcomeKind;
use lakeport_proto::control::{CreateToken, Reason, RecipientRow, RemoveToken, TokenRow};
use uuid::Uuid;

const HASH_BYTES: usize = 32;

pub(super) fn get_token(change: &Change<'_>, id: Uuid) -> Result<TokenRow, Stop> {
    change.get("token", &key::uuid(key::TOKEN, id), Reason::NoSuchToken, id)
}

pub(super) fn check_hash(hash: &[u8]) -> Result<(), Stop> {
    match hash.len() {
        HASH_BYTES => Ok(()),
        _ => Err(check::invalid("the hash of a token must have 32 bytes")),
    }
}

/// Makes a token: of one share, with a recipient of its own, or of a named recipient. A retry,
/// known by id and hash, gets the token.
pub(super) fn create_token(change: &mut Change<'_>, command: CreateToken) -> Applied {
    let id = check::id("token", &command.token_id)?;
    let recipient_id = check::id("recipient", &command.recipient_id)?;
    check::description(&command.description)?;
    check::label("the creator", &command.created_by)?;
    check_hash(&command.secret_hash)?;
    let there: Option<TokenRow> = change.lookup("token", &key::uuid(key::TOKEN, id))?;
    if let Some(there) = there {
        return if there.secret_hash == command.secret_hash {
            Ok(OutcomeKind::Token(there))
        } else {
            Err(refuse(Reason::AlreadyExists, "the token id is taken"))
        };
    }
    check::expiry(command.expires_ms, change.now_ms())?;
    let hash_key = key::hash(key::TOKEN_HASH, &command.secret_hash);
    if change.exists(&hash_key)? {
        return Err(refuse(Reason::AlreadyExists, "another token has this hash"));
    }
    let mut recipient = if command.share_id.is_empty() {
        get_named(change, recipient_id)?
    } else {
        new_recipient_of(change, recipient_id, &command.share_id)?
    };
    if recipient.n_tokens >= TOKENS_PER_RECIPIENT_MAX {
        let detail =
            format!("the recipient has reached the limit of {TOKENS_PER_RECIPIENT_MAX} tokens");
        return Err(refuse(Reason::LimitReached, detail));
    }
    recipient.n_tokens += 1;
    change.counters.n_tokens += 1;
    let row = TokenRow {
        token_id: command.token_id,
        recipient_id: command.recipient_id,
        share_id: command.share_id,
        secret_hash: command.secret_hash,
        description: command.description,
        created_by: command.created_by,
        created_ms: change.now_ms(),
        expires_ms: command.expires_ms,
        revision: change.revise(Area::Recipients),
        ..TokenRow::default()
    };
    change.put(&key::uuid(key::RECIPIENT, recipient_id), &recipient);
    change.put(&key::uuid(key::TOKEN, id), &row);
    change.put_raw(&hash_key, id.as_bytes());
    change.put_raw(&key::uuid_pair(key::TOKEN_OF_RECIPIENT, recipient_id, id), &[]);
    Ok(OutcomeKind::Token(row))
}

/// Removes a token, and with it the recipient that was made for it.
pub(super) fn remove_token(change: &mut Change<'_>, command: &RemoveToken) -> Applied {
    let id = check::id("token", &command.token_id)?;
    let row = get_token(change, id)?;
    let recipient_id = check::id("recipient", &row.recipient_id)?;
    let mut recipient = get_recipient(change, recipient_id)?;
    let revision = change.revise(Area::Recipients);
    if recipient.name.is_empty() {
        delete_grants_of(change, recipient_id)?;
        delete_recipient(change, recipient_id, &recipient)?;
    } else {
        delete_token(change, id)?;
        if row.settings.as_ref().is_some_and(|settings| settings.link_expires_ms != 0) {
            settle_rotation(change, &row, Link::Removed)?;
        }
        recipient.n_tokens -= 1;
        change.put(&key::uuid(key::RECIPIENT, recipient_id), &recipient);
    }
    Ok(done(revision))
}

/// Deletes the rows of a token; its recipient is the caller's concern.
pub(super) fn delete_token(change: &mut Change<'_>, id: Uuid) -> Result<(), Stop> {
    let row = get_token(change, id)?;
    let recipient_id = check::id("recipient", &row.recipient_id)?;
    super::removed_tokens::remember(change, &row)?;
    change.shrink(|c| &mut c.n_tokens);
    if let Some(policy) = row.settings.and_then(|settings| settings.federation) {
        change.delete(&key::token_of_issuer(&policy.issuer, id));
        if !policy.access_token_issuer.is_empty() {
            change.delete(&key::token_of_alias(&policy.access_token_issuer, id));
        }
    }
    change.delete(&key::uuid_pair(key::TOKEN_OF_RECIPIENT, recipient_id, id));
    change.delete(&key::hash(key::TOKEN_HASH, &row.secret_hash));
    change.delete(&key::uuid(key::TOKEN, id));
    Ok(())
}

fn get_named(change: &Change<'_>, id: Uuid) -> Result<RecipientRow, Stop> {
    let recipient = get_recipient(change, id)?;
    check_named(&recipient)?;
    Ok(recipient)
}

/// Makes the recipient of a token of one share, and grants it that share.
fn new_recipient_of(
    change: &mut Change<'_>,
    id: Uuid,
    share_id: &Bytes,
) -> Result<RecipientRow, Stop> {
    let share_id = check::id("share", share_id)?;
    let mut share = get_share(change, share_id)?;
    if change.exists(&key::uuid(key::RECIPIENT, id))? {
        return Err(refuse(Reason::AlreadyExists, "the recipient id is taken"));
    }
    put_new_recipient(change, id, String::new(), String::new())?;
    let mut recipient = get_recipient(change, id)?;
    put_grant(change, id, &mut recipient, share_id, &mut share)?;
    Ok(recipient)
}
