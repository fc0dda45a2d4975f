//! What a client asks for.

use super::answer::Problem;
use crate::authn::sessions::{SESSION_TTL_MAX, SESSION_TTL_MIN};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderMap;
use http::header::AUTHORIZATION;
use lakeport_types::Secret;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;
use url::form_urlencoded;

const EXCHANGE: &str = "urn:ietf:params:oauth:grant-type:token-exchange";
/// The only kind of token that is given here.
pub(super) const ACCESS_TOKEN: &str = "urn:ietf:params:oauth:token-type:access_token";
/// What clients may call a token that they exchange: those of identity providers have several names.
const EXCHANGED: [&str; 3] = [
    ACCESS_TOKEN,
    "urn:ietf:params:oauth:token-type:id_token",
    "urn:ietf:params:oauth:token-type:jwt",
];

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Grant {
    ClientCredentials,
    /// By a token of this store, or of an identity provider.
    Exchange {
        token: String,
    },
}

/// An access key id and a secret, as they were sent.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ClientSecret {
    id: String,
    secret: Secret<String>,
    /// The same, decoded: the RFC has both encoded in the header, and few clients do it.
    decoded: Option<(String, Secret<String>)>,
}

impl ClientSecret {
    /// The ways to read them, the likely one first.
    pub(super) fn readings(&self) -> impl Iterator<Item = (&str, &Secret<String>)> {
        let decoded = self.decoded.iter().map(|(id, secret)| (id.as_str(), secret));
        std::iter::once((self.id.as_str(), &self.secret)).chain(decoded)
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct TokenRequest {
    pub(super) grant: Grant,
    pub(super) client: Option<ClientSecret>,
    /// The lifetime in `expires_in`, which has the limits of other temporary credentials.
    pub(super) ttl: Option<Duration>,
}

impl TokenRequest {
    pub(super) fn read(headers: &HeaderMap, form: &[u8]) -> Result<Self, Problem> {
        let mut fields = BTreeMap::new();
        for (name, value) in form_urlencoded::parse(form) {
            if fields.insert(name, value).is_some() {
                return Err(Problem::Request("a parameter is repeated"));
            }
        }
        let field = |name: &str| {
            let value: Option<&Cow<'_, str>> = fields.get(name);
            value.map(|v| &**v).filter(|v| !v.is_empty())
        };
        let client = match (basic(headers)?, field("client_secret")) {
            (Some(_), Some(_)) => {
                return Err(Problem::Request("the request has more than one set of credentials"));
            }
            (Some(client), None) => Some(client),
            (None, Some(secret)) => Some(ClientSecret {
                id: field("client_id").ok_or(Problem::BadClient)?.to_owned(),
                secret: Secret::new(secret.to_owned()),
                decoded: None,
            }),
            (None, None) => None,
        };
        let grant = match field("grant_type") {
            None => return Err(Problem::Request("grant_type is missing")),
            Some("client_credentials") => Grant::ClientCredentials,
            Some(EXCHANGE) => {
                if field("actor_token").is_some() {
                    return Err(Problem::Request("actor tokens are not supported"));
                }
                if field("subject_token_type").is_some_and(|kind| !EXCHANGED.contains(&kind)) {
                    return Err(Problem::Request("subject_token must be an access token or a JWT"));
                }
                let token = field("subject_token");
                let token = token.ok_or(Problem::Request("subject_token is missing"))?;
                Grant::Exchange { token: token.to_owned() }
            }
            Some(_) => return Err(Problem::GrantType),
        };
        Ok(Self { grant, client, ttl: field("expires_in").map(parse_ttl).transpose()? })
    }
}

fn parse_ttl(seconds: &str) -> Result<Duration, Problem> {
    let ttl = seconds.parse().ok().map(Duration::from_secs);
    ttl.filter(|ttl| (SESSION_TTL_MIN..=SESSION_TTL_MAX).contains(ttl))
        .ok_or(Problem::Request("expires_in must be 900 to 604800 seconds"))
}

/// The credentials of an `Authorization: Basic` header. Others, such as the token that is to be
/// exchanged, say nothing here.
fn basic(headers: &HeaderMap) -> Result<Option<ClientSecret>, Problem> {
    let value = headers.get(AUTHORIZATION).and_then(|v| v.to_str().ok());
    let Some((scheme, encoded)) = value.and_then(|value| value.split_once(' ')) else {
        return Ok(None);
    };
    if !scheme.eq_ignore_ascii_case("basic") {
        return Ok(None);
    }
    let text = STANDARD.decode(encoded.trim()).ok();
    let text = text.and_then(|bytes| String::from_utf8(bytes).ok());
    let (id, secret) = text
        .as_deref()
        .and_then(|text| text.split_once(':'))
        .ok_or(Problem::Request("the Authorization header is malformed"))?;
    let decoded = (decode(id), decode(secret));
    let is_other = decoded.0 != id || decoded.1 != secret;
    Ok(Some(ClientSecret {
        id: id.to_owned(),
        secret: Secret::new(secret.to_owned()),
        decoded: is_other.then(|| (decoded.0, Secret::new(decoded.1))),
    }))
}

/// A text that was encoded as in a form.
fn decode(text: &str) -> String {
    let spaced = text.replace('+', " ");
    let decoded = percent_encoding::percent_decode_str(&spaced).decode_utf8_lossy();
    decoded.into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(authorization: Option<&str>, form: &str) -> Result<TokenRequest, Problem> {
        let mut headers = HeaderMap::new();
        if let Some(value) = authorization {
            headers.insert(AUTHORIZATION, value.parse().unwrap());
        }
        TokenRequest::read(&headers, form.as_bytes())
    }

    fn readings(authorization: Option<&str>, form: &str) -> Vec<(String, String)> {
        let client = read(authorization, form).unwrap().client;
        let readings = client.iter().flat_map(ClientSecret::readings);
        let readings = readings.map(|(id, secret)| (id.to_owned(), secret.expose().clone()));
        readings.collect()
    }

    fn pair(id: &str, secret: &str) -> (String, String) {
        (id.to_owned(), secret.to_owned())
    }

    #[test]
    fn credentials_come_in_the_form_or_the_header() {
        let form =
            "grant_type=client_credentials&client_id=AK&client_secret=a%2Bb%2Fc&scope=catalog";
        assert_eq!(readings(None, form), [pair("AK", "a+b/c")]);
        // An old token in the header is none of it.
        assert_eq!(readings(Some("Bearer x"), form), [pair("AK", "a+b/c")]);
        let plain = "grant_type=client_credentials";
        let header = |text: &str| format!("Basic {}", STANDARD.encode(text));
        assert_eq!(readings(Some(&header("AK:abc")), plain), [pair("AK", "abc")]);
        // As the RFC has it, and as most clients do it.
        assert_eq!(
            readings(Some(&header("AK:a%2Bb")), plain),
            [pair("AK", "a%2Bb"), pair("AK", "a+b")]
        );
        assert_eq!(
            readings(Some(&header("AK:a+b")), plain),
            [pair("AK", "a+b"), pair("AK", "a b")]
        );
    }

    #[test]
    fn the_lifetime_has_the_limits_that_its_error_names() {
        let ttl =
            |seconds| read(None, &format!("grant_type=client_credentials&expires_in={seconds}"));
        assert_eq!(ttl("900").unwrap().ttl, Some(SESSION_TTL_MIN));
        assert_eq!(ttl("604800").unwrap().ttl, Some(SESSION_TTL_MAX));
        for bad in ["899", "604801", "-1", "1h"] {
            assert_eq!(ttl(bad).unwrap_err().code(), "invalid_request", "{bad}");
        }
    }

    #[test]
    fn refusals() {
        let code = |authorization, form: &str| read(authorization, form).unwrap_err().code();
        assert_eq!(code(None, ""), "invalid_request");
        assert_eq!(code(None, "grant_type=password"), "unsupported_grant_type");
        let secret_alone = "grant_type=client_credentials&client_secret=x";
        assert_eq!(code(None, secret_alone), "invalid_client");
        let twice = "grant_type=client_credentials&client_secret=x&client_secret=y&client_id=a";
        assert_eq!(code(None, twice), "invalid_request");
        let both = "grant_type=client_credentials&client_id=a&client_secret=b";
        assert_eq!(code(Some("Basic YTpi"), both), "invalid_request");
        assert_eq!(code(Some("Basic !"), "grant_type=client_credentials"), "invalid_request");
        let exchange = format!("grant_type={EXCHANGE}");
        assert_eq!(code(None, &exchange), "invalid_request");
        let of_user = format!(
            "{exchange}&subject_token=x&subject_token_type=urn:ietf:params:oauth:token-type:saml2"
        );
        assert_eq!(code(None, &of_user), "invalid_request");
        let actor = format!("{exchange}&subject_token=x&actor_token=y");
        assert_eq!(code(None, &actor), "invalid_request");
    }

    #[test]
    fn an_exchange() {
        let form =
            format!("grant_type={EXCHANGE}&subject_token=x&subject_token_type={ACCESS_TOKEN}");
        let request = read(Some("Bearer x"), &form).unwrap();
        let token = "x".to_owned();
        assert_eq!(request.grant, Grant::Exchange { token });
        assert_eq!(request.client, None);
    }
}
