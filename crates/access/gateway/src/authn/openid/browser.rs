//! Signs people in through their browser: OpenID Connect's authorization code flow, with PKCE.

use super::fetch::{CodeRequest, Tokens};
use super::identity::role_arn;
use super::jwt::{Jwt, find};
use crate::authn::principal::Principal;
use crate::gateway::Gateway;
use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures::future::BoxFuture;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::IdentityProvider;
use std::net::IpAddr;

/// One attempt to sign in. The values that must not be guessed are derived from `seed`, so no node stores anything.
pub struct SignIn<'a> {
    /// Its first audience is the client ID.
    pub provider: &'a IdentityProvider,
    /// Where the provider sends the browser back to.
    pub redirect_uri: &'a str,
    /// Random, and kept by the browser.
    pub seed: &'a str,
}

impl SignIn<'_> {
    fn derive(&self, gateway: &Gateway, what: &str) -> String {
        let key =
            hmac::Key::new(hmac::HMAC_SHA256, gateway.sealer.derive("console sign-in").expose());
        let input = format!("{what}\0{}\0{}", self.provider.id, self.seed);
        URL_SAFE_NO_PAD.encode(hmac::sign(&key, input.as_bytes()))
    }

    fn client_id(&self) -> &str {
        self.provider.audiences.first().map_or("", String::as_str)
    }

    /// The provider's page that the browser is sent to.
    pub fn url<'a>(
        &'a self,
        gateway: &'a Gateway,
        scopes: &'a str,
    ) -> BoxFuture<'a, Result<String, String>> {
        Box::pin(async move {
            let url = gateway.openid.fetcher.authorization_endpoint(&self.provider.config_url);
            let mut url = url.await.map_err(|error| error.to_string())?;
            let challenge = digest(&SHA256, self.derive(gateway, "verifier").as_bytes());
            url.query_pairs_mut().extend_pairs([
                ("response_type", "code"),
                ("client_id", self.client_id()),
                ("redirect_uri", self.redirect_uri),
                ("scope", scopes),
                ("state", &self.derive(gateway, "state")),
                ("nonce", &self.derive(gateway, "nonce")),
                ("code_challenge", &URL_SAFE_NO_PAD.encode(challenge)),
                ("code_challenge_method", "S256"),
            ]);
            Ok(url.into())
        })
    }

    /// A verified ID token that lacks the policy claim, with the claims of the userinfo endpoint. Okta has groups only there.
    async fn with_userinfo<'t>(
        &self,
        gateway: &Gateway,
        id_token: &'t str,
        access_token: Option<String>,
    ) -> Option<Jwt<'t>> {
        let lacks_claim = |jwt: &Jwt<'_>| {
            self.provider.role_policies.is_empty()
                && find(&jwt.claims, &self.provider.policy_claim).is_none()
        };
        let mut jwt = Jwt::read(id_token).ok().filter(lacks_claim)?;
        let claims =
            gateway.openid.fetcher.userinfo(&self.provider.config_url, &access_token?).await;
        let claims = claims.inspect_err(|error| tracing::warn!(%error, "failed to read a user's claims at the userinfo endpoint"));
        // OpenID Connect Core 5.3.2: a response about another subject must not be used.
        for (name, value) in
            claims.ok().filter(|claims| claims.get("sub") == jwt.claims.get("sub"))?
        {
            jwt.claims.entry(name).or_insert(value);
        }
        Some(jwt)
    }

    /// Exchanges the code that the browser came back with for an ID token, and verifies that.
    pub fn finish<'a>(
        &'a self,
        gateway: &'a Gateway,
        state: &'a str,
        code: &'a str,
        client_secret: Option<&'a str>,
        address: IpAddr,
    ) -> BoxFuture<'a, Result<Principal, String>> {
        Box::pin(async move {
            let is = |given: &str, what| {
                verify_slices_are_equal(given.as_bytes(), self.derive(gateway, what).as_bytes())
                    .is_ok()
            };
            if !is(state, "state") {
                return Err("this sign-in was started in another browser or tab".to_owned());
            }
            let request = CodeRequest {
                client_id: self.client_id(),
                client_secret,
                code,
                verifier: &self.derive(gateway, "verifier"),
                redirect_uri: self.redirect_uri,
            };
            let token = gateway.openid.fetcher.tokens(&self.provider.config_url, &request);
            let Tokens { id_token: token, access_token } =
                token.await.map_err(|error| error.to_string())?;
            if !nonce_of(&token).is_some_and(|nonce| is(&nonce, "nonce")) {
                return Err("the provider's ID token is not for this sign-in".to_owned());
            }
            let role = role_arn(&self.provider.name);
            let mut identity = gateway.web_identity(&token, Some(&role), address).await;
            if identity.is_ok()
                && let Some(jwt) = self.with_userinfo(gateway, &token, access_token).await
            {
                identity = gateway.identity_of(&jwt, Some(&role), Freshness::Linearizable).await;
            }
            identity.map(Principal::WebIdentity).map_err(|error| error.to_string())
        })
    }
}

fn nonce_of(token: &str) -> Option<String> {
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    let claims: serde_json::Value = serde_json::from_slice(&claims).ok()?;
    claims["nonce"].as_str().map(str::to_owned)
}
