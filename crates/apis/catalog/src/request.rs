//! Reading and decoding of requests.

use crate::api::CatalogApi;
use crate::change::OnceKey;
use crate::error::{Error, Kind};
use crate::memory::{Bodies, announced_length, offload};
use axum::body::Body;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request};
use http_body_util::LengthLimitError;
use lakeport_diagnostics::clients::{Client, Quirk};
use lakeport_fair_queue::{Party, Permit};
use lakeport_gateway::{BODY_TIME_MAX, Caller, has_bearer_token};
use lakeport_iam::Action;
use percent_encoding::percent_decode_str;
use std::sync::Arc;

/// An authenticated request with its complete body, as handlers receive it.
pub struct CatalogRequest {
    pub api: Arc<CatalogApi>,
    pub caller: Caller,
    /// The endpoints that `GET /config` advertises.
    pub endpoints: Arc<[String]>,
    /// The IAM action of the route.
    pub action: Action,
    /// The idempotency key, if the client sent one with a mutating request.
    pub once: Option<OnceKey>,
    pub(crate) headers: HeaderMap,
    pub body: Bytes,
    params: Vec<(String, String)>,
    query: Vec<(String, String)>,
    /// The memory of the body, as text and parsed.
    _permits: [Option<Permit>; 2],
}

#[derive(Clone)]
pub(crate) struct Served {
    pub(crate) api: Arc<CatalogApi>,
    pub(crate) endpoints: Arc<[String]>,
    pub(crate) body_max: usize,
    /// The memory for the bodies of requests with a bearer token. The router charges the others.
    pub(crate) bodies: Option<Bodies>,
}

impl CatalogRequest {
    pub fn client_has(&self, quirk: Quirk) -> bool {
        Client::of(self.header("user-agent").unwrap_or_default()).has(quirk)
    }

    /// Reads a whole request. `route` is the path template, with `{name}` placeholders.
    pub(crate) async fn read(
        served: Served,
        caller: Caller,
        action: Action,
        route: &str,
        request: Request<Body>,
    ) -> Result<Self, Error> {
        let (parts, body) = request.into_parts();
        let params = params(route, parts.uri.path(), writes_forms(&parts.headers))?;
        let length = announced_length(&body, served.body_max)?;
        let mut text_permit = None;
        if let Some(bodies) = &served.bodies
            && has_bearer_token(&parts.headers)
        {
            text_permit = Some(bodies.charge(&Party::current(), length).await?);
        }
        let body = axum::body::to_bytes(body, served.body_max);
        let body = tokio::time::timeout(BODY_TIME_MAX, body).await;
        let body = body
            .map_err(|_| Error::malformed("timed out reading the request body"))?
            .map_err(|error| {
                if error.into_inner().is::<LengthLimitError>() {
                    Error::too_large(served.body_max)
                } else {
                    Error::malformed("the request body is incomplete")
                }
            })?;
        if let Some(permit) = &mut text_permit {
            permit.shrink_to(body.len());
        }
        let parsed_permit = served.api.files.memory.charge_parsed(&body).await?;
        let once = match parts.headers.get("idempotency-key") {
            Some(key) if is_change(&parts.method) => {
                let target = parts.uri.path_and_query().map_or("", |p| p.as_str());
                let same = [parts.method.as_str().as_bytes(), target.as_bytes(), &body];
                Some(OnceKey::parse(key.to_str().unwrap_or_default(), &same)?)
            }
            _ => None,
        };
        let query = parts.uri.query().unwrap_or_default();
        let query = url::form_urlencoded::parse(query.as_bytes());
        Ok(Self {
            api: served.api,
            caller,
            endpoints: served.endpoints,
            action,
            once,
            headers: parts.headers,
            body,
            params,
            query: query.into_owned().collect(),
            _permits: [text_permit, parsed_permit],
        })
    }

    /// Parses the body, on a blocking thread if it is large. Its parsed size is charged already.
    pub(crate) async fn parsed<T: Send + 'static, E: Into<Error> + Send + 'static>(
        &self,
        parse: fn(&[u8]) -> Result<T, E>,
    ) -> Result<T, Error> {
        let body = self.body.clone();
        offload(body.len(), move || parse(&body)).await?.map_err(Into::into)
    }

    /// Returns the caller's name, which owns new objects and scopes idempotency keys.
    pub fn principal(&self) -> String {
        self.caller.principal.name()
    }

    /// Returns a decoded path parameter, or an empty string if the route has none of this name.
    pub fn param(&self, name: &str) -> &str {
        let found = self.params.iter().find(|(n, _)| n == name);
        found.map_or("", |(_, value)| value)
    }

    /// Returns a decoded query parameter.
    pub fn query(&self, name: &str) -> Option<&str> {
        let found = self.query.iter().find(|(n, _)| n == name);
        found.map(|(_, value)| value.as_str())
    }

    /// Returns a boolean query parameter, which defaults to `false`. Case is ignored, because Java
    /// and Python clients differ in it.
    pub fn flag(&self, name: &str) -> Result<bool, Error> {
        match self.query(name) {
            None | Some("") => Ok(false),
            Some(text) if text.eq_ignore_ascii_case("true") => Ok(true),
            Some(text) if text.eq_ignore_ascii_case("false") => Ok(false),
            Some(_) => Err(Error::malformed(format!("{name} must be true or false"))),
        }
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }
}

pub(crate) fn is_change(method: &Method) -> bool {
    *method != Method::GET && *method != Method::HEAD
}

/// Whether the client form-encodes paths, with `+` for a space. Iceberg Java, which Spark, Flink
/// and Trino use, does so before version 1.12.
fn writes_forms(headers: &HeaderMap) -> bool {
    let version = headers.get("x-client-version").map(HeaderValue::as_bytes);
    version.is_some_and(|version| version.starts_with(b"Apache Iceberg "))
}

/// Extracts and decodes the path parameters that `route` names.
fn params(route: &str, path: &str, is_form: bool) -> Result<Vec<(String, String)>, Error> {
    let mut params = Vec::new();
    for (name, part) in route.split('/').zip(path.split('/')) {
        let name = name.strip_prefix('{').and_then(|n| n.strip_suffix('}'));
        let Some(name) = name else { continue };
        let part = if is_form { part.replace('+', " ") } else { part.to_owned() };
        let value = percent_decode_str(&part).decode_utf8();
        let value = value
            .map_err(|_| Error::new(Kind::Malformed, "the request path is not valid UTF-8"))?;
        params.push((name.to_owned(), value.into_owned()));
    }
    Ok(params)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_of_a_path() {
        let route = "/v1/{prefix}/namespaces/{namespace}";
        let check = |path: &str, is_form, expected: &str| {
            let params = params(route, path, is_form).unwrap();
            let expected = [("prefix", "lake"), ("namespace", expected)];
            assert_eq!(params, expected.map(|(n, v)| (String::from(n), String::from(v))));
        };
        check("/v1/lake/namespaces/a%20b%2Bc+d%2F", false, "a b+c+d/");
        check("/v1/lake/namespaces/a+b%2Bc%20d%2F", true, "a b+c d/");
        assert!(params(route, "/v1/lake/namespaces/%FF", false).is_err());
    }
}
