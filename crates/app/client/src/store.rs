//! A store at the other end: signed requests to it, and what it answers.
//!
//! Bodies are signed whole (`x-amz-content-sha256`), so a request that is changed on its way is
//! refused. Redirects are not followed: a signature is for one host. HTTP/1.1 only, since the
//! `host` header is part of what is signed.

use crate::alias_file::Alias;
use crate::credentials::{Credentials, Renew};
use crate::error::ClientError;
use crate::region::Region;
use bytes::Bytes;
use lakeport_admin_api::{STARTING_CODE, STARTING_HEADER, STARTING_MESSAGE, STARTING_REMEDY};
use lakeport_env::{Clock, SystemClock};
use lakeport_http::{ClientBuilder, Destination};
use lakeport_types::{TimestampMs, causes, error_chain};
use object_store::aws::AwsAuthorizer;
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::header::{HeaderMap, HeaderValue};
use reqwest::{Method, Response};
use serde::de::DeserializeOwned;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use url::Url;

/// Any region is right for a Lakeport store; this is the one every S3 client knows.
pub const REGION: &str = "us-east-1";
/// Between two pieces of an answer. A share of many tables is answered after each was read.
const READ_TIMEOUT: Duration = Duration::from_secs(300);
/// Largest answer: ten thousand shares with some tables each, or the names of a million tables.
pub const ANSWER_MAX_BYTES: usize = 256 << 20;
/// How much of an answer that can't be read is shown.
const DISPLAY_MAX_CHARS: usize = 120;
/// Signature Version 4 encodes all but the unreserved characters of RFC 3986.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const RESERVED_IN_PATH: &AsciiSet = &RESERVED.remove(b'/');

#[derive(Clone, Debug, Default)]
pub struct Trust {
    /// Further certificate authorities, a PEM file.
    pub ca_file: Option<PathBuf>,
    /// Any certificate will do.
    pub insecure: bool,
    /// Connect to this socket in place of the alias's host.
    pub unix_socket: Option<PathBuf>,
}

/// One store, with the credentials of an alias.
pub struct Store {
    http: reqwest::Client,
    url: Url,
    alias: Alias,
    /// Those of the alias, until they are renewed.
    pub(crate) credentials: Credentials,
    /// That of the alias, until the store names another.
    pub(crate) region: Mutex<Region>,
    is_external: bool,
    clock: SystemClock,
}

/// How a request is signed.
#[derive(Clone, Copy)]
pub enum Service {
    /// Over the path as it is sent. The admin API expects this too.
    S3,
    /// The same without the body, whose hash would make the client the limit of a speed test.
    UnsignedPayload,
    /// Over the path encoded a second time, as for every AWS service but S3.
    Catalog,
}

pub struct Ask<'a> {
    pub method: &'a Method,
    /// As it is sent, encoded.
    pub path: &'a str,
    pub service: Service,
    /// Decoded.
    pub query: &'a [(String, String)],
    /// None that begins with `x-amz-`: those are signed, and added here.
    pub headers: &'a [(&'static str, String)],
    /// Whether sending it twice does no more than sending it once.
    pub is_repeatable: bool,
    pub body: Bytes,
}

impl<'a> Ask<'a> {
    /// A repeatable S3 request without a query or a body.
    pub fn s3(method: &'a Method, path: &'a str) -> Self {
        Self {
            method,
            path,
            service: Service::S3,
            query: &[],
            headers: &[],
            is_repeatable: true,
            body: Bytes::new(),
        }
    }
}

impl Store {
    /// Nothing is sent yet.
    pub fn new(alias: Alias, trust: &Trust) -> Result<Self, ClientError> {
        Self::with_timeout(alias, trust, READ_TIMEOUT)
    }

    /// A store that may stay silent for at most `timeout`, which includes the time to upload a request.
    pub fn with_timeout(
        alias: Alias,
        trust: &Trust,
        timeout: Duration,
    ) -> Result<Self, ClientError> {
        let url = parse_url(&alias.url)?;
        let http = ClientBuilder::new(Destination::Api)
            .read_timeout(timeout)
            .insecure(trust.insecure)
            .unix_socket(trust.unix_socket.as_deref())
            .ca_file(trust.ca_file.as_deref().or(alias.ca_file.as_deref()))?
            .build()
            .map_err(|e| ClientError::Network { url: alias.url.clone(), cause: e.to_string() })?;
        let name = alias.region.clone().unwrap_or_else(|| REGION.to_owned());
        Ok(Self {
            http,
            region: Mutex::new(Region { name, url: url.clone() }),
            url,
            credentials: Credentials::new(alias.keys()),
            alias,
            is_external: false,
            clock: SystemClock::new(),
        })
    }

    /// For a store that accepts only signatures for its own region.
    pub fn in_region(mut self, region: &str) -> Self {
        region.clone_into(&mut self.region.get_mut().name);
        self
    }

    /// For a store that need not be Lakeport. Its errors name the request, and none is [`ClientError::Foreign`].
    pub fn external(self) -> Self {
        Self { is_external: true, ..self }
    }

    pub(crate) fn is_external(&self) -> bool {
        self.is_external
    }

    /// Asks `origin` for new credentials when the store refuses an S3 request.
    pub fn renewed_by(mut self, origin: Arc<dyn Renew>) -> Self {
        self.credentials.origin = Some(origin);
        self
    }

    /// The same store and connections for somebody else. With an empty key, requests are anonymous.
    pub fn with_credentials(&self, access_key: &str, secret_key: &str) -> Self {
        self.with_session([access_key.to_owned(), secret_key.to_owned(), String::new()])
    }

    /// The same store with temporary credentials.
    pub fn with_session(&self, [access_key, secret_key, token]: [String; 3]) -> Self {
        let session_token = Some(token).filter(|token| !token.is_empty());
        let alias = Alias { access_key, secret_key, session_token, ..self.alias.clone() };
        Self {
            http: self.http.clone(),
            url: self.url.clone(),
            credentials: Credentials::new(alias.keys()),
            alias,
            region: Mutex::new(self.region.lock().clone()),
            is_external: self.is_external,
            clock: SystemClock::new(),
        }
    }

    /// The credentials, and where it is.
    pub fn alias(&self) -> &Alias {
        &self.alias
    }

    pub fn client(&self) -> &reqwest::Client {
        &self.http
    }

    /// Its scheme, host and port.
    pub fn url(&self) -> &Url {
        &self.url
    }

    /// The time of this machine.
    pub fn now(&self) -> TimestampMs {
        self.clock.wall()
    }

    /// Sends a request and returns the response, whatever its status. Only a starting node's is an error.
    pub async fn send(&self, ask: Ask<'_>) -> Result<Response, ClientError> {
        self.send_with(ask, HeaderMap::new()).await
    }

    /// As [`Self::send`], with further headers, which are not signed.
    pub async fn send_with(
        &self,
        ask: Ask<'_>,
        headers: HeaderMap,
    ) -> Result<Response, ClientError> {
        let region = self.region.lock().clone();
        let url = Self::url_of(&ask, region.url)?;
        let signature = self.sign(&ask, &url, &region.name, &headers)?;
        let request = self.http.request(ask.method.clone(), url);
        let mut request = request.headers(headers).headers(signature);
        for (name, value) in ask.headers {
            request = request.header(*name, value.as_bytes());
        }
        let sent = request.body(ask.body).send().await;
        let response = sent.map_err(|e| self.unanswered(&e, ask.is_repeatable))?;
        if response.headers().contains_key(STARTING_HEADER) {
            let status = response.status().as_u16();
            let starting = ClientError::refused(status, STARTING_CODE, STARTING_MESSAGE);
            return Err(starting.with_remedy(STARTING_REMEDY));
        }
        Ok(response)
    }

    fn url_of(ask: &Ask<'_>, mut url: Url) -> Result<Url, ClientError> {
        url.set_path(ask.path);
        // URLs resolve `.` and `..`, so the request would be signed and sent for another name.
        if url.path() != ask.path {
            let message = format!("the path '{}' has a segment '.' or '..'", ask.path);
            return Err(ClientError::usage(message, "check the names in the command"));
        }
        if !ask.query.is_empty() {
            let pairs = ask.query.iter();
            let pairs = pairs.map(|(name, value)| format!("{}={}", encode(name), encode(value)));
            url.set_query(Some(&pairs.collect::<Vec<_>>().join("&")));
        }
        Ok(url)
    }

    /// The headers of Signature Version 4, over the host, path, query and body.
    fn sign(
        &self,
        ask: &Ask<'_>,
        url: &Url,
        region: &str,
        headers: &HeaderMap,
    ) -> Result<HeaderMap, ClientError> {
        let credential = self.credentials.current();
        if credential.key_id.is_empty() {
            return Ok(HeaderMap::new());
        }
        // The signer panics on what cannot be sent.
        let sent =
            [credential.key_id.as_str(), credential.token.as_deref().unwrap_or_default(), region];
        if sent.into_iter().any(|text| HeaderValue::from_str(text).is_err()) {
            let remedy = "set the alias again: `lakeport alias set NAME URL KEY SECRET`";
            return Err(ClientError::usage(
                "the access key, session token or region contains control characters or characters outside ASCII",
                remedy,
            ));
        }
        let service = match ask.service {
            Service::S3 | Service::UnsignedPayload => "s3",
            Service::Catalog => "s3tables",
        };
        let failed =
            |cause: String| ClientError::local("signing the request", std::io::Error::other(cause));
        let request = http::Request::builder().method(ask.method.clone()).uri(url.as_str());
        let mut request =
            request.body(ask.body.clone().into()).map_err(|e| failed(e.to_string()))?;
        for (name, value) in headers {
            if name.as_str().starts_with("x-amz-") {
                request.headers_mut().insert(name.clone(), value.clone());
            }
        }
        let signed = AwsAuthorizer::new(&credential, service, region)
            .with_request_payer(self.alias.requester_pays)
            .with_sign_payload(!matches!(ask.service, Service::UnsignedPayload))
            .try_authorize(&mut request, None);
        signed.map_err(|e| failed(e.to_string()))?;
        Ok(request.into_parts().0.headers)
    }

    /// A request that makes something again each time must not be called retryable once it may
    /// have arrived.
    fn unanswered(&self, error: &reqwest::Error, is_repeatable: bool) -> ClientError {
        let url = self.alias.url.clone();
        let cause = chain(error);
        if error.is_connect() || error.is_builder() || is_repeatable {
            ClientError::Network { url, cause }
        } else {
            ClientError::OutcomeUnknown { url, cause }
        }
    }

    /// Reads an answer in JSON.
    pub async fn json<T: DeserializeOwned>(&self, answer: Response) -> Result<T, ClientError> {
        let status = answer.status().as_u16();
        let body = self.body(answer).await?;
        serde_json::from_slice(&body).map_err(|_| self.foreign(status, &body))
    }

    /// An answer that no Lakeport store gives or, of an external store, no S3 store.
    pub fn foreign(&self, status: u16, body: &[u8]) -> ClientError {
        let text = String::from_utf8_lossy(body);
        let cause: String = text
            .chars()
            .map(|c| if c.is_control() { ' ' } else { c })
            .take(DISPLAY_MAX_CHARS)
            .collect();
        let url = self.alias.url.clone();
        if !self.is_external {
            return ClientError::Foreign { url, status, cause };
        }
        let message = format!("the response of {url} is not valid in S3: {cause}");
        ClientError::refused(status, "InvalidResponse", &message).with_remedy(
            "check that the URL of the alias is the store's S3 endpoint: `lakeport alias list`",
        )
    }

    /// Reads an answer to its end.
    pub async fn body(&self, mut answer: Response) -> Result<Vec<u8>, ClientError> {
        let lost =
            |cause: String| ClientError::OutcomeUnknown { url: self.alias.url.clone(), cause };
        let mut body = Vec::new();
        while let Some(piece) = answer.chunk().await.map_err(|e| lost(chain(&e)))? {
            if body.len() + piece.len() > ANSWER_MAX_BYTES {
                return Err(lost(format!("the response is longer than {ANSWER_MAX_BYTES} bytes")));
            }
            body.extend_from_slice(&piece);
        }
        Ok(body)
    }
}

pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

/// Percent-encodes a path, keeping `/`.
pub fn encode_path(path: &str) -> String {
    utf8_percent_encode(path, RESERVED_IN_PATH).to_string()
}

/// An answer lost half-way leaves nothing in doubt when nothing was to be changed.
pub fn harmless(error: ClientError) -> ClientError {
    match error {
        ClientError::OutcomeUnknown { url, cause } => ClientError::Network { url, cause },
        other => other,
    }
}

/// Reads the URL of an alias: scheme, host, port, and nothing more.
pub fn parse_url(text: &str) -> Result<Url, ClientError> {
    let wrong = |what: &str| {
        let remedy = "write http://HOST:PORT or https://HOST[:PORT], such as http://localhost:9000";
        ClientError::usage(format!("URL '{text}': {what}"), remedy)
    };
    let url = Url::parse(text).map_err(|e| wrong(&e.to_string()))?;
    if !matches!(url.scheme(), "http" | "https") || url.host_str().is_none_or(str::is_empty) {
        return Err(wrong("it is neither http:// nor https://"));
    }
    let is_plain = url.path() == "/" && url.query().is_none() && url.fragment().is_none();
    if !is_plain || !url.username().is_empty() || url.password().is_some() {
        return Err(wrong("it has more than scheme, host and port"));
    }
    Ok(url)
}

/// The `host` header: the port only where it is not the scheme's own.
pub fn authority(url: &Url) -> String {
    let host = url.host_str().unwrap_or_default();
    url.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"))
}

/// The causes of an error. The outermost says only that sending failed, which is known.
pub fn chain(error: &reqwest::Error) -> String {
    causes(error_chain(error).nth(1).unwrap_or(error))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::net::TcpListener;

    #[test]
    fn urls() {
        for (text, host) in [
            ("http://localhost:9000", "localhost:9000"),
            ("http://localhost:9000/", "localhost:9000"),
            ("http://h:80", "h"),
            ("https://lake.example.net", "lake.example.net"),
            ("https://[::1]:9000", "[::1]:9000"),
        ] {
            assert_eq!(authority(&parse_url(text).unwrap()), host, "{text}");
        }
        for bad in [
            "",
            "localhost:9000",
            "ftp://h",
            "http://h/p",
            "http://u:p@h",
            "http://h?q",
            "http://h/#f",
        ] {
            assert_eq!(parse_url(bad).unwrap_err().exit_code(), 2, "{bad}");
        }
    }

    /// A server that reads one request and writes `answer`, or closes when that is empty.
    pub(crate) fn serve(answer: String) -> (Alias, std::thread::JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let server = std::thread::spawn(move || {
            let (mut socket, _) = listener.accept().unwrap();
            let mut request = String::new();
            let mut buffer = [0; 4096];
            while !request.contains("\r\n\r\n") {
                let n = socket.read(&mut buffer).unwrap();
                request.push_str(&String::from_utf8_lossy(&buffer[..n]));
            }
            socket.write_all(answer.as_bytes()).unwrap();
            request
        });
        let alias = Alias {
            url,
            access_key: "AKID".into(),
            secret_key: "s3cr3t".into(),
            ..Alias::default()
        };
        (alias, server)
    }

    /// An answer as it goes over the wire.
    pub(crate) fn http(status: &str, body: &str) -> String {
        let length = body.len();
        format!("HTTP/1.1 {status}\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n{body}")
    }
}
