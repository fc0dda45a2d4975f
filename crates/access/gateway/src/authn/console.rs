//! Sessions of the web console.
//!
//! A session is a bearer token ([`crate::authn::sessions`]) that is sealed once more, so that it is valid only at the
//! console. Nothing is stored: it works on every node, and ends with the access key or identity that it was made for.

use crate::authn::error::AuthError;
use crate::authn::principal::Principal;
use crate::authn::sessions::{SessionError, Use};
use crate::gateway::Gateway;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures::future::BoxFuture;
use lakeport_types::{Secret, TimestampMs};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

const PURPOSE: &str = "console session";
/// A working day.
const TTL: Duration = Duration::from_hours(12);

/// In the extensions of a request that the console has authenticated and passes to an API. No client can set it.
#[derive(Clone)]
pub struct ConsoleCaller {
    pub principal: Principal,
    /// `HOST:PORT` of the APIs, as the browser would reach them.
    pub api_host: Option<String>,
}

impl Gateway {
    /// Starts a session, and returns its token with its end.
    pub fn start_console_session<'a>(
        &'a self,
        principal: &'a Principal,
    ) -> BoxFuture<'a, Result<(Secret<String>, TimestampMs), SessionError>> {
        Box::pin(async move {
            let session = self.new_session(principal, Use::Alone, TTL, "", None).await?;
            let sealed = self.sealer.seal(PURPOSE, session.session_token.expose().as_bytes());
            Ok((Secret::new(URL_SAFE_NO_PAD.encode(sealed)), session.expires))
        })
    }

    /// Who holds a session, with the policies that they have now.
    pub fn console_session<'a>(
        &'a self,
        token: &'a str,
        address: IpAddr,
    ) -> BoxFuture<'a, Result<Principal, AuthError>> {
        Box::pin(async move {
            let sealed = URL_SAFE_NO_PAD.decode(token).ok();
            let opened = sealed.and_then(|sealed| self.sealer.open(PURPOSE, &sealed).ok());
            let opened = opened.ok_or(AuthError::InvalidToken)?;
            let token =
                std::str::from_utf8(opened.expose()).map_err(|_| AuthError::InvalidToken)?;
            match self.bearer_session(token, address).await? {
                Principal::Session(session) => Ok(Arc::unwrap_or_clone(session.holder)),
                _ => Err(AuthError::InvalidToken),
            }
        })
    }
}
