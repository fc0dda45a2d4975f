//! Tokens with settings: issue and rotation, activation, changes, and their last use.

use super::change::{Applied, Area, Change, Stop, check_basis, done, refuse};
use super::check;
use super::nodes::feature_level;
use super::recipients::get_recipient;
use super::tokens::{check_hash, create_token, get_token, remove_token};
use crate::control::basis::basis_revision;
use crate::control::keys as key;
use crate::control::level::REPEATABLE_ROTATION;
use crate::control::limits::{
    AUDIENCES_MAX, PROVIDER_PATTERNS_MAX, TOKEN_USES_MAX, TOKENS_PER_ISSUER_MAX,
    TOKENS_PER_RECIPIENT_MAX,
};
use crate::control::rows::scan_uuids;
use lakeport_proto::control::outcome::Kind as OutcomeKind;
use lakeport_proto::control::{
    ActivateToken, CreateToken, Federation, IssueToken, LastUse, Reason, RecordTokenUses,
    RemoveToken, TokenKind, TokenRow, TokenSettings, UpdateToken,
};
use uuid::Uuid;

/// Creates a token, and marks the one that it replaces. A retry, known by id and hash, gets the token.
pub(super) fn issue_token(change: &mut Change<'_>, command: IssueToken) -> Applied {
    let token = command.token.unwrap_or_default();
    let settings = command.settings.unwrap_or_default();
    let id = check::id("token", &token.token_id)?;
    let token_key = key::uuid(key::TOKEN, id);
    if change.exists(&token_key)? {
        return create_token(change, token);
    }
    check_settings(change, &token, &settings)?;
    if token.share_id.is_empty() {
        let recipient_id = check::id("recipient", &token.recipient_id)?;
        let recipient = get_recipient(change, recipient_id)?;
        let basis = basis_revision(command.recipient_revision);
        check_basis(basis.as_ref(), Some(recipient.revision), "the recipient")?;
        if !command.replaces.is_empty() {
            let replaced = check::id("token", &command.replaces)?;
            let has_link = settings.link_expires_ms != 0;
            let is_repeatable = feature_level(change)? >= REPEATABLE_ROTATION;
            if is_repeatable {
                supersede(change, replaced, &command.supersedes)?;
            }
            replace(change, replaced, &token, command.overlap_ms, has_link && is_repeatable)?;
        }
        if command.supersedes.is_empty() && recipient.n_tokens >= TOKENS_PER_RECIPIENT_MAX {
            remove_oldest_expired(change, recipient_id)?;
        }
    } else if !command.replaces.is_empty() {
        return Err(check::invalid("only a named recipient's token is rotated"));
    }
    create_token(change, token)?;
    if let Some(policy) = &settings.federation {
        change.put_raw(&key::token_of_issuer(&policy.issuer, id), &[]);
        if !policy.access_token_issuer.is_empty() {
            change.put_raw(&key::token_of_alias(&policy.access_token_issuer, id), &[]);
        }
    }
    let mut row = get_token(change, id)?;
    row.settings = Some(settings);
    change.put(&token_key, &row);
    Ok(OutcomeKind::Token(row))
}

fn check_settings(
    change: &Change<'_>,
    token: &CreateToken,
    settings: &TokenSettings,
) -> Result<(), Stop> {
    let kind = TokenKind::try_from(settings.kind);
    let kind = kind.map_err(|_| check::invalid("the token type is unknown"))?;
    let has_link = settings.link_expires_ms != 0;
    if !token.share_id.is_empty() && (kind != TokenKind::TokenBearer || has_link) {
        return Err(check::invalid("this token needs a named recipient"));
    }
    check::expiry(settings.link_expires_ms, change.now_ms())?;
    match (kind, &settings.federation) {
        (TokenKind::TokenOidc, Some(policy)) if !has_link => check_policy(change, token, policy),
        (TokenKind::TokenBearer | TokenKind::TokenOauth, None) => Ok(()),
        _ => Err(check::invalid("the settings don't fit the token type")),
    }
}

fn check_policy(change: &Change<'_>, token: &CreateToken, policy: &Federation) -> Result<(), Stop> {
    check::present("the issuer", &policy.issuer)?;
    check::present("the subject claim", &policy.subject_claim)?;
    for (what, texts, max) in [
        ("audiences", &policy.audiences, AUDIENCES_MAX),
        ("subjects", &policy.subjects, PROVIDER_PATTERNS_MAX),
    ] {
        check::distinct(what, texts, max)?;
        if texts.is_empty() || texts.iter().any(String::is_empty) {
            return Err(check::invalid(format!("{what} must not be empty")));
        }
        texts.iter().try_for_each(|text| check::label(what, text))?;
    }
    let prefix = key::tokens_of_issuer(&policy.issuer);
    let others = scan_uuids(change.rows(), "token", &prefix, None, usize::MAX)?;
    if others.len() >= TOKENS_PER_ISSUER_MAX {
        let detail = format!("the issuer has reached the limit of {TOKENS_PER_ISSUER_MAX} tokens");
        return Err(refuse(Reason::LimitReached, detail));
    }
    let overlap = |a: &[String], b: &[String]| a.iter().any(|text| b.contains(text));
    for other in others {
        let other = get_token(change, other)?;
        if other.recipient_id == token.recipient_id || has_expired(change, &other) {
            continue;
        }
        let other = other.settings.and_then(|settings| settings.federation);
        if other.is_some_and(|other| {
            other.subject_claim == policy.subject_claim
                && overlap(&other.audiences, &policy.audiences)
                && overlap(&other.subjects, &policy.subjects)
        }) {
            return Err(check::invalid(
                "another recipient already has this issuer, audience and subject: use a different audience",
            ));
        }
    }
    Ok(())
}

fn has_expired(change: &Change<'_>, token: &TokenRow) -> bool {
    is_over(token, change.now_ms())
}

fn is_over(token: &TokenRow, now_ms: u64) -> bool {
    let link = token.settings.as_ref().map_or(0, |s| s.link_expires_ms);
    let ends = [token.expires_ms, link];
    ends.iter().any(|&end| end != 0 && end <= now_ms)
}

/// Removes the unused replacement that an earlier rotation gave a token. Without one, the token must not be rotated yet.
fn supersede(change: &mut Change<'_>, old: Uuid, replacement: &[u8]) -> Result<(), Stop> {
    if get_token(change, old)?.replaced_by != replacement {
        return Err(refuse(Reason::WrongState, "the token was rotated meanwhile"));
    }
    if replacement.is_empty() {
        return Ok(());
    }
    let row = get_token(change, check::id("token", replacement)?)?;
    if row.last_use.is_some() || !row.replaced_by.is_empty() {
        return Err(refuse(Reason::WrongState, "the token's replacement is in use"));
    }
    remove_token(change, &RemoveToken { token_id: row.token_id }).map(drop)
}

/// Marks a token as rotated. An overlap of 0 ends it at once, even if the overlap would wait for a link.
fn replace(
    change: &mut Change<'_>,
    id: Uuid,
    by: &CreateToken,
    overlap_ms: u64,
    waits_for_link: bool,
) -> Result<(), Stop> {
    let mut row = get_token(change, id)?;
    if row.recipient_id != by.recipient_id {
        return Err(refuse(Reason::NoSuchToken, "the token is of another recipient"));
    }
    if waits_for_link && overlap_ms > 0 {
        row.settings.get_or_insert_default().pending_overlap_ms = overlap_ms;
    } else {
        begin_overlap(&mut row, change.now_ms(), overlap_ms);
    }
    row.replaced_by = by.token_id.clone();
    row.revision = change.revise(Area::Recipients);
    change.put(&key::uuid(key::TOKEN, id), &row);
    Ok(())
}

/// An overlap never extends the token's lifetime.
fn begin_overlap(row: &mut TokenRow, now_ms: u64, overlap_ms: u64) {
    let end = now_ms.saturating_add(overlap_ms);
    if row.expires_ms == 0 || row.expires_ms > end {
        row.expires_ms = end;
    }
}

/// What became of the link that a rotation waits for.
#[derive(Clone, Copy)]
pub(super) enum Link {
    Used,
    Removed,
}

/// Begins the overlap of the token that waits for the link of `new`, or cancels its rotation.
pub(super) fn settle_rotation(
    change: &mut Change<'_>,
    new: &TokenRow,
    link: Link,
) -> Result<(), Stop> {
    let prefix = key::uuid(key::TOKEN_OF_RECIPIENT, check::id("recipient", &new.recipient_id)?);
    for id in scan_uuids(change.rows(), "token", &prefix, None, usize::MAX)? {
        let mut old = get_token(change, id)?;
        let settings = old.settings.get_or_insert_default();
        let overlap_ms = std::mem::take(&mut settings.pending_overlap_ms);
        if overlap_ms == 0 || old.replaced_by != new.token_id {
            continue;
        }
        match link {
            Link::Used => begin_overlap(&mut old, change.now_ms(), overlap_ms),
            Link::Removed => old.replaced_by.clear(),
        }
        old.revision = change.revise(Area::Recipients);
        change.put(&key::uuid(key::TOKEN, id), &old);
    }
    Ok(())
}

/// Keeps regular rotation from reaching the limit of tokens.
fn remove_oldest_expired(change: &mut Change<'_>, recipient: Uuid) -> Result<(), Stop> {
    let prefix = key::uuid(key::TOKEN_OF_RECIPIENT, recipient);
    let mut expired = Vec::new();
    for id in scan_uuids(change.rows(), "token", &prefix, None, usize::MAX)? {
        let token = get_token(change, id)?;
        if is_over(&token, super::clock::trusted_ms(change)) {
            expired.push((token.created_ms, token.token_id));
        }
    }
    if let Some((_, token_id)) = expired.into_iter().min() {
        remove_token(change, &RemoveToken { token_id })?;
    }
    Ok(())
}

pub(super) fn update_token(change: &mut Change<'_>, command: UpdateToken) -> Applied {
    let id = check::id("token", &command.token_id)?;
    check::description(&command.description)?;
    let mut row = get_token(change, id)?;
    let basis = basis_revision(command.based_on_revision);
    check_basis(basis.as_ref(), Some(row.revision), "the token")?;
    row.description = command.description;
    row.settings.get_or_insert_default().limits = command.limits;
    row.revision = change.revise(Area::Recipients);
    change.put(&key::uuid(key::TOKEN, id), &row);
    Ok(OutcomeKind::Token(row))
}

/// Of all commands with one code, only the first succeeds.
pub(super) fn activate_token(change: &mut Change<'_>, command: ActivateToken) -> Applied {
    let id = check::id("token", &command.token_id)?;
    check_hash(&command.secret_hash)?;
    let mut row = get_token(change, id)?;
    let is_pending = row.settings.as_ref().is_some_and(|s| s.link_expires_ms != 0);
    if !is_pending && row.secret_hash == command.secret_hash {
        return Ok(OutcomeKind::Token(row));
    }
    if !is_pending || row.secret_hash != command.code_hash || has_expired(change, &row) {
        let detail = "the activation link was used or has expired";
        return Err(refuse(Reason::WrongState, detail));
    }
    let hash_key = key::hash(key::TOKEN_HASH, &command.secret_hash);
    if change.exists(&hash_key)? {
        return Err(refuse(Reason::AlreadyExists, "another token has this hash"));
    }
    change.delete(&key::hash(key::TOKEN_HASH, &row.secret_hash));
    change.put_raw(&hash_key, id.as_bytes());
    row.secret_hash = command.secret_hash;
    let settings = row.settings.get_or_insert_default();
    settings.link_expires_ms = 0;
    if feature_level(change)? >= REPEATABLE_ROTATION {
        settings.activated_ms = change.now_ms();
    }
    settle_rotation(change, &row, Link::Used)?;
    row.revision = change.revise(Area::Recipients);
    change.put(&key::uuid(key::TOKEN, id), &row);
    Ok(OutcomeKind::Token(row))
}

/// A use changes neither the revisions of the rows nor that of their area, so it invalidates no cache.
pub(super) fn record_uses(change: &mut Change<'_>, command: RecordTokenUses) -> Applied {
    if command.uses.len() > TOKEN_USES_MAX {
        return Err(refuse(Reason::LimitReached, "too many uses in one command"));
    }
    for used in command.uses {
        let token_key = key::uuid(key::TOKEN, check::id("token", &used.token_id)?);
        let mut last_use = used.last_use.unwrap_or_default();
        check::label("the address", &last_use.address)?;
        // A node whose clock is ahead must not hide later uses.
        last_use.at_ms = last_use.at_ms.min(change.now_ms());
        let is_later = |than: Option<&LastUse>| than.is_none_or(|than| than.at_ms < last_use.at_ms);
        let token: Option<TokenRow> = change.lookup("token", &token_key)?;
        let Some(mut token) = token.filter(|token| is_later(token.last_use.as_ref())) else {
            continue;
        };
        change.revise_no_area();
        token.last_use = Some(last_use.clone());
        change.put(&token_key, &token);
        let recipient_id = check::id("recipient", &token.recipient_id)?;
        let mut recipient = get_recipient(change, recipient_id)?;
        if is_later(recipient.last_use.as_ref()) {
            recipient.last_use = Some(last_use.clone());
            change.put(&key::uuid(key::RECIPIENT, recipient_id), &recipient);
        }
    }
    Ok(done(change.counters.revision))
}
