//! People and programs that an OpenID Connect provider knows, by the tokens that it signs for them.
//!
//! A token proves somebody when a provider that operators have added signed it, for an application that
//! they named, and it is not over. What it is worth is asked at every request: the policies are those that
//! it names and its provider may give, or those of the provider, as they are then; nothing when the
//! provider was removed or disabled, or lets in its subject no longer. Such a token opens the catalog by
//! itself, and gives temporary credentials for everything else (`sessions`).
//!
//! Providers are asked for their keys only where they may be ([`address`]), never while anything is
//! locked, and seldom ([`remembered`]).

mod address;
mod browser;
mod error;
mod federation;
mod fetch;
mod fuzz;
mod identity;
mod jwt;
mod keys;
mod proof;
mod remembered;
mod signature;

pub use browser::SignIn;
pub use error::WebIdentityError;
pub use fuzz::fuzz_jwt;
pub use identity::{WebIdentity, role_arn};
pub(crate) use jwt::find as find_claim;

pub(crate) use federation::Federations;
pub(crate) use identity::ClaimedIdentity;
pub(crate) use remembered::ProviderKeys;

use crate::gateway::Gateway;
use futures::future::BoxFuture;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProviderFound {
    pub config_url: String,
    /// What its tokens say as `iss`.
    pub issuer: String,
    /// The `iss` of its access tokens, if that differs.
    pub access_token_issuer: Option<String>,
}

/// Validates a key set that is to be stored with a provider. The error is worded for the operator.
pub fn check_jwks(text: &str) -> Result<(), &'static str> {
    let keys = keys::KeySet::read(text.as_bytes()).ok_or("its keys are not a JSON Web Key Set")?;
    let document: serde_json::Value = serde_json::from_str(text).unwrap_or_default();
    let mut written = document["keys"].as_array().into_iter().flatten();
    if written.any(|key| key.get("d").or_else(|| key.get("k")).is_some()) {
        return Err("its key set contains a private key");
    }
    if keys.is_empty() { Err("its key set has no supported signing key") } else { Ok(()) }
}

impl Gateway {
    /// Asks a provider who it is, and whether it has keys. It may be named by the URL of its issuer
    /// or by that of its discovery document. The error is worded for the operator.
    pub fn find_provider<'a>(
        &'a self,
        url: &'a str,
    ) -> BoxFuture<'a, Result<ProviderFound, String>> {
        Box::pin(async move {
            let requested = self.openid.fetcher.locate(url).await;
            let (config_url, issuer, keys) = requested.map_err(|error| error.to_string())?;
            if keys.is_empty() {
                return Err(format!("{config_url} publishes no supported signing keys"));
            }
            let other = self.openid.fetcher.access_token_issuer(&config_url).await;
            let access_token_issuer =
                other.map_err(|error| error.to_string())?.filter(|other| *other != issuer);
            Ok(ProviderFound { config_url, issuer, access_token_issuer })
        })
    }
}
