//! Errors of the engine and the gateway as S3 errors: the one place.

use crate::convert::timestamp;
use crate::headers::format_date;
use crate::protection::Protected;
use lakeport_diagnostics::{Code, Diagnostic};
use lakeport_env::Mutant;
use lakeport_gateway::{AuthError, Denied};
use lakeport_object::{BodyError, DeleteMarker, Error, KmsError, PartsProblem};
use lakeport_types::{ErrorClass, HasClass};
use s3s::{S3Error, S3ErrorCode, s3_error};

pub(crate) fn from_auth(error: AuthError) -> S3Error {
    match error {
        AuthError::UnknownKey => s3_error!(InvalidAccessKeyId),
        AuthError::SignatureMismatch => s3_error!(SignatureDoesNotMatch),
        AuthError::TimeSkewed => s3_error!(RequestTimeTooSkewed),
        AuthError::Unavailable(_)
        | AuthError::ProviderUnreachable
        | AuthError::StaleStandby
        | AuthError::TooMany { .. } => {
            slow_down("authentication is temporarily unavailable, try again")
        }
        AuthError::Malformed(what) => S3Error::with_message(S3ErrorCode::InvalidRequest, what),
        AuthError::TooLarge { .. } => {
            S3Error::with_message(S3ErrorCode::MaxMessageLengthExceeded, error.to_string())
        }
        AuthError::Sealed(_) | AuthError::Unreadable(_) => {
            tracing::error!(%error, "authentication failed with an internal error");
            s3_error!(InternalError)
        }
        // Clients renew temporary credentials on these two. That a presigned URL is too old is
        // reported elsewhere.
        AuthError::Expired => s3_error!(ExpiredToken, "The provided token has expired."),
        AuthError::InvalidToken => {
            s3_error!(InvalidToken, "The provided token is malformed or otherwise invalid.")
        }
        AuthError::Restricted { .. } | AuthError::Rejected(_) | AuthError::WrongIngress(_) => {
            S3Error::with_message(S3ErrorCode::AccessDenied, error.to_string())
        }
        AuthError::Missing | AuthError::Withdrawn => s3_error!(AccessDenied),
    }
}

/// Why somebody may not delete a file who may delete everything, and what to do.
const OF_TABLE: &str = " This object belongs to a table of the Iceberg catalog, which would be damaged. Drop the table, with purge to \
 delete its files too; or use credentials whose policy allows s3tables:DeleteTable on it, or s3:DeleteObject on \
 its own folder.";

/// Not allowed. The action and the resource are named as the client has asked for them.
pub(crate) fn from_denied(denied: Denied) -> S3Error {
    if denied.is_unavailable {
        return slow_down("permissions can't be checked now, try again");
    }
    let hint = if denied.is_of_table { OF_TABLE } else { "" };
    // A key may have characters that no XML document can have.
    let message = format!("Access Denied: {denied}.{hint}").replace(char::is_control, "\u{fffd}");
    // The protection of a table's file has its own remedy, and also refuses root.
    let cause = (!denied.is_of_table).then(|| Diagnostic::from(Code::DeniedByPolicy));
    access_denied(message, cause.as_slice())
}

fn access_denied(message: String, diagnostics: &[Diagnostic]) -> S3Error {
    let mut error = S3Error::with_message(S3ErrorCode::AccessDenied, message);
    if !diagnostics.is_empty() {
        let mut headers = http::HeaderMap::new();
        lakeport_diagnostics::header::insert(&mut headers, diagnostics);
        error.set_headers(headers);
    }
    error
}

/// An object that delete protection keeps.
pub(crate) fn from_protected(protected: Protected) -> S3Error {
    let diagnostic = match &protected {
        Protected::Needed(table) | Protected::Unreadable(table, _) => {
            Some(Diagnostic::inline(table.code()))
        }
        Protected::Committed(_) | Protected::MayBeCommitted(_) => None,
        Protected::Unavailable => {
            return slow_down("delete protection can't be checked now, try again");
        }
    };
    metrics::counter!("lakeport_s3_protected_objects_total").increment(1);
    let message = protected.to_string().replace(char::is_control, "\u{fffd}");
    access_denied(message, diagnostic.as_slice())
}

pub(crate) fn slow_down(message: &'static str) -> S3Error {
    let mut error = S3Error::with_message(S3ErrorCode::ServiceUnavailable, message);
    let mut headers = http::HeaderMap::new();
    headers.insert(http::header::RETRY_AFTER, http::HeaderValue::from_static("1"));
    error.set_headers(headers);
    error
}

pub(crate) fn custom(code: &str, status: u16, message: String) -> S3Error {
    let mut error = S3Error::with_message(S3ErrorCode::Custom(code.into()), message);
    if let Ok(status) = http::StatusCode::from_u16(status) {
        error.set_status_code(status);
    }
    error
}

fn with_headers(mut error: S3Error, pairs: &[(&'static str, String)]) -> S3Error {
    let mut headers = http::HeaderMap::new();
    for (name, value) in pairs {
        if let Ok(value) = http::HeaderValue::from_str(value) {
            headers.insert(*name, value);
        }
    }
    error.set_headers(headers);
    error
}

pub(crate) fn from_engine(error: Error) -> S3Error {
    let message = error.to_string();
    match error {
        Error::NoSuchBucket { .. } => {
            s3_error!(NoSuchBucket, "The specified bucket does not exist")
        }
        Error::BucketExists { .. } => s3_error!(BucketAlreadyExists),
        Error::BucketNotEmpty { .. } => s3_error!(BucketNotEmpty),
        Error::NoSuchKey { marker } => {
            with_marker(s3_error!(NoSuchKey, "The specified key does not exist."), marker)
        }
        Error::NoSuchVersion => s3_error!(NoSuchVersion),
        Error::IsDeleteMarker { marker } => with_marker(s3_error!(MethodNotAllowed), Some(marker)),
        Error::NoSuchUpload => s3_error!(NoSuchUpload),
        Error::PreconditionFailed => s3_error!(PreconditionFailed),
        Error::NotModified { etag, modified } => {
            let modified = format_date(&timestamp(modified)).unwrap_or_default();
            let headers = [("etag", format!("\"{etag}\"")), ("last-modified", modified)];
            with_headers(s3_error!(NotModified), &headers)
        }
        Error::RangeNotSatisfiable { size } => {
            with_headers(s3_error!(InvalidRange), &[("content-range", format!("bytes */{size}"))])
        }
        Error::NoSuchPart { .. } => custom("InvalidPartNumber", 416, message),
        Error::Parts(problem) => from_parts(problem),
        Error::TooLarge { .. } => S3Error::with_message(S3ErrorCode::EntityTooLarge, message),
        Error::WrongLength { .. } => S3Error::with_message(S3ErrorCode::IncompleteBody, message),
        Error::DigestMismatch { .. } => S3Error::with_message(S3ErrorCode::BadDigest, message),
        Error::Body(error) => from_body(error),
        Error::InvalidRequest { .. } => S3Error::with_message(S3ErrorCode::InvalidRequest, message),
        Error::StaleRevision => S3Error::with_message(S3ErrorCode::OperationAborted, message),
        Error::SourceGone => {
            slow_down("the copy source was replaced or deleted during the copy, try again")
        }
        Error::Unavailable { .. } => {
            tracing::warn!(%message, "request refused");
            slow_down("a quorum is not available now, try again")
        }
        Error::OutcomeUnknown { .. } if Mutant::UnknownAsRefused.is_on() => {
            s3_error!(PreconditionFailed)
        }
        Error::OutcomeUnknown { .. } => {
            tracing::warn!(%message, "outcome unknown");
            slow_down("the outcome of the request is unknown: it may or may not have taken effect")
        }
        Error::Busy { .. } => {
            let mut error = slow_down("too many concurrent requests, reduce the request rate");
            error.set_code(S3ErrorCode::SlowDown);
            error
        }
        Error::Locked { .. } | Error::ReadOnly => {
            S3Error::with_message(S3ErrorCode::AccessDenied, format!("Access Denied: {message}."))
        }
        Error::LockNeedsVersioning => custom("InvalidBucketState", 409, message),
        Error::QuotaExceeded => custom("QuotaExceeded", 403, message),
        Error::Kms(error) => from_kms(&error),
        Error::OutOfSpace => custom("XLakeportStorageFull", 507, message),
        Error::Corrupt { .. } => {
            tracing::error!(%message, "request failed");
            s3_error!(
                InternalError,
                "The object's data is lost or damaged. Upload the object again, or delete it."
            )
        }
        Error::Internal { .. } => {
            tracing::error!(%message, "request failed");
            s3_error!(InternalError)
        }
    }
}

fn with_marker(error: S3Error, marker: Option<DeleteMarker>) -> S3Error {
    match marker {
        Some(marker) => with_headers(
            error,
            &[("x-amz-delete-marker", "true".to_owned()), ("x-amz-version-id", marker.version_id)],
        ),
        None => error,
    }
}

fn from_kms(error: &KmsError) -> S3Error {
    match error {
        KmsError::Missing(_) => {
            tracing::warn!(%error, "request refused");
            slow_down("a master key that the store needs is missing: see `lakeport admin kms list`")
        }
        KmsError::NoSuchKey(_) | KmsError::Forgotten(_) => {
            custom("KMS.NotFoundException", 400, error.to_string())
        }
        KmsError::InvalidName | KmsError::Exists(_) => {
            S3Error::with_message(S3ErrorCode::InvalidArgument, error.to_string())
        }
        KmsError::Unavailable(_) => {
            tracing::warn!(%error, "request refused");
            slow_down("the KMS is unavailable, try again; the server's log has the cause")
        }
    }
}

fn from_parts(problem: PartsProblem) -> S3Error {
    let code = match problem {
        PartsProblem::Invalid => S3ErrorCode::InvalidPart,
        PartsProblem::Order => S3ErrorCode::InvalidPartOrder,
        PartsProblem::TooSmall => S3ErrorCode::EntityTooSmall,
        PartsProblem::TooMany => S3ErrorCode::InvalidArgument,
        PartsProblem::WrongSize => S3ErrorCode::InvalidRequest,
    };
    S3Error::with_message(code, problem.to_string())
}

pub(crate) fn from_body(error: BodyError) -> S3Error {
    let message = error.to_string();
    let code = match &error {
        BodyError::ClientGone => S3ErrorCode::IncompleteBody,
        BodyError::Idle => S3ErrorCode::RequestTimeout,
        BodyError::Malformed { .. } => S3ErrorCode::IncompleteBody,
        BodyError::TooLarge => S3ErrorCode::EntityTooLarge,
        BodyError::TooSmall => S3ErrorCode::EntityTooSmall,
        BodyError::BadSignature => S3ErrorCode::SignatureDoesNotMatch,
        BodyError::NotAllowed => S3ErrorCode::AccessDenied,
        BodyError::Unconfirmed => return slow_down("permissions can't be checked now, try again"),
        BodyError::NotAsSigned => {
            return custom("XAmzContentSHA256Mismatch", 400, message);
        }
        BodyError::Source { .. } if error.class() == ErrorClass::Unavailable => {
            return slow_down("the copy source can't be read now, try again");
        }
        BodyError::Source { .. } => S3ErrorCode::InternalError,
    };
    S3Error::with_message(code, message)
}

/// The message of an error that was raised with a code alone, here or in `s3s`.
pub(crate) fn default_message(code: &str) -> &'static str {
    match code {
        "AccessDenied" => "Access Denied",
        "BucketAlreadyExists" => {
            "The bucket name belongs to another user. Choose a different name."
        }
        "BucketNotEmpty" => {
            "The bucket is not empty. Delete all object versions and delete markers first."
        }
        "IncompleteBody" => "The body is shorter than its Content-Length.",
        "InternalError" => "The server failed. Try again, or search its log for the request id.",
        "InvalidAccessKeyId" => {
            "The access key does not exist, is disabled, or lacks its session token."
        }
        "InvalidBucketName" => {
            "A bucket name has 3 to 63 lowercase letters, digits, dots and hyphens."
        }
        "InvalidPart" => "A part was not found, or its ETag does not match.",
        "InvalidRange" => "The requested range is not satisfiable",
        "InvalidURI" => "The URI could not be parsed. Percent-encode it as UTF-8.",
        "KeyTooLongError" => "The key is longer than 1024 bytes.",
        "MalformedXML" => "The XML you provided was not well-formed or does not match the schema.",
        "MaxMessageLengthExceeded" => "The request is too large.",
        "MethodNotAllowed" => "The specified method is not allowed against this resource.",
        "MissingContentLength" => "You must provide the Content-Length header.",
        "MissingRequestBodyError" => "The request body is empty.",
        "NoSuchBucket" => "The specified bucket does not exist",
        "NoSuchUpload" => "The upload does not exist. It may have been aborted or completed.",
        "NoSuchVersion" => "The specified version does not exist.",
        "PreconditionFailed" => "At least one of the pre-conditions you specified did not hold",
        "RequestTimeTooSkewed" => {
            "The request time is more than 15 minutes from the server time. Check both clocks."
        }
        "SignatureDoesNotMatch" => {
            "The request signature we calculated does not match the signature you provided. Check your \
             secret key, and that no proxy changes the host, path or signed headers."
        }
        _ => "The request failed.",
    }
}
