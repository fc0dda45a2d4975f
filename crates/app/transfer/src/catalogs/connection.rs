//! Authenticated requests to the source catalog. Credentials go only to addresses that the user named.

use clap::Args;
use lakeport_client::alias_file::Alias;
use lakeport_client::store::{REGION, Store, chain, encode};
use lakeport_client::{ClientError, Context};
use lakeport_env::Backoff;
use object_store::aws::{AwsAuthorizer, AwsCredential};
use parking_lot::Mutex;
use reqwest::RequestBuilder;
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;
use url::Url;

/// Tries of a request that is throttled or fails in a way that may pass.
const RETRIES: Backoff = Backoff::doubling(Duration::from_millis(200), Duration::MAX).attempts(5);
/// Characters of the source's error message that are shown.
const MESSAGE_MAX: usize = 300;
/// Besides `header.NAME`, with the names that Iceberg's clients use.
const PROPERTIES: [&str; 13] = [
    "prefix",
    "token",
    "credential",
    "oauth2-server-uri",
    "scope",
    "audience",
    "resource",
    "rest.auth.basic.username",
    "rest.auth.basic.password",
    "rest.sigv4-enabled",
    "rest.signing-name",
    "rest.signing-region",
    "rest.session-token",
];
const CHECK_URI: &str =
    "check --source-uri, which is the `uri` that engines use, and --source-warehouse";
const CHECK_CREDENTIALS: &str = "check --source-token, or --source-access-key and --source-secret-key; OAuth2 may also need \
                                 --source-property scope=SCOPE or oauth2-server-uri=URL";

#[derive(Args)]
pub(crate) struct SourceArgs {
    /// URI of the source catalog, without /v1
    #[arg(long = "source-uri", value_name = "URL")]
    pub(crate) uri: String,
    /// Kind of the source: rest, or nessie for its Iceberg REST endpoint
    #[arg(long = "source-type", value_name = "TYPE", default_value = "rest")]
    kind: String,
    /// Warehouse in the source (default: the source's own default)
    #[arg(long = "source-warehouse", value_name = "NAME")]
    pub(crate) warehouse: Option<String>,
    /// OAuth2 client ID, or the access key for SigV4
    #[arg(
        long = "source-access-key",
        value_name = "ID",
        env = "MC_TABLE_MIGRATE_SOURCE_ACCESS_KEY",
        hide_env_values = true
    )]
    access_key: Option<String>,
    /// OAuth2 client secret, or the secret key for SigV4
    #[arg(
        long = "source-secret-key",
        value_name = "SECRET",
        env = "MC_TABLE_MIGRATE_SOURCE_SECRET_KEY",
        hide_env_values = true,
        allow_hyphen_values = true
    )]
    secret_key: Option<String>,
    /// Bearer token
    #[arg(
        long = "source-token",
        value_name = "TOKEN",
        env = "MC_TABLE_MIGRATE_SOURCE_TOKEN",
        hide_env_values = true,
        allow_hyphen_values = true
    )]
    token: Option<String>,
    /// Catalog property, such as scope, oauth2-server-uri, rest.sigv4-enabled or header.NAME (repeatable)
    #[arg(long = "source-property", value_name = "KEY=VALUE")]
    properties: Vec<String>,
}

impl SourceArgs {
    pub(crate) fn is_nessie(&self) -> bool {
        self.kind == "nessie"
    }
}

type Properties = BTreeMap<String, String>;

enum Auth {
    None,
    Bearer(String),
    Basic(String, Option<String>),
    OAuth2 { url: Url, form: String },
    SigV4(AwsCredential),
}

pub(crate) struct Connection {
    http: Store,
    /// Ends in `/v1`.
    base: String,
    properties: Properties,
    headers: HeaderMap,
    auth: Auth,
    oauth_token: Mutex<Option<String>>,
}

impl Connection {
    /// Nothing is sent yet.
    pub(crate) fn new(args: &SourceArgs, context: &Context) -> Result<Self, ClientError> {
        if !matches!(args.kind.as_str(), "rest" | "nessie") {
            let message =
                format!("--source-type {}: only Iceberg REST catalogs are supported", args.kind);
            let remedy =
                "use the catalog's REST endpoint, or name its tables with --catalog-export";
            return Err(ClientError::refused(501, "NotImplemented", &message).with_remedy(remedy));
        }
        let uri = parse_url("--source-uri", &args.uri)?;
        let base = format!("{}/v1", uri.as_str().trim_end_matches('/'));
        let (properties, headers) = parse_properties(&args.properties)?;
        let alias = Alias { url: uri.origin().ascii_serialization(), ..Alias::default() };
        Ok(Self {
            http: Store::new(alias, &context.trust)?,
            auth: Auth::new(args, &properties, &base)?,
            oauth_token: Mutex::default(),
            base,
            properties,
            headers,
        })
    }

    pub(crate) fn property(&self, name: &str) -> Option<&str> {
        self.properties.get(name).map(String::as_str)
    }

    /// Reads an object. `path` is encoded, and relative to `/v1`.
    pub(crate) async fn get(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<Value, ClientError> {
        self.get_with(path, query, HeaderMap::new()).await
    }

    pub(crate) async fn get_with(
        &self,
        path: &str,
        query: &[(&str, &str)],
        headers: HeaderMap,
    ) -> Result<Value, ClientError> {
        let mut url = parse_url("a path of the source", &format!("{}/{path}", self.base))?;
        if !query.is_empty() {
            url.set_query(Some(&form(query.iter().copied())));
        }
        let mut retries = RETRIES.start();
        loop {
            let request = self.http.client().get(url.clone()).headers(headers.clone());
            let request = self.authenticated(request, &url).await?;
            let response = self.send(request, &url).await;
            let may_pass = match &response {
                // The token may have expired.
                Err(ClientError::Refused { status: 401 | 419, .. }) => {
                    self.oauth_token.lock().take();
                    matches!(self.auth, Auth::OAuth2 { .. })
                }
                // Nothing listens at a wrong address, however often it is tried.
                Err(error) => error.exit_code() == 3 && path != "config",
                Ok(_) => false,
            };
            if !may_pass || !retries.wait().await {
                return response;
            }
        }
    }

    async fn authenticated(
        &self,
        request: RequestBuilder,
        url: &Url,
    ) -> Result<RequestBuilder, ClientError> {
        Ok(match &self.auth {
            Auth::None => request,
            Auth::Bearer(token) => request.bearer_auth(token),
            Auth::Basic(user, password) => request.basic_auth(user, password.as_ref()),
            Auth::OAuth2 { url, form } => request.bearer_auth(self.token(url, form).await?),
            Auth::SigV4(credential) => {
                let failed = |cause: String| {
                    ClientError::usage(
                        format!("can't sign for the source: {cause}"),
                        CHECK_CREDENTIALS,
                    )
                };
                let signed = http::Request::get(url.as_str()).body(bytes::Bytes::new().into());
                let mut signed = signed.map_err(|error| failed(error.to_string()))?;
                let service = self.property("rest.signing-name").unwrap_or("s3tables");
                let region = self.property("rest.signing-region").unwrap_or(REGION);
                let signer = AwsAuthorizer::new(credential, service, region);
                signer
                    .try_authorize(&mut signed, None)
                    .map_err(|error| failed(error.to_string()))?;
                request.headers(signed.into_parts().0.headers)
            }
        })
    }

    async fn token(&self, url: &Url, form: &str) -> Result<String, ClientError> {
        if let Some(token) = self.oauth_token.lock().clone() {
            return Ok(token);
        }
        let request = self.http.client().post(url.clone()).body(form.to_owned());
        let request = request.header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let response = self.send(request, url).await.map_err(|error| match error {
            ClientError::Refused { status: 400, message, .. } => refusal(401, &message),
            ClientError::Refused { status: 404 | 405 | 501, .. } => {
                error.with_remedy("check --source-uri, or name the token endpoint with --source-property oauth2-server-uri=URL")
            }
            error => error,
        })?;
        let token = response["access_token"].as_str();
        let token = token.ok_or_else(|| malformed("its token endpoint sent no access_token"))?;
        *self.oauth_token.lock() = Some(token.to_owned());
        Ok(token.to_owned())
    }

    async fn send(&self, request: RequestBuilder, url: &Url) -> Result<Value, ClientError> {
        let at = &url[..url::Position::AfterPath];
        let unreachable = |cause: String| {
            let is_tls = cause.contains("certificate");
            match (ClientError::Network { url: at.to_owned(), cause }) {
                error if is_tls => error,
                error => ClientError::refused(503, "Unreachable", &error.to_string())
                    .with_remedy(CHECK_URI),
            }
        };
        let sent = request.headers(self.headers.clone()).send().await;
        let response = sent.map_err(|error| unreachable(chain(&error)))?;
        let status = response.status();
        let body = self.http.body(response).await.map_err(|error| match error {
            ClientError::OutcomeUnknown { cause, .. } => unreachable(cause),
            error => error,
        })?;
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        if status.is_success() {
            let object = Some(body).filter(Value::is_object);
            return object.ok_or_else(|| malformed(&format!("{at} sent no JSON object")));
        }
        let fields = ["/error/message", "/error_description", "/error", "/message"];
        let mut message = format!("the source responded with {status} at {at}");
        if let Some(text) = fields.iter().find_map(|field| body.pointer(field)?.as_str()) {
            message.push_str(": ");
            message.extend(text.chars().take(MESSAGE_MAX));
        }
        Err(refusal(status.as_u16(), &message))
    }
}

impl Auth {
    fn new(args: &SourceArgs, properties: &Properties, base: &str) -> Result<Self, ClientError> {
        let property = |name: &str| properties.get(name).map(String::as_str);
        let wrong = |message| Err(ClientError::usage(message, CHECK_CREDENTIALS));
        let [id, secret, token] = [&args.access_key, &args.secret_key, &args.token]
            .map(|value| value.as_deref().map(str::trim).filter(|value| !value.is_empty()));
        if [id, token].iter().flatten().any(|value| value.contains(char::is_control)) {
            return wrong("the credentials of the source contain control characters");
        }
        let client = match (id, secret) {
            (None, None) => {
                property("credential").map(|both| both.split_once(':').unwrap_or(("", both)))
            }
            (Some(id), Some(secret)) => Some((id, secret)),
            _ => return wrong("--source-access-key and --source-secret-key need each other"),
        };
        let signs =
            property("rest.sigv4-enabled").is_some_and(|flag| flag.eq_ignore_ascii_case("true"));
        let owned = |name| property(name).map(str::to_owned);
        Ok(match (client, token.or(property("token")), owned("rest.auth.basic.username")) {
            (None, ..) if signs => return wrong("SigV4 needs an access key and a secret key"),
            (None, None, None) => Self::None,
            (None, Some(token), None) => Self::Bearer(token.to_owned()),
            (None, None, Some(user)) => Self::Basic(user, owned("rest.auth.basic.password")),
            (Some((id, secret)), None, None) if signs => Self::SigV4(AwsCredential {
                key_id: id.to_owned(),
                secret_key: secret.to_owned(),
                token: owned("rest.session-token"),
            }),
            (Some((id, secret)), None, None) => {
                let url =
                    owned("oauth2-server-uri").unwrap_or_else(|| format!("{base}/oauth/tokens"));
                let fields = [
                    ("grant_type", "client_credentials"),
                    ("client_id", id),
                    ("client_secret", secret),
                    ("scope", property("scope").unwrap_or("catalog")),
                    ("audience", property("audience").unwrap_or_default()),
                    ("resource", property("resource").unwrap_or_default()),
                ];
                Self::OAuth2 {
                    url: parse_url("oauth2-server-uri", &url)?,
                    form: form(fields.into_iter().filter(|(_, value)| !value.is_empty())),
                }
            }
            _ => return wrong("the source has more than one kind of credentials"),
        })
    }
}

fn form<'a>(fields: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let fields = fields.map(|(name, value)| format!("{name}={}", encode(value)));
    fields.collect::<Vec<_>>().join("&")
}

/// Errors quote no value, which may be a secret.
fn parse_properties(pairs: &[String]) -> Result<(Properties, HeaderMap), ClientError> {
    let wrong = |what: &str| {
        let remedy = format!("write KEY=VALUE with one of header.NAME, {}", PROPERTIES.join(", "));
        ClientError::usage(format!("--source-property: {what}"), remedy)
    };
    let mut properties = Properties::new();
    let mut headers = HeaderMap::new();
    for pair in pairs {
        let (key, value) = pair.split_once('=').ok_or_else(|| wrong("expected KEY=VALUE"))?;
        let invalid = || wrong(&format!("'{key}' has an invalid character"));
        let checked = HeaderValue::from_bytes(value.as_bytes()).map_err(|_| invalid())?;
        if let Some(name) = key.strip_prefix("header.") {
            headers.insert(HeaderName::try_from(name).map_err(|_| invalid())?, checked);
        } else if PROPERTIES.contains(&key) {
            properties.insert(key.to_owned(), value.to_owned());
        } else if !key.starts_with("s3.") {
            // Those configure access to the source's files, which an alias does here.
            return Err(wrong(&format!("'{key}' is unknown")));
        }
    }
    Ok((properties, headers))
}

fn parse_url(what: &str, text: &str) -> Result<Url, ClientError> {
    let url = Url::parse(text).ok().filter(|url| {
        matches!(url.scheme(), "http" | "https")
            && !url.authority().contains('@')
            && url[url::Position::AfterPath..].is_empty()
    });
    let form = "http[s]://HOST[:PORT][/PATH], without credentials or a query";
    url.ok_or_else(|| ClientError::wrong_form(format!("{what} is not a valid URL"), form))
}

fn refusal(status: u16, message: &str) -> ClientError {
    ClientError::refused(status, "SourceRefused", message).with_remedy(match status {
        401 | 403 | 419 => CHECK_CREDENTIALS,
        408 | 429 | 500.. => "check the source catalog, and run the command again",
        _ => CHECK_URI,
    })
}

pub(crate) fn malformed(what: &str) -> ClientError {
    let message = format!("the source does not respond like an Iceberg REST catalog: {what}");
    ClientError::refused(500, "NotACatalog", &message).with_remedy(CHECK_URI)
}
