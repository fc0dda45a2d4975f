//! Requests as a recipient's client sends them, with bounded responses and with errors that hold no URL.

use crate::Options;
use lakeport_admin_api::Finding;
use lakeport_diagnostics::{Code, Diagnostic};
use lakeport_http::{ClientBuilder, Destination};
use lakeport_types::causes;
use reqwest::header::RETRY_AFTER;
use reqwest::{Client, RequestBuilder, Response, StatusCode};
use serde_json::Value;
use std::time::Duration;
use url::Url;

/// Longest silence of the server. It loads a table for up to a minute.
const READ_TIME: Duration = Duration::from_secs(90);
/// Largest response that is read whole, and longest line of a streamed one.
pub(crate) const BODY_MAX: usize = 16 << 20;
/// Characters of a server's message that are quoted. A remedy can follow the paths of two files.
const QUOTE_MAX: usize = 3_000;
/// Retries after 429 and 503, as Spark makes them, and the longest wait before one.
const RETRIES: usize = 3;
const RETRY_WAIT_MAX_S: u64 = 5;

pub(crate) enum Failure {
    /// No complete response.
    Transport(String),
    /// An error response.
    Status {
        status: StatusCode,
        /// `None` unless the body has one of Lakeport's error formats.
        message: Option<String>,
        /// `None` if the response does not say.
        diagnostics: Option<Vec<Diagnostic>>,
    },
}

impl Failure {
    pub(crate) fn status(&self) -> Option<u16> {
        match self {
            Self::Transport(_) => None,
            Self::Status { status, .. } => Some(status.as_u16()),
        }
    }

    /// Whether Lakeport responded, and not something on the way to it.
    pub(crate) fn is_from_server(&self) -> bool {
        matches!(self, Self::Status { message: Some(_), .. })
    }

    /// Whether the server named this cause.
    pub(crate) fn is(&self, code: Code<'_>) -> bool {
        matches!(self, Self::Status { diagnostics: Some(all), .. } if all.iter().any(|one| one.is(code)))
    }

    /// Whether the server would have named the cause. Otherwise a remedy must fit all causes of
    /// the status.
    pub(crate) fn has_diagnostics(&self) -> bool {
        matches!(self, Self::Status { diagnostics: Some(_), .. })
    }

    /// Marks a finding about this failure if the cause is a fault of the server.
    pub(crate) fn classify(&self, finding: Finding) -> Finding {
        match (self.status(), self.is_from_server()) {
            // 501 is about the table.
            (Some(500 | 502..), true) => finding.with_code(Code::ServerFailure),
            _ => finding,
        }
    }

    /// The remedy for the causes that all requests have in common.
    pub(crate) fn remedy(&self) -> &'static str {
        match (self.status(), self.is_from_server()) {
            (Some(429), true) => {
                "run the check when the recipient is idle, or raise the limit that the message names (docs/guides/recipients.md)"
            }
            (Some(500..), true) => {
                "check the store with `lakeport admin info ALIAS`; its log has the cause"
            }
            (Some(502..=504), false) => {
                "the proxy can't reach the nodes: check that they run, and compare its configuration with \
                 `lakeport admin lb-config haproxy|nginx ALIAS`"
            }
            (Some(300..400), _) => {
                "use the final address as the endpoint, because clients drop the token when they are redirected"
            }
            (None, _) => {
                "look for the cause in the logs of the proxy and the nodes; `lakeport admin lb-config haproxy|nginx ALIAS` \
                 prints a configuration with suitable time-outs"
            }
            _ => {
                "have the proxy forward all paths unchanged to the servers' --public-address, as `lakeport admin \
                 lb-config haproxy|nginx ALIAS --public` does"
            }
        }
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Transport(why) => f.write_str(why),
            Self::Status { status, message: None, .. } => write!(f, "{status}, not from Lakeport"),
            Self::Status { status, message: Some(message), .. } => {
                write!(f, "{message} ({})", status.as_u16())
            }
        }
    }
}

impl From<reqwest::Error> for Failure {
    fn from(error: reqwest::Error) -> Self {
        Self::Transport(causes(&error.without_url()))
    }
}

pub(crate) fn client(options: &Options) -> Result<Client, Failure> {
    ClientBuilder::new(Destination::Api)
        .user_agent(concat!("lakeport-doctor/", env!("CARGO_PKG_VERSION")))
        .read_timeout(READ_TIME)
        .insecure(options.insecure)
        .authorities(&options.authorities)
        .build()
        .map_err(|error| Failure::Transport(error.to_string()))
}

/// A URL with further path segments, which are escaped.
pub(crate) fn below(base: &Url, segments: &[&str]) -> Url {
    let mut url = base.clone();
    if let Ok(mut path) = url.path_segments_mut() {
        path.pop_if_empty().extend(segments);
    }
    url
}

/// Sends a request, and returns a successful response.
pub(crate) async fn send(request: RequestBuilder) -> Result<Response, Failure> {
    for _ in 0..RETRIES {
        let Some(attempt) = request.try_clone() else {
            break;
        };
        let response = attempt.send().await?;
        let wait = response.headers().get(RETRY_AFTER);
        let wait_s = wait.and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
        match (response.status().as_u16(), wait_s) {
            (429 | 503, Some(s)) => {
                tokio::time::sleep(Duration::from_secs(s.min(RETRY_WAIT_MAX_S))).await
            }
            _ => return successful(response).await,
        }
    }
    successful(request.send().await?).await
}

pub(crate) async fn successful(response: Response) -> Result<Response, Failure> {
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    let diagnostics = lakeport_diagnostics::header::get(response.headers());
    let body = body(response).await.unwrap_or_default();
    let message = message_of(&String::from_utf8_lossy(&body));
    let message = message.map(|text| text.chars().take(QUOTE_MAX).collect());
    Err(Failure::Status { status, message, diagnostics })
}

/// The message of an error of Delta Sharing, Iceberg, OAuth2 or S3.
fn message_of(body: &str) -> Option<String> {
    if let Ok(json) = serde_json::from_str::<Value>(body) {
        let candidates = [
            &json["message"],
            &json["error"]["message"],
            &json["error_description"],
            &json["error"],
        ];
        return candidates.into_iter().find_map(Value::as_str).map(str::to_owned);
    }
    let (_, rest) = body.split_once("<Error><Code>")?;
    Some(rest.split_once("</Code>")?.0.to_owned())
}

pub(crate) async fn body(mut response: Response) -> Result<Vec<u8>, Failure> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        if body.len() + chunk.len() > BODY_MAX {
            return Err(Failure::Transport(format!("the response has more than {BODY_MAX} bytes")));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

/// The body of a successful response, which must be a JSON object.
pub(crate) async fn json(response: Response) -> Result<Value, Failure> {
    let status = response.status();
    let json = serde_json::from_slice(&body(response).await?).ok();
    json.filter(Value::is_object).ok_or(Failure::Status {
        status,
        message: None,
        diagnostics: None,
    })
}
