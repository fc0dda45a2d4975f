//! Completes responses with what the types of `s3s` can't express.
//!
//! Every error document gets a message, the resource and the request id. Control characters in XML
//! are escaped, and responses that must not have a body lose it.

use crate::error::default_message;
use crate::xml::{Document, escape_controls};
use axum::body::Body;
use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use s3s::xml::{Serialize, Serializer};
use s3s::{S3Error, S3Response, S3Result};

/// Marks an answer whose ETag element has no quotes.
#[derive(Clone, Copy)]
pub(crate) struct PlainEtag;

/// Marks a response whose body is JSON.
#[derive(Clone, Copy)]
pub(crate) struct Json;

/// Writes a response's XML, and lets `clear` take users' text out of its output. `s3s` fails on control characters, which keys may have.
pub(crate) fn with_own_document<T: Serialize>(
    mut response: S3Response<T>,
    clear: impl FnOnce(&mut T),
) -> S3Result<S3Response<T>> {
    let mut xml = Vec::new();
    let mut writer = Serializer::new(&mut xml);
    let written = writer.decl().and_then(|()| response.output.serialize(&mut writer));
    written.map_err(S3Error::internal_error)?;
    clear(&mut response.output);
    response.extensions.insert(Document(xml.into()));
    Ok(response)
}

/// Replaces the control characters in an error's message, with which `s3s` would send a 500 instead.
pub(crate) fn without_controls(mut error: S3Error) -> S3Error {
    if let Some(message) = error.message().filter(|message| message.contains(char::is_control)) {
        let message = message.replace(char::is_control, "\u{fffd}");
        error.set_message(message);
    }
    error
}

pub(crate) fn error_response(error: S3Error) -> Response<s3s::Body> {
    lakeport_gateway::audit::reason(&error.code().as_str());
    without_controls(error).to_http_response().unwrap_or_else(|_| {
        let mut response = Response::new(s3s::Body::empty());
        *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
        response
    })
}

/// Completes the response to a request for `path`.
pub(crate) fn finish(
    answer: Response<s3s::Body>,
    is_head: bool,
    range: Option<&HeaderValue>,
    path: &str,
    id: &str,
) -> Response<Body> {
    let (mut parts, body) = answer.into_parts();
    // hyper drops these bodies over HTTP/1.1 only. Over HTTP/2 they are a protocol error.
    if is_head || parts.status == StatusCode::NOT_MODIFIED {
        if parts.status == StatusCode::OK && parts.headers.contains_key(header::CONTENT_RANGE) {
            parts.status = StatusCode::PARTIAL_CONTENT;
        }
        // Without a body, this header is how the cause of a refusal reaches MinIO's clients.
        if matches!(parts.status, StatusCode::BAD_REQUEST | StatusCode::NOT_IMPLEMENTED)
            && let Some(message) = body.bytes().as_deref().and_then(message_of)
        {
            parts.headers.insert("x-minio-error-desc", message);
        }
        return Response::from_parts(parts, Body::empty());
    }
    if parts.extensions.get::<Json>().is_some() {
        parts.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        return Response::from_parts(parts, Body::new(body));
    }
    // Objects are streamed; only XML documents are in memory.
    let own = parts.extensions.remove::<Document>().map(|own| own.0);
    let Some(document) = own.or_else(|| body.bytes()).filter(|bytes| !bytes.is_empty()) else {
        return Response::from_parts(parts, Body::new(body));
    };
    let changed = if !parts.status.is_success() {
        complete_error(
            &document,
            &range_fields(&parts.headers, range).unwrap_or_default(),
            path,
            id,
        )
    } else if parts.extensions.get::<PlainEtag>().is_some() {
        without_quotes(&document)
    } else {
        None
    };
    let document = escape_controls(changed.unwrap_or(document));
    let kind = HeaderValue::from_static("application/xml");
    parts.headers.insert(header::CONTENT_TYPE, kind);
    parts.headers.insert(header::CONTENT_LENGTH, document.len().into());
    Response::from_parts(parts, Body::from(document))
}

fn message_of(document: &[u8]) -> Option<HeaderValue> {
    let (_, rest) = std::str::from_utf8(document).ok()?.split_once("<Message>")?;
    let message = quick_xml::escape::unescape(rest.split_once("</Message>")?.0).ok()?;
    HeaderValue::from_bytes(message.as_bytes()).ok()
}

/// AWS's CRT client begins every download with a range, and recognises an empty object by these fields.
fn range_fields(headers: &http::HeaderMap, range: Option<&HeaderValue>) -> Option<String> {
    let size = headers.get(header::CONTENT_RANGE)?.to_str().ok()?.strip_prefix("bytes */")?;
    let range = escape(range?.to_str().ok()?);
    Some(format!(
        "<RangeRequested>{range}</RangeRequested><ActualObjectSize>{size}</ActualObjectSize>"
    ))
}

/// An error document with a message, the resource and the request id in it.
fn complete_error(body: &Bytes, fields: &str, path: &str, id: &str) -> Option<Bytes> {
    const END: &str = "</Error>";
    let kept = std::str::from_utf8(body).ok()?.strip_suffix(END)?;
    let message = match kept.strip_suffix("</Code>").and_then(|text| text.rsplit_once('>')) {
        Some((_, code)) => format!("<Message>{}</Message>", default_message(code)),
        None => String::new(),
    };
    let resource = escape(path);
    Some(Bytes::from(format!(
        "{kept}{message}{fields}<Resource>{resource}</Resource><RequestId>{id}</RequestId>{END}"
    )))
}

pub(crate) fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

fn without_quotes(body: &Bytes) -> Option<Bytes> {
    const BEGIN: &str = "<ETag>";
    let text = std::str::from_utf8(body).ok()?;
    let (before, rest) = text.split_once(BEGIN)?;
    let (etag, after) = rest.split_once("</ETag>")?;
    let etag = etag.replace("&quot;", "").replace('"', "");
    Some(Bytes::from(format!("{before}{BEGIN}{etag}</ETag>{after}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::BodyExt;
    use s3s::s3_error;

    async fn text(answer: Response<Body>) -> String {
        let body = answer.into_body().collect().await.unwrap().to_bytes();
        String::from_utf8(body.to_vec()).unwrap()
    }

    #[tokio::test]
    async fn errors_name_the_cause_and_the_request() {
        let answer = finish(error_response(s3_error!(AccessDenied)), false, None, "/b/a&b", "ID");
        let length = answer.headers()[header::CONTENT_LENGTH].clone();
        let text = text(answer).await;
        let end = "<Error><Code>AccessDenied</Code><Message>Access Denied</Message>\
                   <Resource>/b/a&amp;b</Resource><RequestId>ID</RequestId></Error>";
        assert!(text.ends_with(end), "{text}");
        assert_eq!(length, text.len().to_string().as_str());
    }

    #[tokio::test]
    async fn head_and_not_modified_have_no_body() {
        for (error, is_head) in [(s3_error!(NoSuchKey), true), (s3_error!(NotModified), false)] {
            assert_eq!(text(finish(error_response(error), is_head, None, "/", "ID")).await, "");
        }
    }

    #[tokio::test]
    async fn attributes_have_a_plain_etag() {
        let document = "<A><ETag>&quot;ab-2&quot;</ETag><B/></A>".to_owned();
        let mut answer = Response::new(s3s::Body::from(document));
        answer.extensions_mut().insert(PlainEtag);
        let answer = finish(answer, false, None, "/", "ID");
        assert_eq!(text(answer).await, "<A><ETag>ab-2</ETag><B/></A>");
    }
}
