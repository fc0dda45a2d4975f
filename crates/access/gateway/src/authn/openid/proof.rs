//! Takes tokens that clients bring, and limits those that are none: anybody can send them.

use super::error::WebIdentityError;
use super::identity::WebIdentity;
use super::jwt::Jwt;
use crate::authn::error::AuthError;
use crate::gateway::Gateway;
use futures::future::BoxFuture;
use lakeport_metadata::Freshness;
use std::net::IpAddr;

impl Gateway {
    /// Whom a token of an identity provider proves. Where several providers take the token, `role_arn`
    /// names one ([`role_arn`](crate::role_arn)); ARNs of other kinds say nothing, since some clients can't
    /// do without.
    ///
    /// `address` is the client's. After too many refused tokens from there, tokens are validated
    /// against what is known here, and one that is no good by that is told to wait. Good ones are
    /// let in: others may be behind the same address.
    ///
    /// Each error is counted.
    pub fn web_identity<'a>(
        &'a self,
        token: &'a str,
        role_arn: Option<&'a str>,
        address: IpAddr,
    ) -> BoxFuture<'a, Result<WebIdentity, WebIdentityError>> {
        Box::pin(async move {
            let found = self.limited_identity(token, role_arn, address).await;
            // The subject alone may be an opaque ID.
            if let Some(name) = found.as_ref().ok().and_then(WebIdentity::username) {
                crate::audit::detail(&format_args!("username={name:?}"));
            }
            let label = match &found {
                Ok(_) => "good",
                Err(error) => error.label(),
            };
            metrics::counter!("lakeport_identity_provider_tokens_total", "result" => label)
                .increment(1);
            found
        })
    }

    async fn limited_identity(
        &self,
        token: &str,
        role_arn: Option<&str>,
        address: IpAddr,
    ) -> Result<WebIdentity, WebIdentityError> {
        let allowed = self.token_rate.check_token(address);
        let found = match Jwt::read(token) {
            Ok(jwt) => {
                let asks_again = allowed.is_ok();
                self.newest_identity(&jwt, role_arn, asks_again).await
            }
            Err(error) => Err(error),
        };
        if let Err(error) = &found
            && error.is_refusal()
        {
            allowed.map_err(|retry_after| AuthError::TooMany { retry_after })?;
            // Clients of the catalog are not told why.
            let issuer =
                Jwt::read(token).ok().and_then(|jwt| jwt.identifier("iss").map(str::to_owned));
            tracing::info!(%address, %error, issuer, "web identity token rejected");
            self.token_rate.refused_token(address);
        }
        found
    }

    /// A yes may rest on confirmed state. A no is asked again at its source: the provider or a policy may
    /// have been made a moment ago. A refused token is worth that only if it `asks_again`.
    async fn newest_identity(
        &self,
        jwt: &Jwt<'_>,
        role_arn: Option<&str>,
        asks_again: bool,
    ) -> Result<WebIdentity, WebIdentityError> {
        let confirmed = self.identity_of(jwt, role_arn, Freshness::Confirmed).await;
        let is_no = match &confirmed {
            Ok(identity) => identity.policies.is_empty(),
            Err(error) => asks_again && error.is_refusal(),
        };
        if !is_no {
            return confirmed;
        }
        let newest = self.identity_of(jwt, role_arn, Freshness::Linearizable);
        newest.await
    }
}
