//! A Delta Sharing profile file, with a bearer token or with OAuth2 client credentials.

use crate::{Check, EXPIRY_WARNING_S, Run, date, now_s};
use lakeport_diagnostics::Advice;
use serde::Deserialize;
use serde_json::Value;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use url::Url;

pub(crate) const NEW_PROFILE: &str = "the provider creates a new token and sends its profile: `lakeport recipient token create \
                                      ALIAS/RECIPIENT`, or `lakeport table share token create ALIAS/SHARE`";

/// What a recipient is given.
pub struct Profile {
    pub(crate) endpoint: Url,
    pub(crate) iceberg_endpoint: Option<Url>,
    pub(crate) credential: Credential,
    expires_s: Option<i64>,
    /// Whether its token has the claims, and the properties, with which a recipient reads.
    pub(crate) has_claims: bool,
    pub(crate) has_properties: bool,
}

pub(crate) enum Credential {
    Bearer(String),
    Client { token_endpoint: Url, id: String, secret: String, scope: Option<String> },
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Fields {
    endpoint: Option<String>,
    iceberg_endpoint: Option<String>,
    bearer_token: Option<String>,
    expiration_time: Option<String>,
    token_endpoint: Option<String>,
    client_id: Option<String>,
    client_secret: Option<String>,
    scope: Option<String>,
}

fn parse_url(field: &str, text: &str) -> Result<Url, String> {
    let is_plain = |url: &Url| {
        matches!(url.scheme(), "http" | "https")
            && url.username().is_empty()
            && url.password().is_none()
    };
    let url = Url::parse(text).ok().filter(is_plain);
    url.ok_or_else(|| format!("`{field}` is not an http:// or https:// URL without a user name"))
}

impl Profile {
    /// Reads the content of a profile file. The error is a message for the user, which quotes
    /// nothing of the content.
    pub fn from_json(json: Value) -> Result<Self, String> {
        let fields: Fields = serde_json::from_value(json)
            .map_err(|_| "it is not a profile: expected a JSON object with `endpoint` and `bearerToken` as strings")?;
        let endpoint = fields.endpoint.ok_or("it is not a profile: `endpoint` is missing")?;
        let credential = match (
            fields.bearer_token,
            fields.token_endpoint,
            fields.client_id,
            fields.client_secret,
        ) {
            (Some(token), ..) if token.bytes().all(|b| b.is_ascii_graphic()) => {
                Credential::Bearer(token)
            }
            (Some(_), ..) => {
                return Err("`bearerToken` has a space or a character that no token has".to_owned());
            }
            (None, Some(url), Some(id), Some(secret)) => Credential::Client {
                token_endpoint: parse_url("tokenEndpoint", &url)?,
                id,
                secret,
                scope: fields.scope,
            },
            _ => return Err(
                "it has neither `bearerToken` nor `tokenEndpoint`, `clientId` and `clientSecret`"
                    .to_owned(),
            ),
        };
        let expires =
            fields.expiration_time.and_then(|text| OffsetDateTime::parse(&text, &Rfc3339).ok());
        let iceberg = fields.iceberg_endpoint.map(|url| parse_url("icebergEndpoint", &url));
        Ok(Self {
            endpoint: parse_url("endpoint", &endpoint)?,
            iceberg_endpoint: iceberg.transpose()?,
            credential,
            expires_s: expires.map(OffsetDateTime::unix_timestamp),
            has_claims: true,
            has_properties: true,
        })
    }

    /// The same without the check of its expiry, for a token that was created for the run.
    #[must_use]
    pub fn temporary(mut self) -> Self {
        (self.expires_s, self.has_claims) = (None, false);
        self
    }

    /// Says whether such a token is that of a named recipient, or of the share.
    #[must_use]
    pub fn of_recipient(mut self, is_named: bool) -> Self {
        self.has_properties = is_named;
        self
    }

    pub(crate) fn check_expiry(&self, run: &mut Run<'_>) {
        let Some(at) = self.expires_s else {
            return;
        };
        let check = Check("profile", "");
        let day = date(at);
        run.add(match at - now_s() {
            ..=0 => check.failed(format!("it expired on {day}"), NEW_PROFILE),
            1..EXPIRY_WARNING_S => check.warning(
                Advice::CredentialExpires,
                format!("it expires soon, on {day}"),
                NEW_PROFILE,
            ),
            _ => check.ok(format!("valid until {day}")),
        });
    }
}
