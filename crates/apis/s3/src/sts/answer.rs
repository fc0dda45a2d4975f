//! Answers of the security token service, in AWS's form.

use super::escape;
use super::form::{LDAP_IDENTITY, WEB_IDENTITY};
use axum::body::Body;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderValue, Response, StatusCode};
use lakeport_gateway::{
    AuthError, Denied, LdapError, Principal, SessionError, TemporaryCredentials, WebIdentity,
    WebIdentityError,
};
use lakeport_iam::ACCOUNT;
use lakeport_types::{ErrorClass, HasClass};
use std::time::Duration;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

const NAMESPACE: &str = "https://sts.amazonaws.com/doc/2011-06-15/";

/// Credentials, and their holder's identity if an identity provider asserted one.
#[derive(Debug)]
pub(super) struct Issued {
    pub(super) made: TemporaryCredentials,
    pub(super) identity: Option<WebIdentity>,
    pub(super) is_ldap: bool,
}

/// The credentials, for the client's eyes only.
pub(super) fn credentials(issued: &Issued, id: &str) -> Response<Body> {
    let Issued { made, identity, is_ldap } = issued;
    let secs = i64::try_from(made.expires.secs()).unwrap_or(i64::MAX);
    let expires = OffsetDateTime::from_unix_timestamp(secs).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let expires = expires.format(&Rfc3339).unwrap_or_default();
    let (action, holder) = match identity {
        Some(identity) => (WEB_IDENTITY, identity_xml(identity)),
        None if *is_ldap => (LDAP_IDENTITY, String::new()),
        None => ("AssumeRole", String::new()),
    };
    let text = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n\
         <{action}Response xmlns=\"{NAMESPACE}\"><{action}Result><Credentials>\
         <AccessKeyId>{}</AccessKeyId><SecretAccessKey>{}</SecretAccessKey>\
         <SessionToken>{}</SessionToken><Expiration>{expires}</Expiration>\
         </Credentials>{holder}</{action}Result>\
         <ResponseMetadata><RequestId>{id}</RequestId></ResponseMetadata></{action}Response>",
        made.access_key,
        made.secret_key.expose(),
        made.session_token.expose(),
    );
    document(StatusCode::OK, text)
}

/// The response to `GetCallerIdentity`. Temporary credentials report their holder.
pub(super) fn caller_identity(caller: &Principal, id: &str) -> Response<Body> {
    let name = escape(&caller.name());
    let resource = if caller.acts_for_root() { "root".to_owned() } else { format!("user/{name}") };
    let text = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n\
         <GetCallerIdentityResponse xmlns=\"{NAMESPACE}\"><GetCallerIdentityResult>\
         <Arn>arn:aws:iam::{ACCOUNT}:{resource}</Arn><UserId>{name}</UserId><Account>{ACCOUNT}</Account>\
         </GetCallerIdentityResult><ResponseMetadata><RequestId>{id}</RequestId></ResponseMetadata>\
         </GetCallerIdentityResponse>"
    );
    document(StatusCode::OK, text)
}

fn identity_xml(identity: &WebIdentity) -> String {
    format!(
        "<SubjectFromWebIdentityToken>{}</SubjectFromWebIdentityToken>\
         <Audience>{}</Audience><Provider>{}</Provider>",
        escape(identity.subject()),
        escape(identity.audience()),
        escape(&identity.issuer),
    )
}

fn document(status: StatusCode, text: String) -> Response<Body> {
    let mut response = Response::new(Body::from(text));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/xml"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

#[derive(Debug)]
pub(super) struct StsError {
    status: StatusCode,
    code: &'static str,
    message: String,
    retry_after: Option<Duration>,
}

impl StsError {
    fn new(status: StatusCode, code: &'static str, message: impl Into<String>) -> Self {
        let retry_after =
            (status == StatusCode::SERVICE_UNAVAILABLE).then_some(Duration::from_secs(1));
        Self { status, code, message: message.into(), retry_after }
    }

    pub(super) fn internal() -> Self {
        let status = StatusCode::INTERNAL_SERVER_ERROR;
        Self::new(status, "InternalFailure", "internal error: see the server log")
    }

    pub(super) fn invalid(message: &str) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "ValidationError", message)
    }

    pub(super) fn not_offered(parameter: &str) -> Self {
        // The name is the client's, and may be long.
        let name: String = parameter.chars().take(64).collect();
        Self::invalid(&format!("the parameter {name} is not supported"))
    }

    pub(super) fn unknown_action(action: &str) -> Self {
        let action: String = action.chars().take(64).collect();
        let message = format!("the action '{action}' is not supported, or not with this Version");
        Self::new(StatusCode::BAD_REQUEST, "InvalidAction", message)
    }

    pub(super) fn throttled(retry_after: Duration) -> Self {
        let message = "too many requests from this address";
        let error = Self::new(StatusCode::TOO_MANY_REQUESTS, "Throttling", message);
        Self { retry_after: Some(retry_after), ..error }
    }

    /// The code that clients go by, and the label of the metric.
    pub(super) fn code(&self) -> &'static str {
        self.code
    }

    /// Whether an identity was claimed and not proven.
    pub(super) fn is_refusal(&self) -> bool {
        self.status == StatusCode::FORBIDDEN
    }

    pub(super) fn into_response(self, id: &str) -> Response<Body> {
        let blame = if self.status.is_server_error() { "Receiver" } else { "Sender" };
        let code = self.code;
        let message = escape(&self.message);
        let text = format!(
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n\
             <ErrorResponse xmlns=\"{NAMESPACE}\"><Error><Type>{blame}</Type><Code>{code}</Code>\
             <Message>{message}</Message></Error><RequestId>{id}</RequestId></ErrorResponse>"
        );
        let mut response = document(self.status, text);
        if let Some(wait) = self.retry_after {
            let wait = HeaderValue::from(wait.as_secs());
            response.headers_mut().insert(RETRY_AFTER, wait);
        }
        response
    }
}

impl From<AuthError> for StsError {
    fn from(error: AuthError) -> Self {
        let message = error.to_string();
        let forbidden = |code| Self::new(StatusCode::FORBIDDEN, code, message.clone());
        match error {
            AuthError::TooMany { retry_after } => Self::throttled(retry_after),
            AuthError::Missing => forbidden("MissingAuthenticationToken"),
            AuthError::UnknownKey | AuthError::InvalidToken => forbidden("InvalidClientTokenId"),
            AuthError::SignatureMismatch => forbidden("SignatureDoesNotMatch"),
            AuthError::TimeSkewed => forbidden("RequestTimeTooSkewed"),
            AuthError::Expired => forbidden("ExpiredToken"),
            AuthError::Malformed(_) => {
                Self::new(StatusCode::BAD_REQUEST, "IncompleteSignature", message)
            }
            error if error.class() == ErrorClass::Unavailable => {
                Self::new(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable", message)
            }
            error => {
                tracing::error!(%error, "authentication failed with an internal error");
                Self::internal()
            }
        }
    }
}

impl From<Denied> for StsError {
    fn from(denied: Denied) -> Self {
        if denied.is_unavailable {
            let message = "permissions can't be checked now, try again";
            Self::new(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable", message)
        } else {
            Self::new(StatusCode::FORBIDDEN, "AccessDenied", denied.to_string())
        }
    }
}

impl From<SessionError> for StsError {
    fn from(error: SessionError) -> Self {
        let message = error.to_string();
        let (status, code) = match error {
            SessionError::Holder(error) => return error.into(),
            SessionError::NotAllowed => (StatusCode::FORBIDDEN, "AccessDenied"),
            SessionError::Ttl | SessionError::NameTooLong => {
                (StatusCode::BAD_REQUEST, "ValidationError")
            }
            SessionError::PolicyTooLarge { .. } | SessionError::IdentityTooLong => {
                (StatusCode::BAD_REQUEST, "PackedPolicyTooLarge")
            }
            SessionError::Policy(_) => (StatusCode::BAD_REQUEST, "MalformedPolicyDocument"),
        };
        Self::new(status, code, message)
    }
}

impl From<LdapError> for StsError {
    fn from(error: LdapError) -> Self {
        let message = error.to_string();
        let (status, code) = match error {
            LdapError::NotConfigured => (StatusCode::BAD_REQUEST, "InvalidAction"),
            // As for OpenID providers. After a 503, a load balancer would take this node for failed.
            LdapError::Config(_) | LdapError::StatusHidden(_) | LdapError::Unavailable(_) => {
                (StatusCode::BAD_REQUEST, "IDPCommunicationError")
            }
            LdapError::InvalidCredentials | LdapError::Refused(_) => {
                (StatusCode::FORBIDDEN, "AccessDenied")
            }
            LdapError::NotRecorded(_) => (StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable"),
            LdapError::Auth(error) => return error.into(),
        };
        Self::new(status, code, message)
    }
}

impl From<WebIdentityError> for StsError {
    fn from(error: WebIdentityError) -> Self {
        let message = error.to_string();
        let (status, code) = match error {
            WebIdentityError::Invalid(_) => (StatusCode::BAD_REQUEST, "InvalidIdentityToken"),
            WebIdentityError::Expired => (StatusCode::BAD_REQUEST, "ExpiredTokenException"),
            // No error of ours: clients ask again on this code.
            WebIdentityError::ProviderUnreachable => {
                (StatusCode::BAD_REQUEST, "IDPCommunicationError")
            }
            WebIdentityError::NoRights(_) => (StatusCode::FORBIDDEN, "AccessDenied"),
            WebIdentityError::Unchecked(error) => return error.into(),
        };
        Self::new(status, code, message)
    }
}
