//! The response to an upload by HTML form.

use super::Fields;
use crate::answers::escape;
use crate::headers::{joined, set};
use http::{Response, StatusCode};
use lakeport_gateway::sigv4::canonical::encode;
use url::Url;

/// How the form wants to be answered; kept in the request's extensions.
#[derive(Clone)]
pub(crate) struct Success {
    redirect: Option<Url>,
    status: StatusCode,
    bucket: String,
    key: String,
    location: String,
}

impl Success {
    /// As in S3, an invalid status or URL counts as none.
    pub(super) fn of(fields: &Fields, location: String) -> Self {
        let field = |name: &str| fields.get(name).cloned().unwrap_or_default();
        let redirect = fields.get("success_action_redirect").or_else(|| fields.get("redirect"));
        Self {
            redirect: redirect
                .and_then(|url| Url::parse(url).ok())
                .filter(|url| matches!(url.scheme(), "http" | "https")),
            status: match field("success_action_status").as_str() {
                "200" => StatusCode::OK,
                "201" => StatusCode::CREATED,
                _ => StatusCode::NO_CONTENT,
            },
            bucket: field("bucket"),
            key: field("key"),
            location,
        }
    }

    /// Turns the response of PutObject into that of the form. An error stays as it is.
    pub(crate) fn apply(self, response: &mut Response<s3s::Body>) {
        if !response.status().is_success() {
            return;
        }
        let Self { redirect, mut status, bucket, key, mut location } = self;
        let etag = joined(response.headers(), "etag").unwrap_or_default();
        if let Some(mut url) = redirect {
            let own = url.query().map(|query| format!("{query}&")).unwrap_or_default();
            url.set_query(Some(&format!(
                "{own}bucket={bucket}&key={}&etag={}",
                encode(&key),
                encode(&etag)
            )));
            (status, location) = (StatusCode::SEE_OTHER, url.into());
        } else if status == StatusCode::CREATED {
            *response.body_mut() = format!(
                "<?xml version=\"1.0\" encoding=\"UTF-8\"?><PostResponse><Location>{}</Location><Bucket>{bucket}</Bucket>\
                 <Key>{}</Key><ETag>{etag}</ETag></PostResponse>",
                escape(&location),
                escape(&key)
            )
            .into();
        }
        set(response.headers_mut(), "location", Some(&location));
        *response.status_mut() = status;
    }
}
