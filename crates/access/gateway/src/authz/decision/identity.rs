//! What the policies of a principal, its access key and its session decide.

use super::table_rights::{AskForTable, Holder, Ruling, evaluate_policies, path_in_bucket, spares};
use crate::authn::openid::WebIdentity;
use crate::authn::principal::{Principal, ServiceAccount, Session};
use crate::authz::authorize::Denied;
use crate::authz::resource::{Context, Resource};
use lakeport_iam::{Action, Decision, Effect, concern};
use std::slice::from_ref;

/// Decides by what is given, without I/O; or says that the table must be known.
pub(super) fn decide(
    principal: &Principal,
    action: Action,
    resource: &Resource,
    context: &Context,
    holder: Holder<'_>,
) -> Result<Result<(), Denied>, AskForTable> {
    let reason = match principal {
        Principal::Root => {
            return Ok(if spares(action, resource, context, holder)? {
                Err(Denied::of_table())
            } else {
                Ok(())
            });
        }
        Principal::Anonymous => "no bucket policy allows anonymous requests",
        // Reading granted shares is decided from the grants themselves.
        Principal::Recipient(_) => "a recipient may only read shares granted to them",
        // So is which files a shared table has.
        Principal::TableReader(_) => "credentials for a shared table give access only to its files",
        Principal::Session(session) if session.policy.is_some() && action.hands_out_rights() => {
            "a session with a session policy can't grant permissions"
        }
        Principal::User { policies, .. } | Principal::WebIdentity(WebIdentity { policies, .. }) => {
            let ruling =
                evaluate_policies(&policies.0, principal, action, resource, context, holder)?;
            return Ok(outcome(action, &ruling));
        }
        Principal::ServiceAccount(account) => {
            return match decide(&account.owner, action, resource, context, holder)? {
                Ok(()) => decide_key_policy(account, action, resource, context, holder),
                denied => Ok(denied),
            };
        }
        Principal::Session(session) => {
            return decide_session(session, action, resource, context, holder);
        }
    };
    Ok(Err(Denied::because(reason)))
}

/// What the key's own policy says, whatever its owner may do.
fn decide_key_policy(
    account: &ServiceAccount,
    action: Action,
    resource: &Resource,
    context: &Context,
    holder: Holder<'_>,
) -> Result<Result<(), Denied>, AskForTable> {
    let Some(policy) = &account.policy else {
        return Ok(Ok(()));
    };
    if action.hands_out_rights() {
        let reason = "an access key with its own policy can't grant permissions";
        return Ok(Err(Denied::because(reason)));
    }
    let who = &account.owner;
    let ruling = evaluate_policies(from_ref(policy), who, action, resource, context, holder)?;
    Ok(outcome(action, &ruling).map_err(|denied| match ruling {
        Ruling::OfTable => denied,
        Ruling::By(_) => Denied::because("the access key's policy does not allow it"),
    }))
}

/// Both must allow it: the holder's rights as they are now, and the policy of the session.
fn decide_session(
    session: &Session,
    action: Action,
    resource: &Resource,
    context: &Context,
    holder: Holder<'_>,
) -> Result<Result<(), Denied>, AskForTable> {
    let own = match (&*session.holder, &session.policy) {
        // Which files the root means to delete stands in there.
        (Principal::Root, Some(_)) => Ok(()),
        (Principal::ServiceAccount(account), Some(_)) if account.owner.is_root() => {
            decide_key_policy(account, action, resource, context, holder)?
        }
        (own, _) => decide(own, action, resource, context, holder)?,
    };
    let Some(policy) = session.policy.as_ref().filter(|_| own.is_ok()) else {
        return Ok(own);
    };
    let who = &session.holder;
    let ruling = evaluate_policies(from_ref(policy), who, action, resource, context, holder)?;
    // The policy of vended credentials names the location that their table had then. They are good in its other ones too,
    // for as long as it has them.
    if let Some(vended) = session.staged.as_ref().filter(|table| table.arn.is_some())
        && matches!(ruling, Ruling::By(Decision::ImplicitDeny))
        && path_in_bucket(resource, context).is_some()
        && concern([policy.as_ref()], Effect::Allow, action.as_str())
    {
        match holder {
            Holder::NotConsulted => return Err(AskForTable),
            Holder::Table(table) if table.is(vended) => return Ok(Ok(())),
            Holder::Table(_) | Holder::Nobody => {}
        }
    }
    Ok(outcome(action, &ruling))
}

fn outcome(action: Action, ruling: &Ruling) -> Result<(), Denied> {
    let decision = match ruling {
        Ruling::By(decision) => decision,
        Ruling::OfTable => return Err(Denied::of_table()),
    };
    match decision {
        Decision::Allow { .. } => Ok(()),
        Decision::ImplicitDeny if action.is_allowed_by_default() => Ok(()),
        Decision::ExplicitDeny { .. } => Err(Denied::because("a policy denies it")),
        Decision::ImplicitDeny => Err(Denied::because("no policy allows it")),
    }
}

#[cfg(test)]
mod tests {
    use super::super::table_rights::HoldingTable;
    use super::*;
    use lakeport_iam::Policy;
    use lakeport_types::TimestampMs;
    use proptest::prelude::*;
    use std::sync::Arc;
    use uuid::Uuid;

    const TABLE: Uuid = Uuid::from_u128(1);

    fn statement() -> impl Strategy<Value = String> {
        let actions = [
            "*",
            "s3:*",
            "s3:GetObject",
            "s3:PutObject",
            "s3tables:GetTableData",
            "s3tables:*",
            "admin:*",
        ];
        let resources = [
            "*",
            "arn:aws:s3:::lake/*",
            "arn:aws:s3:::lake/t/*",
            "arn:aws:s3tables:::bucket/lake/table/*",
        ];
        (
            prop::sample::select(&["Allow", "Allow", "Deny"][..]),
            prop::sample::select(&["Action", "Action", "Action", "NotAction"][..]),
            prop::sample::select(actions.to_vec()),
            prop::sample::select(resources.to_vec()),
        )
            .prop_map(|(effect, kind, action, resource)| {
                format!(r#"{{"Effect":"{effect}","{kind}":"{action}","Resource":"{resource}"}}"#)
            })
    }

    fn policy() -> impl Strategy<Value = Arc<Policy>> {
        prop::collection::vec(statement(), 1..4).prop_map(|statements| {
            let statements = statements.join(",");
            let document = format!(r#"{{"Statement":[{statements}]}}"#);
            Arc::new(Policy::parse(&document).unwrap())
        })
    }

    fn request() -> impl Strategy<Value = (Action, Resource)> {
        let key = prop::sample::select(&["t/x", "u/x"][..]);
        let actions = [
            Action::GetObject,
            Action::GetObjectVersion,
            Action::PutObject,
            Action::DeleteObject,
            Action::CreateAccessKey,
        ];
        (prop::sample::select(actions.to_vec()), key).prop_map(|(action, key)| {
            let bucket = "lake".to_owned();
            let key = key.to_owned();
            (action, Resource::Object { bucket, key })
        })
    }

    fn session(holder: Principal, policy: Option<Arc<Policy>>) -> Principal {
        Principal::Session(Session {
            holder: Arc::new(holder),
            policy,
            expires: TimestampMs(0),
            is_renewable: false,
            staged: None,
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2_000))]

        #[test]
        fn a_key_policy_never_widens(own in policy(), of_key in policy(), of_session in policy(), request in request()) {
            let user = |policy: &Arc<Policy>| Principal::User {
                user: "anna".to_owned(),
                access_key: "anna".to_owned(),
                policies: [Arc::clone(policy)].into_iter().collect(),
                ldap: None,
            };
            let (action, resource) = request;
            let table = HoldingTable::for_test("lake", TABLE);
            let context = Context { over_s3: true, ..Context::default() };
            for holder in [Holder::Table(&table), Holder::Nobody] {
                let may = |who: &Principal| decide(who, action, &resource, &context, holder).unwrap().is_ok();
                let in_session = |who: &Principal| may(&session(who.clone(), Some(Arc::clone(&of_session))));
                let by_key = may(&user(&of_key)) && !action.hands_out_rights();
                for owner in [user(&own), Principal::Root] {
                    let key = Principal::ServiceAccount(ServiceAccount {
                        access_key: "key".to_owned(),
                        owner: Arc::new(owner.clone()),
                        policy: Some(Arc::clone(&of_key)),
                    });
                    prop_assert_eq!(may(&key), may(&owner) && by_key);
                    prop_assert_eq!(may(&session(key.clone(), None)), may(&key));
                    prop_assert_eq!(in_session(&key), in_session(&owner) && by_key);
                }
            }
        }

        /// Whatever a session's policy says, it allows nothing that its holder may not do, and nothing that
        /// it does not allow by itself.
        #[test]
        fn a_session_never_widens(own in policy(), narrowed in policy(), request in request()) {
            let user = Principal::User {
                user: "anna".to_owned(),
                access_key: "anna".to_owned(),
                policies: [own].into_iter().collect(),
                ldap: None,
            };
            let (action, resource) = request;
            let table = HoldingTable::for_test("lake", TABLE);
            let holder = match &resource {
                Resource::Object { key, .. } if key.starts_with("t/") => Holder::Table(&table),
                _ => Holder::Nobody,
            };
            let context = Context::default();
            let may = |principal: &Principal| {
                decide(principal, action, &resource, &context, holder).unwrap().is_ok()
            };
            let both = may(&session(user.clone(), Some(Arc::clone(&narrowed))));
            let of_root = may(&session(Principal::Root, Some(narrowed)));
            prop_assert_eq!(both, may(&user) && of_root);
            prop_assert_eq!(may(&session(user.clone(), None)), may(&user));
            prop_assert!(!of_root || !action.hands_out_rights());
        }
    }
}
