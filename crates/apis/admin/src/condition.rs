//! What a change is based on: `If-None-Match: *` for "there must be none yet", `If-Match: "REVISION"`
//! for "nobody may have changed it since", so that two administrators can't overwrite each other
//! silently. Without either the change is made whatever there is.
//!
//! Where what there is decides which rights a change takes, it is made on just that
//! ([`basis_seen`]).

use crate::error::AdminError;
use http::HeaderMap;
use http::header::{IF_MATCH, IF_NONE_MATCH};
use lakeport_metadata::control::{basis_absent, basis_revision};
use lakeport_proto::control::{Basis, Reason, Refused};

/// The basis that a request names.
pub(crate) fn basis_of(headers: &HeaderMap) -> Result<Option<Basis>, AdminError> {
    let text = |name| -> Result<Option<&str>, AdminError> {
        let Some(value) = headers.get(&name) else {
            return Ok(None);
        };
        let value = value.to_str().map(str::trim);
        value.map(Some).map_err(|_| AdminError::invalid(format!("invalid {name} header")))
    };
    match (text(IF_NONE_MATCH)?, text(IF_MATCH)?) {
        (None, None | Some("*")) => Ok(None),
        (Some("*"), None) => Ok(basis_absent()),
        (None, Some(tag)) => {
            let revision = tag.trim_matches('"').parse().ok().filter(|r| *r != 0);
            let revision = revision.ok_or_else(|| {
                AdminError::invalid(format!("if-match: '{tag}' is not a revision"))
            })?;
            Ok(basis_revision(revision))
        }
        _ => Err(AdminError::invalid(
            "use either if-none-match: * or if-match: \"REVISION\", not both",
        )),
    }
}

/// The basis of a change whose rights were checked against what was `seen`: a revision, or nothing there.
/// What became of it since may take other rights, so the change is refused then.
pub(crate) fn basis_seen(
    headers: &HeaderMap,
    seen: Option<u64>,
    subject: &str,
) -> Result<Option<Basis>, AdminError> {
    let basis = seen.map_or_else(basis_absent, basis_revision);
    let reason = match basis_of(headers)? {
        None => return Ok(basis),
        named if named == basis => return Ok(basis),
        Some(named) if named.absent => Reason::AlreadyExists,
        Some(_) => Reason::StaleRevision,
    };
    let refused =
        Refused { reason: reason.into(), detail: "the request has if-none-match: *".to_owned() };
    Err(AdminError::refused(&refused, subject))
}

/// Runs a read-modify-write up to `attempts` times, while it is refused because its basis has changed.
pub(crate) async fn retry_if_stale<T, F>(
    attempts: usize,
    attempt: impl Fn() -> F,
) -> Result<T, AdminError>
where
    F: Future<Output = Result<T, AdminError>>,
{
    let mut retries = 1..attempts;
    loop {
        match attempt().await {
            Err(error) if error.is_stale() && retries.next().is_some() => {}
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bases() {
        let of = |pairs: &[(http::header::HeaderName, &str)]| {
            let headers = pairs.iter().map(|(n, v)| (n.clone(), v.parse().unwrap()));
            basis_of(&headers.collect()).map_err(|_| ())
        };
        assert_eq!(of(&[]), Ok(None));
        assert_eq!(of(&[(IF_NONE_MATCH, "*")]), Ok(basis_absent()));
        assert_eq!(of(&[(IF_MATCH, "\"7\"")]), Ok(basis_revision(7)));
        assert_eq!(of(&[(IF_MATCH, "7")]), Ok(basis_revision(7)));
        for bad in [
            &[(IF_MATCH, "x")][..],
            &[(IF_MATCH, "0")],
            &[(IF_NONE_MATCH, "\"7\"")],
            &[(IF_NONE_MATCH, "*"), (IF_MATCH, "7")],
        ] {
            assert_eq!(of(bad), Err(()), "{bad:?}");
        }
    }

    #[test]
    fn rights_hold_for_what_was_seen() {
        let of = |pairs: &[(http::header::HeaderName, &str)], seen| {
            let headers = pairs.iter().map(|(n, v)| (n.clone(), v.parse().unwrap()));
            basis_seen(&headers.collect(), seen, "x").map_err(|_| ())
        };
        assert_eq!(of(&[], None), Ok(basis_absent()));
        assert_eq!(of(&[], Some(7)), Ok(basis_revision(7)));
        assert_eq!(of(&[(IF_MATCH, "7")], Some(7)), Ok(basis_revision(7)));
        assert_eq!(of(&[(IF_NONE_MATCH, "*")], None), Ok(basis_absent()));
        // What is to be there in a moment may take other rights.
        assert_eq!(of(&[(IF_MATCH, "8")], Some(7)), Err(()));
        assert_eq!(of(&[(IF_MATCH, "8")], None), Err(()));
        assert_eq!(of(&[(IF_NONE_MATCH, "*")], Some(7)), Err(()));
    }
}
