//! What a change is based on: `If-None-Match: *` for "there must be none yet", `If-Match: "REVISION"`
//! for "nobody may have changed it since", so that two administrators can't overwrite each other
//! silently. Without either the change is made whatever there is.
//!
//! Where what there is decides which rights a change takes, it is made on just that
//! ([`basis_seen`]).

use crate::access::edits;
use crate::error::AdminError;
use crate::request::with_context;
use crate::router::Admin;
use http::HeaderMap;
use lakeport_gateway::{Caller, required_revision};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::edits::Object;
use lakeport_metadata::control::replicated::EVENT_TARGET_PREFIX;
use lakeport_metadata::control::{ControlView, LDAP_CONFIG, basis_absent, basis_revision};
use lakeport_proto::control::{Basis, Reason, Refused, command::Kind};
use lakeport_types::ErrorClass;
use uuid::Uuid;

/// The object that the path of a request names.
#[derive(Clone)]
pub(crate) enum Target {
    Share(String),
    Recipient(String),
    Other(Object),
}

impl Target {
    /// `name` is the first parameter of the route. Nodes, drives and quotas have revisions that their handlers check.
    pub(crate) fn of(route: &str, name: &str) -> Option<Self> {
        let name = name.to_owned();
        Some(Self::Other(match route.split('/').skip(1).collect::<Vec<_>>()[..] {
            ["shares", _, ..] => return Some(Self::Share(name)),
            ["recipients", _, ..] => return Some(Self::Recipient(name)),
            ["tokens", _] => Object::Token(name.parse().unwrap_or_default()),
            ["users", _, ..] => Object::User(name),
            ["user-groups", _] => Object::Group(name),
            ["keys", _, ..] => Object::AccessKey(name),
            ["policies", _] => Object::Policy(name),
            ["identity-providers", _] => Object::IdentityProvider(name),
            ["ldap"] => Object::Secret(LDAP_CONFIG.to_owned()),
            ["config", _] => Object::Setting(name),
            ["buckets", _, "policy"] => Object::BucketAccess(name),
            ["webhooks", _] => Object::Secret(format!("{EVENT_TARGET_PREFIX}{name}")),
            ["replication", "replicas", ..] => {
                Object::Secret(format!("{}{name}", lakeport_replication::REPLICA))
            }
            ["audit", "webhook"] => Object::Secret(lakeport_audit::WEBHOOK_SECRET.to_owned()),
            ["backup"] => Object::Secret(crate::BACKUP_CONFIG.to_owned()),
            _ => return None,
        }))
    }

    fn find(self, view: &ControlView) -> Result<Object, AdminError> {
        Ok(match self {
            Self::Share(name) => {
                Object::Share(view.share(&name)?.map_or(Uuid::nil(), |share| share.id))
            }
            Self::Recipient(name) => {
                Object::Recipient(view.recipient_by_name(&name)?.map_or(Uuid::nil(), |one| one.id))
            }
            Self::Other(Object::User(name)) => Object::User(crate::ldap::stored_name(view, name)?),
            Self::Other(object) => object,
        })
    }
}

/// The revision that the current request requires, for a change that does not pass [`Admin::propose`].
pub(crate) fn required() -> Option<u64> {
    with_context(|context| context.required)
}

pub(crate) fn required_basis() -> Option<Basis> {
    required().and_then(basis)
}

fn precondition() -> Option<(Target, u64)> {
    with_context(|context| context.target.clone().zip(context.required))
}

/// Treats the `basedOn` of a body like `If-Match`.
pub(crate) async fn require(
    admin: &Admin,
    caller: &Caller,
    based_on: Option<u64>,
) -> Result<(), AdminError> {
    let Some(revision) = based_on.filter(|revision| *revision != 0) else {
        return Ok(());
    };
    if with_context(|context| context.required.replace(revision))
        .is_some_and(|other| other != revision)
    {
        return Err(AdminError::invalid("basedOn and if-match name different revisions"));
    }
    Box::pin(check(admin, caller)).await
}

/// The object of the precondition, and the revision at which it holds. Fails as stale if it does not hold.
pub(crate) fn guard(view: &ControlView) -> Result<Option<(Object, u64)>, AdminError> {
    let Some((target, required)) = precondition() else {
        return Ok(None);
    };
    let object = target.find(view)?;
    let current = view.revision_of(&object)?;
    if view.edits_since(&object, required)?.is_unchanged() {
        Ok(Some((object, current)))
    } else {
        Err(AdminError::stale("the object"))
    }
}

/// Says what has changed if the precondition fails. It only explains: [`guard`] enforces.
pub(crate) async fn check(admin: &Admin, caller: &Caller) -> Result<(), AdminError> {
    let Some((target, required)) = precondition() else {
        return Ok(());
    };
    let view = admin.control(Freshness::Linearizable).await?;
    let object = target.find(&view)?;
    let since = view.edits_since(&object, required)?;
    // The handler answers a caller without permission, and a request for a share that does not exist.
    let Some(subject) = edits::Subject::of(&view, &object)? else {
        return Ok(());
    };
    if since.is_unchanged() || !caller.allows(&subject.resource).await? {
        return Ok(());
    }
    let changes = if view.revision_of(&object)? == 0 {
        vec!["it was removed".to_owned()]
    } else if subject.is_readable(caller).await? {
        edits::explain(&object, &since)
    } else {
        vec![format!("to see what has changed, you need {}", subject.read)]
    };
    let error = match required {
        0 => AdminError::new(
            ErrorClass::AlreadyExists,
            "AlreadyExists",
            format!("{} already exists", subject.quoted()),
        ),
        _ => AdminError::stale(&subject.quoted()),
    };
    Err(error.with_changes(changes))
}

/// Requires a revision, where 0 stands for an object that does not exist.
pub(crate) fn basis(revision: u64) -> Option<Basis> {
    basis_revision(revision).or_else(basis_absent)
}

/// Makes a command conditional in the way that all releases understand. The handlers of the others do it themselves.
pub(crate) fn add_basis(command: &mut Kind, revision: u64) {
    let based_on = match command {
        Kind::UpdateShare(c) => &mut c.based_on,
        Kind::RemoveShare(c) => &mut c.based_on,
        Kind::DeleteUser(c) => &mut c.based_on,
        Kind::DeleteGroup(c) => &mut c.based_on,
        Kind::DeleteAccessKey(c) => &mut c.based_on,
        Kind::SetKeyStatus(c) => &mut c.based_on,
        Kind::DeletePolicy(c) => &mut c.based_on,
        Kind::DeleteIdentityProvider(c) => &mut c.based_on,
        Kind::SetSetting(c) => &mut c.based_on,
        Kind::PutSealedSecret(c) => &mut c.based_on,
        _ => return,
    };
    *based_on = based_on.or(basis(revision));
}

/// The basis that a request names.
pub(crate) fn basis_of(headers: &HeaderMap) -> Result<Option<Basis>, AdminError> {
    Ok(required_revision(headers).map_err(AdminError::invalid)?.and_then(basis))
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
    use http::header::{IF_MATCH, IF_NONE_MATCH};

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
