//! Checks signatures: the `Authorization` header, and presigned query parameters.

use super::canonical::{
    canonical_path, canonical_query, canonical_request, encode_path, query_pairs, string_to_sign,
};
use super::keys::Scope;
use super::{ALGORITHM, MAX_PRESIGNED_S, MAX_SKEW_S, UNSIGNED_PAYLOAD};
use crate::AuthError;
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::hmac::{Key, verify};
use http::HeaderMap;
use http::request::Parts;
use lakeport_types::{Secret, TimestampMs};
use time::OffsetDateTime;
use time::macros::format_description;

/// Headers that must be part of a signature when they are sent: the host, and whatever changes
/// what the request means.
const MUST_SIGN_PREFIX: &str = "x-amz-";

/// Longest region and service of a scope, in bytes; real ones have half of it. The key of a scope
/// is remembered before a signature was checked, so what is remembered must be small.
const SCOPE_PART_MAX: usize = 64;

/// What a request says about its signature, before anything of it is believed.
#[derive(Debug, Clone)]
pub struct SignatureClaim {
    pub access_key: String,
    pub scope: Scope,
    /// Time of signing, as text.
    pub amz_date: String,
    /// Time of signing, in seconds since the epoch.
    pub signed_at_s: u64,
    /// Names of the signed headers, lower case, sorted.
    pub signed_headers: Vec<String>,
    signature: Vec<u8>,
    /// The session token that came with it: see [`session_token`].
    pub session_token: Option<Secret<String>>,
    /// Set for a presigned URL.
    pub presigned: Option<Presigned>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Presigned {
    /// Seconds after signing.
    pub expires_s: u64,
}

/// Reads the claim of a request: presigned when the query has a signature, else the header. Fails
/// with `Missing` without credentials, and with `Malformed` unless there is exactly one well-formed
/// set of them.
pub fn parse_claim(parts: &Parts) -> Result<SignatureClaim, AuthError> {
    let pairs = query_pairs(parts.uri.query().unwrap_or_default())
        .ok_or(AuthError::Malformed("the query is not UTF-8"))?;
    let has_header = parts.headers.contains_key(http::header::AUTHORIZATION);
    let is_presigned = pairs.iter().any(|(name, _)| name == "X-Amz-Signature");
    let mut claim = match (is_presigned, has_header) {
        (true, true) => {
            return Err(AuthError::Malformed("the request has more than one set of credentials"));
        }
        (true, false) => parse_presigned(&pairs)?,
        (false, true) => parse_header(&parts.headers)?,
        (false, false) => return Err(AuthError::Missing),
    };
    claim.session_token = session_token(&parts.headers, &pairs)?.map(Secret::new);
    Ok(claim)
}

/// The session token that was sent with a signature, which covers it: a header, or a parameter of a
/// presigned URL. Some clients send an empty one when they have none. Several tokens are
/// `Malformed`.
pub fn session_token(
    headers: &HeaderMap,
    query: &[(String, String)],
) -> Result<Option<String>, AuthError> {
    let headers = headers.get_all("x-amz-security-token").iter();
    let headers = headers.map(|value| value.to_str().map_err(|_| AuthError::InvalidToken));
    let query = query.iter().filter(|(name, _)| name == "X-Amz-Security-Token");
    let query = query.map(|(_, value)| Ok(value.as_str()));
    let mut found = None;
    for token in headers.chain(query) {
        let token = token?;
        if !token.is_empty() && found.replace(token.to_owned()).is_some() {
            return Err(AuthError::Malformed("the request has more than one session token"));
        }
    }
    Ok(found)
}

/// Parses the signature in a decoded query. The session token is left out.
pub fn parse_presigned(pairs: &[(String, String)]) -> Result<SignatureClaim, AuthError> {
    let one = |name: &'static str| {
        let mut values = pairs.iter().filter(|(n, _)| n == name).map(|(_, v)| v.as_str());
        match (values.next(), values.next()) {
            (Some(value), None) => Ok(value),
            _ => {
                Err(AuthError::Malformed("a parameter of the presigned URL is missing or repeated"))
            }
        }
    };
    if one("X-Amz-Algorithm")? != ALGORITHM {
        return Err(AuthError::Malformed("unknown signature algorithm"));
    }
    let expires_s: u64 = one("X-Amz-Expires")?
        .parse()
        .map_err(|_| AuthError::Malformed("X-Amz-Expires is not a number"))?;
    if expires_s == 0 || expires_s > MAX_PRESIGNED_S {
        return Err(AuthError::Malformed("X-Amz-Expires is out of range"));
    }
    let mut claim = build_claim(
        one("X-Amz-Credential")?,
        one("X-Amz-SignedHeaders")?,
        one("X-Amz-Signature")?,
        one("X-Amz-Date")?,
    )?;
    claim.presigned = Some(Presigned { expires_s });
    Ok(claim)
}

/// Parses the signature in the `Authorization` header. The session token is left out.
pub fn parse_header(headers: &HeaderMap) -> Result<SignatureClaim, AuthError> {
    let text = single(headers, "authorization")?;
    let fields =
        text.strip_prefix(ALGORITHM).ok_or(AuthError::Malformed("unknown authorization scheme"))?;
    let mut credential = None;
    let mut signed = None;
    let mut signature = None;
    for field in fields.split(',') {
        match field.trim().split_once('=') {
            Some(("Credential", v)) if credential.is_none() => credential = Some(v),
            Some(("SignedHeaders", v)) if signed.is_none() => signed = Some(v),
            Some(("Signature", v)) if signature.is_none() => signature = Some(v),
            _ => {
                return Err(AuthError::Malformed("unknown field in the authorization header"));
            }
        }
    }
    let (Some(credential), Some(signed), Some(signature)) = (credential, signed, signature) else {
        return Err(AuthError::Malformed("a field of the authorization header is missing"));
    };
    build_claim(credential, signed, signature, single(headers, "x-amz-date")?)
}

fn single<'a>(headers: &'a HeaderMap, name: &str) -> Result<&'a str, AuthError> {
    let mut values = headers.get_all(name).iter();
    match (values.next(), values.next()) {
        (Some(value), None) => {
            value.to_str().map_err(|_| AuthError::Malformed("a header is not ASCII"))
        }
        _ => Err(AuthError::Malformed("a header required for signing is missing or repeated")),
    }
}

fn build_claim(
    credential: &str,
    signed_headers: &str,
    signature: &str,
    amz_date: &str,
) -> Result<SignatureClaim, AuthError> {
    // An access key may hold slashes; the scope has exactly four parts.
    let mut parts = credential.rsplitn(5, '/');
    let mut next = || {
        parts.next().ok_or(AuthError::Malformed("the credential must be ACCESS_KEY/DATE/REGION/SERVICE/aws4_request, with the date of the request"))
    };
    let end = next()?;
    let service = next()?;
    let region = next()?;
    let date = next()?;
    let access_key = next()?;
    let is_scope = end == "aws4_request"
        && !access_key.is_empty()
        && amz_date.get(..8) == Some(date)
        && region.len() <= SCOPE_PART_MAX
        && service.len() <= SCOPE_PART_MAX;
    if !is_scope {
        return Err(AuthError::Malformed(
            "the credential must be ACCESS_KEY/DATE/REGION/SERVICE/aws4_request, with the date of the request",
        ));
    }
    let format = format_description!("[year][month][day]T[hour][minute][second]Z");
    let signed_at = time::PrimitiveDateTime::parse(amz_date, format)
        .map(time::PrimitiveDateTime::assume_utc)
        .map_err(|_| AuthError::Malformed("X-Amz-Date"))?;
    let signature =
        hex_simd::decode_to_vec(signature).map_err(|_| AuthError::Malformed("signature"))?;
    let mut signed_headers: Vec<String> = signed_headers.split(';').map(str::to_owned).collect();
    signed_headers.sort_unstable();
    if !signed_headers.iter().any(|name| name == "host") {
        return Err(AuthError::Malformed("the signed headers must include host"));
    }
    Ok(SignatureClaim {
        access_key: access_key.to_owned(),
        scope: Scope { date: date.into(), region: region.into(), service: service.into() },
        amz_date: amz_date.to_owned(),
        signed_at_s: u64::try_from(signed_at.unix_timestamp())
            .map_err(|_| AuthError::Malformed("X-Amz-Date"))?,
        signed_headers,
        signature,
        session_token: None,
        presigned: None,
    })
}

impl SignatureClaim {
    /// Whether the time of the claim is acceptable at `now`.
    pub fn check_time(&self, now: TimestampMs) -> Result<(), AuthError> {
        let now_s = now.secs();
        if self.signed_at_s > now_s + MAX_SKEW_S {
            return Err(AuthError::TimeSkewed);
        }
        match self.presigned {
            Some(p) if now_s > self.signed_at_s + p.expires_s => Err(AuthError::Expired),
            None if self.signed_at_s + MAX_SKEW_S < now_s => Err(AuthError::TimeSkewed),
            _ => Ok(()),
        }
    }

    /// Whether the signature is that of this request under `key`, as clients of S3 sign. `method` may
    /// differ from the request's where one signature stands for two (a data-file URL serves GET and
    /// HEAD).
    pub fn check_signature(&self, parts: &Parts, method: &str, key: &Key) -> Result<(), AuthError> {
        let path = canonical_path(parts.uri.path())
            .ok_or(AuthError::Malformed("the path is not UTF-8"))?;
        let payload = match self.presigned {
            Some(_) => UNSIGNED_PAYLOAD,
            None => single(&parts.headers, "x-amz-content-sha256")?,
        };
        self.check_form(parts, method, &path, payload, key)
    }

    /// Whether the signature is that of this request and its body under `key`, as clients of all
    /// other services sign. They hash the body itself, whatever `x-amz-content-sha256` says (some
    /// don't send it, some write it in base64), and most of them encode the path once more than it
    /// is sent. A presigned request is `Malformed`: none of these services has them.
    pub fn check_signature_with_body(
        &self,
        parts: &Parts,
        body: &[u8],
        key: &Key,
    ) -> Result<(), AuthError> {
        if self.presigned.is_some() {
            return Err(AuthError::Malformed("this API does not accept presigned requests"));
        }
        let payload = hex::encode(digest(&SHA256, body));
        let method = parts.method.as_str();
        let raw = parts.uri.path();
        let twice = self.check_form(parts, method, &encode_path(raw), &payload, key);
        // A path with an encoded per cent sign has no second reading: else the signature for one name
        // would be good for another.
        if !matches!(twice, Err(AuthError::SignatureMismatch)) || raw.contains("%25") {
            return twice;
        }
        let once = canonical_path(raw).ok_or(AuthError::Malformed("the path is not UTF-8"))?;
        self.check_form(parts, method, &once, &payload, key)
    }

    fn check_form(
        &self,
        parts: &Parts,
        method: &str,
        path: &str,
        payload: &str,
        key: &Key,
    ) -> Result<(), AuthError> {
        let headers = self.signed_values(parts)?;
        let pairs = query_pairs(parts.uri.query().unwrap_or_default())
            .ok_or(AuthError::Malformed("the query is not UTF-8"))?;
        let request = canonical_request(method, path, &canonical_query(&pairs), &headers, payload);
        self.check_canonical(&request, key)
    }

    /// Verifies the signature of a canonical request under `key`, in constant time.
    pub fn check_canonical(&self, canonical_request: &str, key: &Key) -> Result<(), AuthError> {
        let text = string_to_sign(&self.amz_date, &self.scope.text(), canonical_request);
        verify(key, text.as_bytes(), &self.signature).map_err(|_| AuthError::SignatureMismatch)
    }

    /// The signature itself, which seeds the signatures of an `aws-chunked` body.
    pub fn signature(&self) -> &[u8] {
        &self.signature
    }

    fn signed_values(&self, parts: &Parts) -> Result<Vec<(String, String)>, AuthError> {
        for name in parts.headers.keys() {
            let name = name.as_str();
            if name.starts_with(MUST_SIGN_PREFIX) && !self.signed_headers.iter().any(|n| n == name)
            {
                return Err(AuthError::Malformed("an x-amz- header is not signed"));
            }
        }
        self.signed_headers
            .iter()
            .map(|name| {
                let values: Vec<&str> = parts
                    .headers
                    .get_all(name)
                    .iter()
                    .map(|value| value.to_str())
                    .collect::<Result<_, _>>()
                    .map_err(|_| AuthError::Malformed("a signed header is not ASCII"))?;
                if values.is_empty() && name == "host" {
                    // HTTP/2 carries the host in the authority.
                    let host = parts
                        .uri
                        .authority()
                        .ok_or(AuthError::Malformed("the Host header is missing"))?;
                    return Ok((name.clone(), host.to_string()));
                }
                if values.is_empty() {
                    return Err(AuthError::Malformed("a signed header is not in the request"));
                }
                Ok((name.clone(), values.join(",")))
            })
            .collect()
    }
}

/// `YYYYMMDDTHHMMSSZ` of a moment.
pub fn amz_date(now: TimestampMs) -> String {
    let seconds = i64::try_from(now.secs()).unwrap_or(i64::MAX);
    let moment = OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let format = format_description!("[year][month][day]T[hour][minute][second]Z");
    moment.format(format).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scopes_are_short() {
        let claim = |scope: &str| {
            let credential = format!("AKIA/{scope}/aws4_request");
            build_claim(&credential, "host", "00", "20261120T000000Z").map(|claim| claim.scope)
        };
        let long = "r".repeat(SCOPE_PART_MAX + 1);
        let good = claim("20261120/us-east-1/s3").unwrap();
        assert_eq!(good.text(), "20261120/us-east-1/s3/aws4_request");
        for bad in [
            format!("20261120/{long}/s3"),
            format!("20261120/us-east-1/{long}"),
            "2026/us-east-1/s3".to_owned(),
            "/us-east-1/s3".to_owned(),
            "20261121/us-east-1/s3".to_owned(),
        ] {
            assert!(claim(&bad).is_err(), "{bad}");
        }
    }
}
