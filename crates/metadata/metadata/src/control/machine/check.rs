//! Checks of what commands carry.

use super::change::{Stop, refuse};
use crate::control::limits::{DESCRIPTION_BYTES_MAX, LABEL_BYTES_MAX, SEALED_BYTES_MAX};
use crate::control::names::NameProblem;
use lakeport_proto::control::{Reason, Sealed};
use uuid::Uuid;

pub(super) fn invalid(detail: impl Into<String>) -> Stop {
    refuse(Reason::InvalidCommand, detail)
}

/// A present, non-nil UUID.
pub(super) fn id(what: &str, bytes: &[u8]) -> Result<Uuid, Stop> {
    match Uuid::from_slice(bytes) {
        Ok(id) if !id.is_nil() => Ok(id),
        _ => Err(invalid(format!("the {what} id is not a UUID"))),
    }
}

pub(super) fn named(what: &str, name: &str, verdict: Result<(), NameProblem>) -> Result<(), Stop> {
    let Err(problem) = verdict else {
        return Ok(());
    };
    let reason = match problem {
        NameProblem::Reserved => Reason::ReservedName,
        _ => Reason::InvalidName,
    };
    // A name that is refused may be megabytes long.
    let truncated: String = name.chars().take(64).collect();
    Err(refuse(reason, format!("{what} name {truncated:?} {problem}")))
}

pub(super) fn at_most(what: &str, len: usize, max: usize) -> Result<(), Stop> {
    if len > max {
        let detail = format!("{what} has {len} bytes; the limit is {max}");
        return Err(refuse(Reason::LimitReached, detail));
    }
    Ok(())
}

pub(super) fn description(text: &str) -> Result<(), Stop> {
    at_most("the description", text.len(), DESCRIPTION_BYTES_MAX)
}

pub(super) fn label(what: &str, text: &str) -> Result<(), Stop> {
    at_most(what, text.len(), LABEL_BYTES_MAX)
}

/// A label that must not be empty.
pub(super) fn present(what: &str, text: &str) -> Result<(), Stop> {
    if text.is_empty() {
        return Err(invalid(format!("{what} is missing")));
    }
    label(what, text)
}

pub(super) fn sealed(what: &str, sealed: Option<Sealed>) -> Result<Sealed, Stop> {
    let missing = || invalid(format!("the sealed {what} is missing"));
    let sealed = sealed.ok_or_else(missing)?;
    if sealed.ciphertext.is_empty() {
        return Err(missing());
    }
    label("the name of the sealing key", &sealed.key_id)?;
    at_most(what, sealed.ciphertext.len(), SEALED_BYTES_MAX)?;
    Ok(sealed)
}

/// An end that is not over yet; 0 stands for never.
pub(super) fn expiry(expires_ms: u64, now_ms: u64) -> Result<(), Stop> {
    if expires_ms != 0 && expires_ms <= now_ms {
        let detail = format!(
            "the expiry time {expires_ms} is not after the current time {now_ms} (milliseconds since the epoch)"
        );
        return Err(refuse(Reason::ExpiresInPast, detail));
    }
    Ok(())
}

/// Names that are listed once each, at most `max` of them.
pub(super) fn distinct(what: &str, names: &[String], max: usize) -> Result<(), Stop> {
    if names.len() > max {
        let detail = format!("{} {what}; the limit is {max}", names.len());
        return Err(refuse(Reason::LimitReached, detail));
    }
    let mut sorted: Vec<&String> = names.iter().collect();
    sorted.sort();
    if sorted.windows(2).any(|w| w[0] == w[1]) {
        return Err(invalid(format!("{what}: a name is listed twice")));
    }
    Ok(())
}
