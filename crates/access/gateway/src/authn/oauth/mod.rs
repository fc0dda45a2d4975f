//! Bearer tokens for clients of the catalog that know OAuth2 and no signatures.
//!
//! Two of its grants (RFC 6749 §4.4, RFC 8693): client credentials, which are an access key and its
//! secret, and the exchange of a token for a fresh one, by which some clients keep theirs alive for as
//! long as they run. A token is a session that proves by itself who sends it (`sessions`), so it
//! ends with the access key it was made with.
//!
//! Tokens of identity providers (`openid`) are bearer tokens too. They can be exchanged like ours, and what
//! comes of it lives no longer than they do.

mod answer;
mod recipients;
mod request;

pub use answer::{OauthError, OauthToken};

use crate::authn::error::AuthError;
use crate::authn::principal::Principal;
use crate::authn::sessions::Use;
use crate::gateway::Gateway;
use crate::http::request::RequestInfo;
use answer::Problem;
use aws_lc_rs::constant_time::verify_slices_are_equal;
use futures::future::BoxFuture;
use http::HeaderMap;
use lakeport_metadata::Freshness;
use lakeport_settings::ICEBERG_OAUTH;
use request::{ClientSecret, Grant, TokenRequest};
use std::net::IpAddr;
use std::time::Duration;

/// The lifetime of a token, unless a client that can't renew one asks for another.
const TOKEN_TTL: Duration = Duration::from_secs(3_600);

impl Gateway {
    /// Answers a request for a token: the `POST` of a form. Whatever stands in the query of the
    /// request must not come here: queries are written to logs, and no secret belongs there.
    ///
    /// The token is good as `Authorization: Bearer` on routes with [`crate::Proof::Tables`]. Answer and
    /// error are complete answers in the form of the RFC.
    pub fn oauth_token<'a>(
        &'a self,
        info: &'a RequestInfo,
        headers: &'a HeaderMap,
        form: &'a [u8],
    ) -> BoxFuture<'a, Result<OauthToken, OauthError>> {
        Box::pin(async move {
            crate::audit::login("oauth:CatalogToken");
            let result = self.token(info, headers, form).await;
            let label = result.as_ref().map_or_else(Problem::code, |_| "issued");
            if result.is_err() {
                crate::audit::reason(&label);
            }
            metrics::counter!("lakeport_oauth_tokens_total", "result" => label).increment(1);
            result.map_err(OauthError::from)
        })
    }

    async fn token(
        &self,
        info: &RequestInfo,
        headers: &HeaderMap,
        form: &[u8],
    ) -> Result<OauthToken, Problem> {
        let view = self.metadata.control(Freshness::Confirmed).await;
        let view = view.map_err(AuthError::from)?;
        if !ICEBERG_OAUTH.get(&view) {
            return Err(Problem::Off);
        }
        let host = headers.get(http::header::HOST).and_then(|host| host.to_str().ok());
        if !info.secure && self.has_tls(&view, host) {
            return Err(Problem::Insecure);
        }
        let taken = self.issue_rate.take(info.remote);
        taken.map_err(|retry_after| Problem::TooMany { retry_after })?;
        let request = TokenRequest::read(headers, form)?;
        let proven = match &request.client {
            Some(client) => Some(self.client(info, client).await?),
            None => None,
        };
        let holder = match (&request.grant, proven) {
            (Grant::ClientCredentials, Some(client)) => client,
            (Grant::ClientCredentials, None) => return Err(Problem::NoClient),
            (Grant::Exchange { token }, client) => self.exchanged(info, token, client).await?,
        };
        crate::audit::principal(&holder);
        if let Err(AuthError::WrongIngress(why)) = self.check_ingress(&holder, info.ingress) {
            return Err(Problem::Request(why));
        }
        // Guessing is slowed down, and not Trino, which asks for a token before each of its requests.
        self.issue_rate.proven(info.remote);
        let ttl = request.ttl.unwrap_or(TOKEN_TTL);
        let made = self.new_session(&holder, Use::Alone, ttl, "", None);
        let made = made.await?;
        // A web identity's ends with the token that its provider signed.
        let left = made.expires.0.saturating_sub(view.now(self.clock.wall()).0);
        Ok(OauthToken { token: made.session_token, ttl: ttl.min(Duration::from_millis(left)) })
    }

    /// Whom a token of an identity provider proves by itself, where bearer tokens are taken.
    pub(crate) async fn foreign_bearer(
        &self,
        token: &str,
        address: IpAddr,
    ) -> Result<Principal, AuthError> {
        let view = self.metadata.control(Freshness::Confirmed).await?;
        if !ICEBERG_OAUTH.get(&view) {
            return Err(AuthError::InvalidToken);
        }
        let identity = self.web_identity(token, None, address).await?;
        Ok(Principal::WebIdentity(identity))
    }

    /// Whose access key and secret these are.
    async fn client(
        &self,
        info: &RequestInfo,
        client: &ClientSecret,
    ) -> Result<Principal, Problem> {
        for (id, secret) in client.readings() {
            let credential = match self.lasting_credential(id).await {
                Ok(credential) => credential,
                Err(AuthError::UnknownKey) => {
                    self.note_refused_holder(id, secret.expose()).await;
                    continue;
                }
                Err(error) => return Err(error.into()),
            };
            crate::audit::access_key(id);
            let own = credential.secret.expose().as_bytes();
            if verify_slices_are_equal(own, secret.expose().as_bytes()).is_ok() {
                return Ok(credential.principal);
            }
        }
        self.issue_rate.refused(info.remote);
        Err(Problem::BadClient)
    }

    /// Who gets a fresh token for this one: its holder. One that is over is still good together with
    /// the credentials that it was made with, since these alone would do as well.
    async fn exchanged(
        &self,
        info: &RequestInfo,
        token: &str,
        client: Option<Principal>,
    ) -> Result<Principal, Problem> {
        match (self.bearer_session(token, info.remote).await, client) {
            (Ok(holder), None) => Ok(holder),
            (Ok(holder), Some(client)) if holder.name() == client.name() => Ok(client),
            (Err(AuthError::Expired), Some(client)) => Ok(client),
            (Ok(_), Some(_)) => Err(Problem::BadToken),
            (Err(error), _) => Err(match Problem::from(error) {
                Problem::BadClient => Problem::BadToken,
                other => other,
            }),
        }
    }
}
