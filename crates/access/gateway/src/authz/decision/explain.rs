//! Says why a request would be allowed or denied. The decision is that of the one authorisation.

use super::Request;
use crate::authn::error::AuthError;
use crate::authn::principal::Principal;
use crate::authz::resource::{Context, Resource};
use crate::gateway::Gateway;
use futures::future::BoxFuture;
use lakeport_iam::{Action, Decision, Effect, Policy};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{AccessKey, ControlView, ReadError, User};
use std::sync::Arc;

#[derive(Clone, Debug)]
pub enum Requester {
    Root,
    /// A user, with the policies of their groups.
    User(User),
    Anonymous,
    /// An access key, and its owner.
    AccessKey(AccessKey, Box<Requester>),
}

impl Requester {
    /// The user with this name, or else the access key with this ID.
    pub fn named(view: &ControlView, name: &str) -> Result<Option<Self>, ReadError> {
        if let Some(user) = view.user(name)? {
            return Ok(Some(Self::User(user)));
        }
        let Some(key) = view.access_key(name)? else {
            return Ok(None);
        };
        let owner = match key.user.as_deref() {
            Some(AccessKey::ROOT) => Some(Self::Root),
            Some(user) => view.user(user)?.map(Self::User),
            None => None,
        };
        Ok(owner.map(|owner| Self::AccessKey(key, Box::new(owner))))
    }

    fn user(&self) -> Option<&User> {
        match self {
            Self::User(user) => Some(user),
            Self::AccessKey(_, owner) => owner.user(),
            Self::Root | Self::Anonymous => None,
        }
    }
}

/// The statement by which one policy decides a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MatchedStatement {
    /// `None` for the policy of the bucket.
    pub policy: Option<String>,
    /// Its `Sid`, or `#` and its position.
    pub statement: String,
    pub effect: Effect,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// `None` if it is allowed.
    pub denial: Option<String>,
    /// Of each policy that has one.
    pub statements: Vec<MatchedStatement>,
}

impl Gateway {
    /// Evaluates a request without making it.
    pub fn explain<'a>(
        &'a self,
        requester: &'a Requester,
        action: Action,
        resource: &'a Resource,
        context: &'a Context,
    ) -> BoxFuture<'a, Result<Explanation, AuthError>> {
        Box::pin(async move {
            let view = self.metadata.control(Freshness::Linearizable).await?;
            let (principal, mut policies) = self.with_named_policies(&view, requester)?;
            let access = resource
                .bucket()
                .map(|bucket| self.bucket_policies.get(&view, bucket))
                .transpose()?
                .flatten();
            let user = requester.user().map(|user| user.name.as_str());
            policies.extend(
                access
                    .iter()
                    .flat_map(|access| access.policy.about(user))
                    .map(|policy| (None, Arc::clone(policy))),
            );
            let decided = self.decide(Request::new(&principal, action, resource, context)).await;
            let tagged = self.with_object_tags(resource, context).await;
            let (Ok(tagged), false) =
                (tagged, decided.as_ref().is_err_and(|denied| denied.is_unavailable))
            else {
                return Err(crate::authz::watched::unconfirmed());
            };
            let eval = tagged.of(&principal);
            let statements = policies.into_iter().filter_map(|(name, policy)| {
                let (by, effect) = match resource.evaluate([policy.as_ref()], action, &eval) {
                    Decision::Allow { by } => (by, Effect::Allow),
                    Decision::ExplicitDeny { by } => (by, Effect::Deny),
                    Decision::ImplicitDeny => return None,
                };
                let statement = by.sid.unwrap_or_else(|| format!("#{}", by.statement + 1));
                Some(MatchedStatement { policy: name, statement, effect })
            });
            let denial = decided.err().map(|denied| match requester {
                Requester::Anonymous if access.is_some_and(|access| access.is_blocked) => {
                    "a public access block overrides the bucket's policy".to_owned()
                }
                _ => denied.reason,
            });
            let denial = match requester {
                Requester::AccessKey(key, _) if !key.is_valid(view.now(self.clock.wall())) => {
                    Some("the access key is disabled or has expired".to_owned())
                }
                _ => denial,
            };
            let is_disabled = requester.user().is_some_and(|user| !user.is_active());
            Ok(Explanation {
                denial: is_disabled.then(|| "the user is disabled".to_owned()).or(denial),
                statements: statements.collect(),
            })
        })
    }

    pub(crate) fn with_named_policies(
        &self,
        view: &ControlView,
        requester: &Requester,
    ) -> Result<(Principal, Vec<NamedPolicy>), AuthError> {
        let user = match requester {
            Requester::Root => return Ok((Principal::Root, Vec::new())),
            Requester::Anonymous => return Ok((Principal::Anonymous, Vec::new())),
            Requester::User(user) => user,
            Requester::AccessKey(key, owner) => {
                let (owner, mut named) = self.with_named_policies(view, owner)?;
                let principal = self.through_key(owner, key.clone());
                if let Principal::ServiceAccount(account) = &principal {
                    let name = Some("(access key)".to_owned());
                    named.extend(account.policy.clone().map(|policy| (name, policy)));
                }
                return Ok((principal, named));
            }
        };
        let documents = view.policies_of(user)?;
        let named: Vec<NamedPolicy> = documents
            .iter()
            .map(|document| (Some(document.name.clone()), self.parsed(document)))
            .collect();
        let principal = Principal::User {
            user: user.name.clone(),
            access_key: String::new(),
            ldap: crate::LdapIdentity::of(user, None),
            policies: named.iter().map(|(_, policy)| Arc::clone(policy)).collect(),
        };
        Ok((principal, named))
    }
}

type NamedPolicy = (Option<String>, Arc<Policy>);
