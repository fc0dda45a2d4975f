//! Requests and responses that are encrypted with the caller's secret key.

use super::{Error, parse};
use crate::error::AdminError;
use crate::router::Admin;
use bytes::Bytes;
use http::HeaderMap;
use lakeport_admin_api::minio_body::{open, seal};
use lakeport_gateway::Caller;
use lakeport_gateway::sigv4::verify::parse_header;
use lakeport_types::Secret;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::Semaphore;

/// Argon2 takes 64 MiB, so few run at once.
static DERIVATIONS: Semaphore = Semaphore::const_new(2);

/// The secret key that a request was signed with.
pub(super) struct Password(Secret<String>);

impl Password {
    /// Of a request whose signature is verified.
    pub(super) async fn of(
        admin: &Admin,
        caller: &Caller,
        headers: &HeaderMap,
    ) -> Result<Self, AdminError> {
        let claim = parse_header(headers)?;
        let token = headers.get("x-amz-security-token").and_then(|token| token.to_str().ok());
        let credential = admin.gateway.credential(&claim.access_key, token).await?;
        // A request of the console is authenticated by its session, and may name any key.
        let is_own = (credential.principal.name(), credential.principal.access_key())
            == (caller.principal.name(), caller.principal.access_key());
        is_own
            .then_some(Self(credential.secret))
            .ok_or_else(|| AdminError::invalid("sign this call with your own access key"))
    }

    pub(super) async fn read<T: DeserializeOwned>(&self, body: Bytes) -> Result<T, AdminError> {
        parse(&self.decrypt(body).await?)
    }

    pub(super) async fn decrypt(&self, body: Bytes) -> Result<Vec<u8>, AdminError> {
        let secret = self.0.clone();
        let permit = DERIVATIONS.acquire().await;
        let opening = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            open(secret.expose(), &body)
        });
        let plain = opening.await.ok().flatten();
        plain.ok_or_else(|| {
            AdminError::invalid("the request body is not encrypted with your secret key")
        })
    }

    pub(super) async fn write(self, admin: &Admin, value: &Value) -> Result<Vec<u8>, AdminError> {
        let mut salt = [0; 32];
        let mut nonce = [0; 8];
        let plain = value.to_string();
        admin.gateway.random().fill(&mut salt);
        admin.gateway.random().fill(&mut nonce);
        let sealed = tokio::task::spawn_blocking(move || {
            seal(self.0.expose(), salt, nonce, plain.as_bytes())
        })
        .await;
        sealed.ok().flatten().ok_or_else(|| AdminError::internal("the response can't be encrypted"))
    }
}

/// The response to a request without a body.
pub(super) async fn response(
    admin: &Admin,
    caller: &Caller,
    headers: &HeaderMap,
    value: &Value,
) -> Result<Vec<u8>, Error> {
    let password = Password::of(admin, caller, headers).await?;
    Ok(password.write(admin, value).await?)
}
