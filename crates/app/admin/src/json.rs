//! JSON bodies and times as this API writes them.

use crate::error::AdminError;
use crate::routes::Success;
use axum::Json;
use axum::extract::rejection::BytesRejection;
use axum::extract::{FromRequest, Request};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::header::ETAG;
use lakeport_gateway::revision_tag;
use lakeport_types::TimestampMs;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::marker::PhantomData;
use time::OffsetDateTime;
use time::macros::format_description;

/// The body of a request. Handlers parse it after authorisation, so a denied caller is told nothing else.
pub(crate) struct Body<T> {
    bytes: Bytes,
    parsed: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned> Body<T> {
    pub(crate) fn parse(&self) -> Result<T, AdminError> {
        parse(&self.bytes)
    }

    /// For a body that may be omitted.
    pub(crate) fn parse_or_default(&self) -> Result<T, AdminError>
    where
        T: Default,
    {
        if self.bytes.is_empty() { Ok(T::default()) } else { self.parse() }
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

impl<T, S: Send + Sync> FromRequest<S> for Body<T> {
    type Rejection = BytesRejection;

    async fn from_request(request: Request, state: &S) -> Result<Self, Self::Rejection> {
        Ok(Self { bytes: Bytes::from_request(request, state).await?, parsed: PhantomData })
    }
}

/// The response of a `tagged` route: a body, and the revision of its object as the `ETag`.
pub(crate) struct Tagged<T> {
    pub(crate) revision: u64,
    pub(crate) body: T,
}

impl<T> Success for Tagged<T> {
    type Response = T;
}

impl<T: Serialize> IntoResponse for Tagged<T> {
    fn into_response(self) -> Response {
        ([(ETAG, revision_tag(self.revision))], Json(self.body)).into_response()
    }
}

/// Reads a body, which is an object; unknown fields are errors where the type says so.
fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, AdminError> {
    // `serde` takes a list for the fields of a type in their order: `[]` once made a user.
    if body.trim_ascii_start().first() != Some(&b'{') {
        return Err(AdminError::invalid("the request body is not a JSON object"));
    }
    serde_json::from_slice(body)
        .map_err(|e| AdminError::invalid(format!("invalid request body: {e}")))
}

/// `2026-01-25T23:52:59Z`.
pub(crate) fn print_time(at: TimestampMs) -> String {
    let format = format_description!("[year]-[month]-[day]T[hour]:[minute]:[second]Z");
    moment(at).format(format).unwrap_or_default()
}

/// `2026-11-12T00:12:29.0Z`, as profiles write it.
pub(crate) fn print_profile_time(at: TimestampMs) -> String {
    let format = format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].0Z");
    moment(at).format(format).unwrap_or_default()
}

fn moment(at: TimestampMs) -> OffsetDateTime {
    let seconds = i64::try_from(at.secs()).unwrap_or(i64::MAX);
    OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bodies_are_objects() {
        #[derive(serde::Deserialize, Debug, Default)]
        #[serde(default)]
        struct Any {
            a: u32,
        }
        assert_eq!(parse::<Any>(b" {\"a\": 1}").unwrap().a, 1);
        for bad in [b"[]".as_slice(), b"[1]", b"", b"null", b"{"] {
            assert!(parse::<Any>(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn times() {
        let at = TimestampMs(1_795_132_800_999);
        assert_eq!(print_time(at), "2026-11-20T00:00:00Z");
        assert_eq!(print_profile_time(at), "2026-11-20T00:00:00.0Z");
    }
}
