//! Turns what an S3 store answers into errors, and carries those through `object_store`.

use super::transport::Request;
use crate::ClientError;
use crate::store::Store;
use lakeport_types::error_chain;
use object_store::client::{HttpError, HttpErrorKind};
use parking_lot::Mutex;
use reqwest::Method;
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct S3Error {
    pub(super) code: String,
    #[serde(default)]
    pub(super) message: String,
}

/// Our own error inside one of `object_store`, which only lends its causes.
#[derive(Debug, thiserror::Error)]
#[error("the request failed")]
struct Carried(Mutex<Option<ClientError>>);

impl S3Error {
    pub(super) fn denied() -> ClientError {
        ClientError::refused(403, "AccessDenied", "Access denied")
    }

    pub(super) fn with_status(self, status: u16) -> ClientError {
        ClientError::refused(status, &self.code, &self.message)
    }
}

/// The error that a response body holds, if it is one.
pub(super) fn error_in(status: u16, body: &[u8]) -> Option<ClientError> {
    let error: S3Error = quick_xml::de::from_reader(body).ok()?;
    Some(error.with_status(status))
}

/// The error in a response with the status 200, if another try may succeed.
pub(super) fn transient_error_in(body: &[u8]) -> Option<ClientError> {
    let error: S3Error = quick_xml::de::from_reader(body).ok()?;
    match error.code.as_str() {
        "InternalError" => Some(error.with_status(500)),
        "SlowDown" | "ServiceUnavailable" => Some(error.with_status(503)),
        _ => None,
    }
}

/// The error of a response with an error status. One to HEAD has no document.
pub(super) fn refusal(store: &Store, status: u16, body: &[u8]) -> ClientError {
    if !(store.is_external() && body.is_empty()) {
        return error_in(status, body).unwrap_or_else(|| store.foreign(status, body));
    }
    let code = match status {
        301 => "PermanentRedirect",
        400 => "BadRequest",
        403 => "AccessDenied",
        404 => "NoSuchKey",
        412 => "PreconditionFailed",
        500 => "InternalError",
        503 => "ServiceUnavailable",
        _ => "InvalidResponse",
    };
    ClientError::refused(status, code, "")
}

/// Adds the request and a remedy to the error of an external store, whose own messages name neither.
pub(super) fn name_request(store: &Store, request: &Request, error: ClientError) -> ClientError {
    let prefix = request.query.iter().find(|(name, _)| name == "prefix");
    let what = match prefix {
        Some((_, prefix)) => {
            format!("the listing of {}/{prefix}", request.path().trim_end_matches('/'))
        }
        None => format!("{} {}", request.method, request.path()),
    };
    match error {
        _ if !store.is_external() => error,
        ClientError::Network { url, cause } => {
            ClientError::Network { url, cause: format!("{cause}, in {what}") }
        }
        ClientError::Refused { status, code, message, remedy, .. } => {
            let url = &store.alias().url;
            let answered = format!("{url} answered {what} with {status} {code}");
            let says_more = !message.is_empty() && message != code;
            let message = if says_more { format!("{answered}: {message}") } else { answered };
            let is_read = matches!(request.method, Method::GET | Method::HEAD);
            let remedy = remedy_of(status, &code, is_read).unwrap_or(&remedy);
            ClientError::refused(status, &code, &message).with_remedy(remedy)
        }
        other => other,
    }
}

fn remedy_of(status: u16, code: &str, is_read: bool) -> Option<&'static str> {
    Some(match (status, code) {
        (
            _,
            "AuthorizationHeaderMalformed" | "InvalidRegion" | "IllegalLocationConstraintException",
        ) => {
            "name the bucket's region: pass --source-region NAME to `table mirror`, or --region NAME to `alias set`"
        }
        (301 | 307, _) => "set the alias to the endpoint of the bucket's region",
        (_, "BadRequest" | "InvalidRequest") if is_read => {
            "objects with SSE-C can't be copied; for others, name the bucket's region: pass --source-region NAME to \
             `table mirror`, or --region NAME to `alias set`"
        }
        (_, "AccessDenied") if is_read => {
            "give the alias's key s3:GetObject and s3:ListBucket; for a bucket with Requester Pays, pass --requester-pays \
             to `alias set`"
        }
        (_, "InvalidObjectState") => {
            "restore the object from its archive, and run the command again"
        }
        (_, "NoSuchBucket") => "check the bucket's name; `lakeport ls ALIAS` lists the buckets",
        (429 | 503, _) => {
            "the store stayed busy through all retries: run the command again, with a lower --parallel if it has one"
        }
        (500 | 502 | 504, _) => {
            "the store failed in all retries: check its log, and run the command again"
        }
        _ => return None,
    })
}

/// `object_store` retries an error of the kind `Request`, and never an `Unknown` one.
pub(super) fn carry(kind: HttpErrorKind, error: ClientError) -> HttpError {
    HttpError::new(kind, Carried(Mutex::new(Some(error))))
}

/// The error that was carried, or else what `object_store` found wrong with a response.
pub(super) fn explain(store: &Store, error: &object_store::Error) -> ClientError {
    let carried = error_chain(error).find_map(|cause| cause.downcast_ref::<Carried>());
    let carried = carried.and_then(|carried| carried.0.lock().take());
    carried.unwrap_or_else(|| store.foreign(200, error.to_string().as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_s3() {
        let text = "<?xml version=\"1.0\"?><Error><Code>NoSuchBucket</Code>\
                    <Message>a &lt;b&gt; &amp;amp;</Message></Error>";
        let error = error_in(404, text.as_bytes()).unwrap();
        assert_eq!((error.exit_code(), error.to_string()), (5, "a <b> &amp;".to_owned()));
        for other in ["<CompleteMultipartUploadResult/>", "", "Bad Gateway"] {
            assert!(error_in(200, other.as_bytes()).is_none(), "{other}");
        }
    }

    #[test]
    fn only_a_whole_response_fails_late() {
        let error = "<Error><Code>SlowDown</Code></Error>";
        assert_eq!(transient_error_in(error.as_bytes()).unwrap().exit_code(), 3);
        let of_one_key = format!("<DeleteResult>{error}</DeleteResult>");
        for other in [of_one_key.as_str(), "<Error><Code>InvalidPart</Code></Error>"] {
            assert!(transient_error_in(other.as_bytes()).is_none(), "{other}");
        }
    }
}
