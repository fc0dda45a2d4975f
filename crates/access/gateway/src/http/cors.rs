//! Cross-origin requests of browsers. CORS grants nothing: a request is authorised as always.

use crate::gateway::Gateway;
use http::header::{self, HeaderName};
use http::{HeaderMap, HeaderValue, Method};
use lakeport_metadata::{Freshness, MetadataError};
use lakeport_settings::CORS_ORIGINS;

/// What the store-wide rule exposes. Browsers ignore `*` in the response to a request with cookies.
const EXPOSED: &str = "*, Accept-Ranges, Content-Disposition, Content-Encoding, Content-Range, Date, ETag, Location, \
    x-amz-request-id, x-amz-version-id, Retry-After, delta-sharing-capabilities, delta-table-version";

/// For this long, a browser may reuse a preflight response of the store-wide rule.
const MAX_AGE_S: i32 = 600;

/// Origins and headers are patterns with at most one `*`.
pub struct CorsRule {
    pub origins: Vec<String>,
    pub methods: Vec<String>,
    pub headers: Vec<String>,
    pub exposed: Vec<String>,
    pub max_age_s: Option<i32>,
}

impl CorsRule {
    /// The methods that a rule can allow.
    pub const METHODS: [&str; 5] = ["GET", "PUT", "POST", "DELETE", "HEAD"];

    /// The response headers by which it allows a request or its preflight; `None` if it does not.
    pub fn evaluate(&self, method: &Method, request: &HeaderMap) -> Option<HeaderMap> {
        let text = |name| request.get(name).and_then(|value| value.to_str().ok());
        let origin = text(header::ORIGIN)?;
        let method = text(header::ACCESS_CONTROL_REQUEST_METHOD).unwrap_or(method.as_str());
        let mut wanted = Vec::new();
        for list in request.get_all(header::ACCESS_CONTROL_REQUEST_HEADERS) {
            let names = list.to_str().ok()?.split(',').map(str::trim);
            wanted.extend(names.filter(|name| !name.is_empty()).map(str::to_ascii_lowercase));
        }
        let allows_header = |name: &String| {
            self.headers.iter().any(|pattern| matches(&pattern.to_ascii_lowercase(), name))
        };
        let is_any = self.origins.iter().find(|pattern| matches(pattern, origin))? == "*";
        if !self.methods.iter().any(|allowed| allowed == method)
            || !wanted.iter().all(allows_header)
        {
            return None;
        }
        let headers: [(HeaderName, &str); 7] = [
            (header::ACCESS_CONTROL_ALLOW_ORIGIN, if is_any { "*" } else { origin }),
            (header::ACCESS_CONTROL_ALLOW_METHODS, &self.methods.join(", ")),
            (header::ACCESS_CONTROL_ALLOW_HEADERS, &wanted.join(", ")),
            (header::ACCESS_CONTROL_EXPOSE_HEADERS, &self.exposed.join(", ")),
            (
                header::ACCESS_CONTROL_MAX_AGE,
                &self.max_age_s.map(|age| age.to_string()).unwrap_or_default(),
            ),
            (header::ACCESS_CONTROL_ALLOW_CREDENTIALS, if is_any { "" } else { "true" }),
            (header::VARY, "Origin, Access-Control-Request-Headers, Access-Control-Request-Method"),
        ];
        let headers = headers.into_iter().filter(|(_, value)| !value.is_empty());
        Some(
            headers
                .filter_map(|(name, value)| Some((name, HeaderValue::from_str(value).ok()?)))
                .collect(),
        )
    }
}

impl Gateway {
    /// The rule of the setting `s3.cors_origins`.
    pub async fn cors_rule(&self) -> Result<CorsRule, MetadataError> {
        Ok(CorsRule {
            origins: CORS_ORIGINS.get(&self.metadata.control(Freshness::Confirmed).await?),
            methods: CorsRule::METHODS.map(str::to_owned).into(),
            headers: vec!["*".to_owned()],
            exposed: vec![EXPOSED.to_owned()],
            max_age_s: Some(MAX_AGE_S),
        })
    }
}

fn matches(pattern: &str, text: &str) -> bool {
    match pattern.split_once('*') {
        Some((start, end)) => text.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
        None => pattern == text,
    }
}
