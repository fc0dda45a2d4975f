//! Requests to Vault's HTTP API.

use crate::Error;
use http::{HeaderValue, Method, StatusCode};
use lakeport_http::{ClientBuilder, Destination};
use lakeport_types::{Secret, root_cause};
use reqwest::Client;
use serde_json::Value;
use std::path::Path;
use std::time::Duration;
use url::Url;

const TIMEOUT: Duration = Duration::from_secs(5);

/// Largest response. A key lists all its versions.
const RESPONSE_BYTES_MAX: usize = 4 * 1024 * 1024;

#[derive(Clone, Debug, Default)]
pub(super) struct Failure {
    /// The URL, or the file of a credential.
    pub(super) location: String,
    /// `None` without a response.
    pub(super) status: Option<StatusCode>,
    pub(super) message: String,
    /// The engine has nothing at this path. One that is not mounted gives 404 with a message.
    pub(super) is_absence: bool,
}

impl Failure {
    /// Whether Vault has refused the request, so that repeating it is of no use.
    pub(super) fn is_refusal(&self) -> bool {
        matches!(self.status, Some(StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN))
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        let status = failure.status.map(|status| format!("{status} "));
        let location = failure.location;
        let status = status.unwrap_or_default();
        Self::Unavailable(format!("{location}: {status}{}", failure.message))
    }
}

pub(super) struct Transport {
    client: Client,
    base: String,
}

impl Transport {
    pub(super) fn new(url: &str, ca_file: Option<&Path>) -> Result<Self, String> {
        let url = Url::parse(url).ok().filter(|url| {
            matches!(url.scheme(), "http" | "https")
                && url.username().is_empty()
                && url.password().is_none()
        });
        let url = url.ok_or("the URL of Vault must be https://HOST:PORT, without credentials")?;
        let builder = ClientBuilder::new(Destination::Vault).timeout(TIMEOUT).ca_file(ca_file);
        Ok(Self {
            client: builder.and_then(ClientBuilder::build).map_err(|error| error.to_string())?,
            base: format!("{}/v1", url.as_str().trim_end_matches('/')),
        })
    }

    /// Returns the JSON of a successful response.
    pub(super) async fn send(
        &self,
        method: Method,
        path: &str,
        token: Option<&Secret<String>>,
        body: Option<&Value>,
    ) -> Result<Value, Failure> {
        let url = format!("{}/{path}", self.base);
        let failed =
            |message: String| Failure { location: url.clone(), message, ..Failure::default() };
        let mut request = self.client.request(method, &url);
        if let Some(token) = token {
            let mut token = HeaderValue::from_str(token.expose())
                .map_err(|_| failed("the token has invalid characters".to_owned()))?;
            token.set_sensitive(true);
            request = request.header("x-vault-token", token);
        }
        if let Some(body) = body {
            request = request.json(body);
        }
        let mut response = request.send().await.map_err(|error| failed(cause(&error)))?;
        let mut bytes = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(|error| failed(cause(&error)))? {
            bytes.extend_from_slice(&chunk);
            if bytes.len() > RESPONSE_BYTES_MAX {
                return Err(failed("the response is too large".to_owned()));
            }
        }
        let document: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        let status = response.status();
        if status.is_success() {
            return Ok(document);
        }
        let message = document["errors"][0].as_str().unwrap_or_default();
        let words: Vec<&str> = message.split_whitespace().take(40).collect();
        let has_no_error = document["errors"].as_array().is_some_and(Vec::is_empty);
        Err(Failure {
            status: Some(status),
            is_absence: status == StatusCode::NOT_FOUND && has_no_error,
            ..failed(words.join(" "))
        })
    }
}

/// The innermost cause. The outer ones only repeat the URL.
fn cause(error: &reqwest::Error) -> String {
    root_cause(error).to_string()
}
