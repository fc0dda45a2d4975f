//! The node's Vault token: where it comes from, and its renewal.

use super::transport::{Failure, Transport};
use crate::Error;
use http::Method;
use lakeport_diagnostics::{Advice, Warning};
use lakeport_types::Secret;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// A token is renewed after a third of its lifetime, within these bounds.
const RENEW_AFTER_MIN: Duration = Duration::from_millis(200);
const RENEW_AFTER_MAX: Duration = Duration::from_hours(1);
/// A renewal that was refused is tried again after this long.
const RETRY_RENEWAL_AFTER: Duration = Duration::from_mins(1);
/// The least time between two logins.
const LOGIN_PAUSE_MIN: Duration = Duration::from_secs(2);
/// Vault locks a role out after five refused logins, and forgets them after 15 minutes without one.
const LOGIN_PAUSE_MAX: Duration = Duration::from_mins(16);

/// A token or a secret ID.
#[derive(Clone, Debug)]
pub enum Credential {
    /// This one.
    Fixed(Secret<String>),
    /// The one in this file. It is read at each use, so that it can be replaced.
    File(PathBuf),
}

impl Credential {
    async fn read(&self) -> Result<Secret<String>, Failure> {
        let text = match self {
            Self::Fixed(secret) => secret.expose().clone(),
            Self::File(path) => tokio::fs::read_to_string(path).await.map_err(|error| Failure {
                location: path.display().to_string(),
                message: error.to_string(),
                ..Failure::default()
            })?,
        };
        let text = text.trim_start_matches('\u{feff}').trim();
        Ok(Secret::new(text.to_owned()))
    }
}

/// A role of Vault's AppRole auth method.
#[derive(Clone, Debug)]
pub struct AppRole {
    /// Path of the method, such as `auth/approle`, after the namespace if there is one.
    pub path: String,
    pub role_id: Secret<String>,
}

pub(super) struct Auth {
    credential: Credential,
    app_role: Option<AppRole>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    lease: Option<Lease>,
    failed_login: Option<FailedLogin>,
}

struct Lease {
    token: Secret<String>,
    began: Instant,
    /// The longest lifetime that Vault has given it.
    longest: Duration,
    /// `None`: never, or unknown.
    ends: Option<Instant>,
    renew_at: Instant,
    has_warned: bool,
}

struct FailedLogin {
    secret_id: Secret<String>,
    failure: Failure,
    at: Instant,
    pause: Duration,
}

impl Lease {
    fn new(token: Secret<String>) -> Self {
        let now = Instant::now();
        Self {
            token,
            began: now,
            longest: Duration::ZERO,
            ends: None,
            renew_at: now,
            has_warned: false,
        }
    }

    /// Takes the response to a login or renewal. Returns false if the token is near its maximum lifetime.
    fn extend(&mut self, response: &Value) -> bool {
        let seconds = response["auth"]["lease_duration"].as_u64().unwrap_or(0);
        let ttl = Duration::from_secs(seconds);
        let now = Instant::now();
        self.longest = self.longest.max(ttl);
        if self.longest.is_zero() {
            self.renew_at = now + RENEW_AFTER_MAX;
            return true;
        }
        self.ends = now.checked_add(ttl);
        self.renew_at = now + (ttl / 3).clamp(RENEW_AFTER_MIN, RENEW_AFTER_MAX);
        ttl > self.longest / 2
    }
}

impl Auth {
    pub(super) fn new(credential: Credential, app_role: Option<AppRole>) -> Self {
        Self { credential, app_role, state: Mutex::default() }
    }

    /// The token for a request. With a role, it logs in if there is none.
    pub(super) async fn token(&self, transport: &Transport) -> Result<Secret<String>, Failure> {
        let Some(role) = &self.app_role else {
            return self.credential.read().await;
        };
        let mut state = self.state.lock().await;
        let is_valid = |lease: &&Lease| lease.ends.is_none_or(|end| Instant::now() < end);
        if let Some(lease) = state.lease.as_ref().filter(is_valid) {
            return Ok(lease.token.clone());
        }
        Box::pin(self.log_in(transport, role, &mut state)).await
    }

    /// Gives up a token that Vault has refused: it may be revoked. Returns whether [`Self::token`] has another.
    pub(super) async fn discard(&self, token: &Secret<String>) -> bool {
        if self.app_role.is_none() {
            return false;
        }
        let lease = &mut self.state.lock().await.lease;
        lease.take_if(|lease| lease.token == *token && lease.began.elapsed() >= LOGIN_PAUSE_MIN);
        lease.as_ref().is_none_or(|lease| lease.token != *token)
    }

    /// Renews the token if that is due, or else logs in again. Returns the time until the next renewal.
    pub(super) async fn renew(&self, transport: &Transport) -> Result<Duration, Failure> {
        let token = self.token(transport).await?;
        let mut state = self.state.lock().await;
        if self.app_role.is_none() {
            state.lease.take_if(|lease| lease.token != token);
        }
        let lease = state.lease.get_or_insert_with(|| Lease::new(token));
        if Instant::now() >= lease.renew_at {
            let path = "auth/token/renew-self";
            let body = json!({});
            let renewed = transport.send(Method::POST, path, Some(&lease.token), Some(&body)).await;
            let renewal_problem = match renewed {
                Ok(response) if lease.extend(&response) => None,
                Ok(_) => Some("it is near its maximum lifetime".to_owned()),
                Err(failure) if failure.is_refusal() => {
                    lease.renew_at = Instant::now() + RETRY_RENEWAL_AFTER;
                    Some(Error::from(failure).to_string())
                }
                Err(failure) => return Err(failure),
            };
            match (renewal_problem, &self.app_role) {
                (Some(_), Some(role)) => drop(self.log_in(transport, role, &mut state).await?),
                (Some(why), None) if !lease.has_warned => {
                    lease.has_warned = true;
                    let text = "the Vault token can't be renewed: if it expires, use a periodic token or AppRole";
                    tracing::warn!(why, "{}", Warning::new(Advice::CredentialExpires, text));
                }
                _ => {}
            }
        }
        let next = state.lease.as_ref().map(|lease| lease.renew_at);
        Ok(next.map_or(RENEW_AFTER_MIN, |at| at.saturating_duration_since(Instant::now())))
    }

    async fn log_in(
        &self,
        transport: &Transport,
        role: &AppRole,
        state: &mut State,
    ) -> Result<Secret<String>, Failure> {
        let secret_id = self.credential.read().await?;
        state.failed_login.take_if(|last| last.secret_id != secret_id);
        let last = state.failed_login.as_ref();
        if let Some(last) = last.filter(|last| last.at.elapsed() < last.pause) {
            return Err(last.failure.clone());
        }
        let longer = last.map_or(LOGIN_PAUSE_MIN, |last| (last.pause * 4).min(LOGIN_PAUSE_MAX));
        let path = format!("{}/login", role.path.trim_matches('/'));
        let body = json!({ "role_id": role.role_id.expose(), "secret_id": secret_id.expose() });
        match transport.send(Method::POST, &path, None, Some(&body)).await {
            Ok(response) => {
                let token = response["auth"]["client_token"].as_str();
                let token = token.ok_or_else(|| Failure {
                    location: path,
                    message: "the response has no token".to_owned(),
                    ..Failure::default()
                })?;
                let token = Secret::new(token.to_owned());
                let mut lease = Lease::new(token.clone());
                lease.extend(&response);
                (state.lease, state.failed_login) = (Some(lease), None);
                Ok(token)
            }
            Err(failure) => {
                state.failed_login = Some(FailedLogin {
                    secret_id,
                    pause: if failure.is_refusal() { longer } else { LOGIN_PAUSE_MIN },
                    failure: failure.clone(),
                    at: Instant::now(),
                });
                Err(failure)
            }
        }
    }
}
