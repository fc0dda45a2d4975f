//! Recipients that authenticate with JWTs of their own identity provider.

use super::error::WebIdentityError;
use super::fetch::config_url;
use super::jwt::{Jwt, SUBJECT_MAX};
use super::remembered::KeySource;
use crate::authn::error::AuthError;
use crate::gateway::Gateway;
use futures::future::BoxFuture;
use lakeport_metadata::control::{ControlView, Token};
use quick_cache::sync::Cache;
use serde_json::{Map, Value};
use std::sync::Arc;
use uuid::Uuid;

/// Issuers whose policies are cached.
const ISSUERS: usize = 1_024;

/// The federation policies of issuers, with the sharing revision at which they were read.
pub(crate) struct Federations(Cache<String, (u64, Arc<[Token]>)>);

impl Federations {
    pub(crate) fn new() -> Self {
        Self(Cache::new(ISSUERS))
    }

    fn of(&self, view: &ControlView, issuer: &str) -> Result<Arc<[Token]>, AuthError> {
        let revision = view.sharing_revision();
        if let Some((read_at, tokens)) = self.0.get(issuer)
            && read_at == revision
        {
            return Ok(tokens);
        }
        let tokens: Arc<[Token]> =
            [view.tokens_of_issuer(issuer)?, view.tokens_of_alias(issuer)?].concat().into();
        // Anybody can name issuers that don't exist.
        if !tokens.is_empty() {
            self.0.insert(issuer.to_owned(), (revision, Arc::clone(&tokens)));
        }
        Ok(tokens)
    }
}

impl Gateway {
    /// Checks that `url` is an issuer that publishes signing keys, and returns the `iss` of its
    /// tokens, and that of its access tokens if it differs. The error is worded for the administrator who named it.
    pub fn find_issuer<'a>(
        &'a self,
        url: &'a str,
    ) -> BoxFuture<'a, Result<(String, Option<String>), String>> {
        Box::pin(async move {
            let found = self.find_provider(url).await?;
            // Keys are looked up by the issuer alone, so no provider can speak for another.
            if config_url(&found.issuer).is_ok_and(|own| own == found.config_url) {
                return Ok((found.issuer, found.access_token_issuer));
            }
            let issuer: String = found.issuer.escape_debug().take(SUBJECT_MAX).collect();
            Err(format!("the discovery document names a different issuer, {issuer}: use that URL"))
        })
    }

    /// The authorization endpoint and the token endpoint of an issuer. Fetches its discovery
    /// document. The error is worded for the log.
    pub fn sign_in_endpoints<'a>(
        &'a self,
        issuer: &'a str,
    ) -> BoxFuture<'a, Result<[String; 2], String>> {
        Box::pin(async move {
            let config_url = config_url(issuer).map_err(|error| error.to_string())?;
            let found = self.openid.fetcher.sign_in_endpoints(&config_url).await;
            Ok(found.map_err(|error| error.to_string())?.map(String::from))
        })
    }

    /// The issuer of these policies whose keys have signed a JWT. Any provider can declare another's name as its
    /// `access_token_issuer`, so a signature counts only for the signer's own policies.
    async fn signer<'t>(&self, jwt: &Jwt<'_>, tokens: &'t [Token]) -> Result<&'t str, AuthError> {
        let mut tried = Vec::new();
        let mut refusal = None;
        for issuer in
            tokens.iter().flat_map(|token| &token.federation).map(|policy| policy.issuer.as_str())
        {
            if !tried.contains(&issuer)
                && let Ok(config_url) = &config_url(issuer)
            {
                match self
                    .openid
                    .check_signature(
                        jwt,
                        KeySource { id: Uuid::nil(), config_url, issuer, jwks: "" },
                    )
                    .await
                {
                    Ok(()) => return Ok(issuer),
                    Err(error) => refusal = refusal.or(Some(rejected(error))),
                }
                tried.push(issuer);
            }
        }
        Err(refusal
            .unwrap_or(AuthError::Rejected("its issuer (iss) is not configured for any recipient")))
    }

    /// The oldest unexpired policy that accepts a JWT, and the JWT's subject and claims. A later policy can't take over its callers.
    pub(crate) async fn federated(
        &self,
        view: &ControlView,
        text: &str,
    ) -> Result<(Token, String, Map<String, Value>), AuthError> {
        let jwt = Jwt::read(text).map_err(rejected)?;
        let issuer = jwt.issuer().map_err(rejected)?;
        let tokens = self.federations.of(view, issuer)?;
        let signer = self.signer(&jwt, &tokens).await?;
        // Only now: a forged token must not learn what is accepted.
        let now = view.now(self.clock.wall());
        jwt.check_times(now).map_err(rejected)?;
        let audiences = jwt.audiences();
        let mut refusal = AuthError::Rejected("its audience (aud) is not accepted");
        for token in tokens.iter() {
            let Some(policy) = token.federation.as_ref().filter(|policy| {
                let mut accepted = policy.audiences.iter();
                policy.issuer == signer
                    && accepted.any(|audience| audiences.contains(&audience.as_str()))
            }) else {
                continue;
            };
            let mut values = jwt.values(&policy.subject_claim).into_iter();
            match values.find(|value| is_plain(value) && policy.allows_subject(value)) {
                Some(_) if token.is_expired(now) => refusal = AuthError::Expired,
                Some(value) => {
                    let subject = jwt.subject().unwrap_or(value);
                    return Ok((token.clone(), subject.to_owned(), jwt.claims.clone()));
                }
                None if matches!(refusal, AuthError::Expired) => {}
                None => refusal = AuthError::Rejected("its subject is not accepted"),
            }
        }
        Err(refusal)
    }
}

/// Whether a value is fit for logs.
fn is_plain(value: &str) -> bool {
    (1..=SUBJECT_MAX).contains(&value.len()) && !value.chars().any(char::is_control)
}

/// Recipients are told the reason: they configure the provider.
fn rejected(error: WebIdentityError) -> AuthError {
    match error {
        WebIdentityError::Invalid(reason) => AuthError::Rejected(reason),
        other => other.into(),
    }
}
