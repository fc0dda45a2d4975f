//! Checks the URLs and tokens that administrators configure, before they are stored.

use crate::address::{REFUSED, is_allowed, is_allowed_host};
use crate::{Destination, proxy_origin};
use http::HeaderValue;
use url::Url;

/// Longest URL, and longest token: both fit a sealed secret.
const TEXT_BYTES_MAX: usize = 4_096;

/// Validates the URL and token of a `what`, and returns its scheme, host and port. The rest of
/// the URL may be a secret.
///
/// # Errors
/// A message for the operator, which repeats neither the URL nor the token.
pub fn validate_endpoint(what: &str, url: &str, token: Option<&str>) -> Result<String, String> {
    if url.len().max(token.map_or(0, str::len)) > TEXT_BYTES_MAX {
        return Err(format!("the URL and the token may have {TEXT_BYTES_MAX} bytes each"));
    }
    let url = Url::parse(url).map_err(|error| format!("invalid {what} URL: {error}"))?;
    if !matches!(url.scheme(), "http" | "https") {
        return Err(format!("the {what} URL must begin with https:// or http://"));
    }
    if !url.username().is_empty() || url.password().is_some() {
        return Err(format!(
            "the {what} URL must not contain a user name or password: pass a token"
        ));
    }
    if !is_allowed_host(&url) {
        return Err(format!("{REFUSED} for a {what}"));
    }
    token.map(authorization).transpose()?;
    Ok(url.origin().ascii_serialization())
}

/// The `Authorization` header for a bearer token, or for a whole value with its scheme.
///
/// # Errors
/// It can't be a header.
pub fn authorization(token: &str) -> Result<HeaderValue, String> {
    let text = if token.contains(' ') { token.to_owned() } else { format!("Bearer {token}") };
    let value = HeaderValue::from_str(&text).ok().filter(|_| !token.is_empty());
    let mut value = value.ok_or("the token must be one line of text, and not empty")?;
    value.set_sensitive(true);
    Ok(value)
}

/// Checks the address of an S3 endpoint that is about to be stored, and those of its name. Its
/// client is more lenient, so that a location that an earlier release accepted keeps working.
///
/// # Errors
/// A message for the operator. A name that does not resolve is left for the client to report.
pub async fn check_new_s3_endpoint(text: &str) -> Result<(), String> {
    const WHAT: &str = "location in S3";
    validate_endpoint(WHAT, text, None)?;
    let endpoint = &Url::parse(text).map_err(|error| error.to_string())?;
    if let Some(name) = endpoint.domain()
        && proxy_origin(Destination::S3 { endpoint }, endpoint).is_none()
        && let Ok(mut found) = tokio::net::lookup_host((name, 0)).await
        && !found.any(|at| is_allowed(at.ip()))
    {
        return Err(format!("{name} has no allowed address: {REFUSED} for a {WHAT}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_new_s3_endpoint_has_the_address_rule_of_a_webhook() {
        for (url, is_valid) in [
            ("http://localhost:9000", true),
            ("https://10.0.0.7", true),
            ("http://169.254.1.2:9000", false),
            ("http://169.254.169.254", false),
            ("http://[fe80::1]", false),
            ("http://0.0.0.0:9000", false),
        ] {
            assert_eq!(validate_endpoint("webhook", url, None).is_ok(), is_valid, "{url}");
            assert_eq!(check_new_s3_endpoint(url).await.is_ok(), is_valid, "{url}");
        }
    }
}
