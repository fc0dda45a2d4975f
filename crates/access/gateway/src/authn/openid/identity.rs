//! Whom tokens of identity providers prove, and what they may do.

use super::error::WebIdentityError;
use super::jwt::Jwt;
use super::remembered::KeySource;
use crate::authn::error::AuthError;
use crate::authz::decision::Policies;
use crate::gateway::Gateway;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::limits::ATTACHED_POLICIES_MAX;
use lakeport_metadata::control::{ControlView, IdentityProvider};
use lakeport_types::TimestampMs;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// What the names of roles begin with that clients may name as `RoleArn`.
const ROLE_ARN: &str = "arn:lakeport:iam:::role/";

#[derive(Clone, Debug)]
pub struct WebIdentity {
    /// What credentials carry of it.
    pub(crate) claimed: ClaimedIdentity,
    /// What their provider calls itself: the `iss` of its tokens.
    pub issuer: String,
    pub policies: Policies,
    /// When it ends: with the token that proved it, or with credentials that were made by it.
    pub expires: TimestampMs,
}

/// The claims of a token at the time it was verified. The rights that they give are looked up at
/// every request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClaimedIdentity {
    pub(crate) provider: String,
    /// Its id: that of a provider added later under the same name is another one.
    pub(crate) id: Uuid,
    /// The one of its audiences that the token was for.
    pub(crate) audience: String,
    pub(crate) subject: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) username: Option<String>,
    /// Those that the token named. Where the provider gives the same to all they are looked up there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) policies: Vec<String>,
}

impl WebIdentity {
    pub fn provider(&self) -> &str {
        &self.claimed.provider
    }

    /// The application that the token was for.
    pub fn audience(&self) -> &str {
        &self.claimed.audience
    }

    /// Whom the provider means. No other provider's subject is the same one.
    pub fn subject(&self) -> &str {
        &self.claimed.subject
    }

    /// The same, if it may do anything: credentials without a policy would only puzzle whoever gets them.
    pub fn with_rights(self) -> Result<Self, WebIdentityError> {
        if self.policies.is_empty() {
            Err(WebIdentityError::NoRights(
                "it names no policy that exists and is allowed for its identity provider",
            ))
        } else {
            Ok(self)
        }
    }

    /// What they are called, for policies.
    pub(crate) fn username(&self) -> Option<&str> {
        self.claimed.username.as_deref()
    }

    /// Name for logs, owners and retry recognition. No user has a colon in theirs.
    pub(crate) fn name(&self) -> String {
        format!("openid:{}:{}", self.provider(), self.subject())
    }
}

/// The name that a client gives as `RoleArn` for what a provider's tokens are worth.
pub fn role_arn(provider: &str) -> String {
    format!("{ROLE_ARN}{provider}")
}

impl Gateway {
    /// Whom a token proves, by control state of some freshness. See [`Self::web_identity`].
    pub(super) async fn identity_of(
        &self,
        jwt: &Jwt<'_>,
        role_arn: Option<&str>,
        freshness: Freshness,
    ) -> Result<WebIdentity, WebIdentityError> {
        let view = self.metadata.control(freshness).await?;
        let role = role_arn.and_then(|arn| arn.strip_prefix(ROLE_ARN));
        let provider = choose(view.identity_providers()?, jwt, role)?;
        let expires = jwt.check_times(view.now(self.clock.wall()))?;
        let keys = KeySource {
            id: provider.id,
            config_url: &provider.config_url,
            issuer: &provider.issuer,
            jwks: &provider.jwks,
        };
        self.openid.check_signature(jwt, keys).await?;
        // Not before: whoever forges tokens must not learn whom we let in.
        let subject = jwt.subject()?;
        if !provider.allows_subject(subject) {
            return Err(WebIdentityError::NoRights(
                "its subject (sub) is not among the provider's allowed subjects",
            ));
        }
        if jwt
            .claims
            .get("_claim_names")
            .is_some_and(|omitted| omitted.get(&provider.policy_claim).is_some())
            && provider.role_policies.is_empty()
        {
            return Err(WebIdentityError::NoRights(
                "the provider has left out the user's groups, because there are too many: send only those that are assigned to the application, or use app roles",
            ));
        }
        let claimed = ClaimedIdentity {
            audience: jwt.audience(&provider.audiences).unwrap_or_default().to_owned(),
            subject: subject.to_owned(),
            username: jwt.username().map(str::to_owned),
            policies: claimed_policies(jwt, &provider),
            id: provider.id,
            provider: provider.name.clone(),
        };
        let policies = self.policies_given(&view, &provider, &claimed)?;
        if policies.len() > ATTACHED_POLICIES_MAX {
            return Err(WebIdentityError::NoRights("it names too many policies"));
        }
        Ok(WebIdentity { claimed, issuer: provider.issuer, policies, expires })
    }

    /// What credentials keep of an identity. A token may name every group of a company, so only the names of
    /// policies that are there are kept; they are looked up at their source, since one may have been made a
    /// moment ago.
    pub(crate) async fn kept_identity(
        &self,
        claimed: &ClaimedIdentity,
    ) -> Result<ClaimedIdentity, AuthError> {
        let view = self.metadata.control(Freshness::Linearizable).await?;
        let mut kept = claimed.clone();
        kept.policies.clear();
        for name in &claimed.policies {
            if view.policy(name)?.is_some() {
                kept.policies.push(name.clone());
            }
        }
        Ok(kept)
    }

    /// Who stands behind credentials that a token gave: `None` when its provider is gone or disabled, or
    /// takes tokens for that application or subject no longer.
    pub(crate) fn identity_in(
        &self,
        view: &ControlView,
        claimed: &ClaimedIdentity,
        expires: TimestampMs,
    ) -> Result<Option<WebIdentity>, AuthError> {
        let Some(provider) = valid_provider(view, claimed)? else {
            return Ok(None);
        };
        Ok(Some(WebIdentity {
            policies: self.policies_given(view, &provider, claimed)?,
            claimed: claimed.clone(),
            issuer: provider.issuer,
            expires,
        }))
    }

    /// Somebody as [`Self::identity_in`] finds them now: a yes from confirmed state, a no from its source.
    pub(crate) async fn identity_now(&self, known: &WebIdentity) -> Result<WebIdentity, AuthError> {
        for freshness in [Freshness::Confirmed, Freshness::Linearizable] {
            let view = self.metadata.control(freshness).await?;
            if let Some(now) = self.identity_in(&view, &known.claimed, known.expires)? {
                return Ok(now);
            }
        }
        Err(AuthError::UnknownKey)
    }

    /// The policies that the identity has now. One that was deleted, or that the provider may give no longer,
    /// gives nothing, and takes nothing.
    fn policies_given(
        &self,
        view: &ControlView,
        provider: &IdentityProvider,
        claimed: &ClaimedIdentity,
    ) -> Result<Policies, AuthError> {
        let names: Vec<&String> = match provider.role_policies.as_slice() {
            [] => {
                let named = claimed.policies.iter();
                named.filter(|name| provider.allows_policy(name)).collect()
            }
            given => given.iter().collect(),
        };
        let mut policies = Vec::with_capacity(names.len());
        for name in names {
            policies.extend(view.policy(name)?.map(|document| self.parsed(&document)));
        }
        Ok(policies.into_iter().collect())
    }
}

/// The provider that issued an identity, if it is still enabled and still accepts the identity.
fn valid_provider(
    view: &ControlView,
    claimed: &ClaimedIdentity,
) -> Result<Option<IdentityProvider>, AuthError> {
    let provider = view.identity_provider(&claimed.provider)?;
    Ok(provider.filter(|provider| {
        provider.enabled
            && provider.id == claimed.id
            && provider.audiences.contains(&claimed.audience)
            && provider.allows_subject(&claimed.subject)
    }))
}

/// The one provider that takes a token, among all there are.
fn choose(
    providers: Vec<IdentityProvider>,
    jwt: &Jwt<'_>,
    role: Option<&str>,
) -> Result<IdentityProvider, WebIdentityError> {
    let issuer = jwt.issuer()?;
    let of_issuer = |provider: &IdentityProvider| {
        provider.enabled
            && !issuer.is_empty()
            && (provider.issuer == issuer || provider.access_token_issuer == issuer)
    };
    let mut found: Vec<IdentityProvider> = providers.into_iter().filter(of_issuer).collect();
    if found.is_empty() {
        return Err(WebIdentityError::Invalid(
            "its issuer (iss) matches no enabled identity provider",
        ));
    }
    found.retain(|provider| jwt.audience(&provider.audiences).is_some());
    if found.is_empty() {
        return Err(WebIdentityError::Invalid(
            "its audience (aud) does not match the identity provider's",
        ));
    }
    found.retain(|provider| role.is_none_or(|role| role == provider.name));
    // Any provider can declare another's name as its `access_token_issuer`, which must not lock that one out.
    if found.iter().any(|provider| provider.issuer == issuer) {
        found.retain(|provider| provider.issuer == issuer);
    }
    match (found.pop(), found.is_empty()) {
        (Some(provider), true) => Ok(provider),
        (Some(_), false) => Err(WebIdentityError::NoRights(
            "it matches several identity providers; choose one with RoleArn",
        )),
        (None, _) => Err(WebIdentityError::NoRights(
            "it does not match the identity provider of this RoleArn",
        )),
    }
}

/// The policies that a token names and its provider may give, whether or not they are there.
fn claimed_policies(jwt: &Jwt<'_>, provider: &IdentityProvider) -> Vec<String> {
    let mut names: Vec<&str> = if !provider.role_policies.is_empty() {
        vec![]
    } else if provider.group_policies.is_empty() {
        let names = jwt.names(&provider.policy_claim).into_iter();
        names
            .map(|name| name.strip_prefix('/').filter(|_| provider.group_paths).unwrap_or(name))
            .collect()
    } else {
        let groups = jwt.groups(&provider.policy_claim);
        let pairs = provider.group_policies.iter();
        let granted = pairs.filter(|pair| groups.contains(&pair.group.as_str()));
        granted.map(|pair| pair.policy.as_str()).collect()
    };
    names.retain(|name| provider.allows_policy(name));
    names.sort_unstable();
    names.dedup();
    names.into_iter().map(str::to_owned).collect()
}
