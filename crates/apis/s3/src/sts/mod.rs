//! Temporary credentials over AWS's security token service: a form that is posted to `/`.
//!
//! `AssumeRole` is offered to whoever has an access key, `AssumeRoleWithWebIdentity` to whoever has a token
//! of an identity provider that operators have added, and `AssumeRoleWithLDAPIdentity` to users of the LDAP
//! directory. There are no roles here: the credentials act for the
//! caller, within the session policy that they ask for. `GetCallerIdentity` needs a valid signature and no
//! permission. Everything else is refused by name.

mod answer;
mod form;

use crate::answers::escape;
use answer::{Issued, StsError, caller_identity, credentials};
use axum::body::Body;
use bytes::Bytes;
use form::{AssumeRole, Holder, LDAP_IDENTITY, WEB_IDENTITY, asks_for_identity};
use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{Method, Request, Response};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::Incoming;
use lakeport_gateway::{BODY_TIME_MAX, Gateway, Principal, RequestInfo, Resource, audit};
use lakeport_iam::Action;
use std::sync::Arc;

/// Largest form in bytes: a token of 20,000 characters, as AWS has it, a session policy of 2 KiB, three
/// times as long when encoded, and the ARNs and names that are sent beside it.
const FORM_MAX: usize = 32 * 1024;
/// Services that clients sign for.
const SERVICES: [&str; 2] = ["sts", "s3"];

enum Outcome {
    Issued(Box<Issued>),
    Identified(Box<Principal>),
}

#[derive(Clone)]
pub(crate) struct Sts {
    gateway: Arc<Gateway>,
}

impl Sts {
    pub(crate) fn new(gateway: Arc<Gateway>) -> Self {
        Self { gateway }
    }

    /// Whether a request is for this service: S3 has no form at the root that is not of several parts.
    pub(crate) fn takes<B>(request: &Request<B>) -> bool {
        const FORM: &str = "application/x-www-form-urlencoded";
        if *request.method() != Method::POST || request.uri().path() != "/" {
            return false;
        }
        if let Some(query) = request.uri().query() {
            return is_requested_by_query(query);
        }
        let kind = request.headers().get(CONTENT_TYPE);
        let kind = kind.and_then(|kind| kind.to_str().ok()).unwrap_or_default();
        let kind = kind.split(';').next().unwrap_or_default().trim();
        kind.eq_ignore_ascii_case(FORM)
    }

    /// Never fails: what goes wrong is an error document.
    pub(crate) async fn call(&self, request: Request<Incoming>) -> Response<Body> {
        let info = request.extensions().get::<RequestInfo>().copied();
        let id = info.map(|info| info.id.to_string()).unwrap_or_default();
        audit::login("sts:AssumeRole");
        let answer = match info {
            Some(info) => self.answer(&info, request).await,
            None => Err(StsError::internal()),
        };
        let (result, response) = match answer {
            Ok(Outcome::Issued(issued)) => ("issued", credentials(&issued, &id)),
            Ok(Outcome::Identified(caller)) => ("identified", caller_identity(&caller, &id)),
            Err(error) => {
                audit::reason(&error.code());
                (error.code(), error.into_response(&id))
            }
        };
        metrics::counter!("lakeport_sts_requests_total", "result" => result).increment(1);
        response
    }

    async fn answer(
        &self,
        info: &RequestInfo,
        request: Request<Incoming>,
    ) -> Result<Outcome, StsError> {
        let rate = self.gateway.issue_rate();
        rate.take(info.remote).map_err(StsError::throttled)?;
        let (parts, body) = request.into_parts();
        let body = Limited::new(body, FORM_MAX).collect();
        let body = tokio::time::timeout(BODY_TIME_MAX, body).await;
        let body = body.map_err(|_| StsError::invalid("timed out reading the request body"))?;
        let body = body.map_err(|error| {
            if error.is::<LengthLimitError>() {
                StsError::invalid(&format!(
                    "the request body exceeds the limit of {FORM_MAX} bytes"
                ))
            } else {
                StsError::invalid("the request body is incomplete")
            }
        });
        let body = body?.to_bytes();
        let form = parts.uri.query().map_or(&body[..], str::as_bytes);
        if asks_for_identity(form) {
            audit::login("sts:GetCallerIdentity");
            let caller = self.signer(info, &parts, &body).await?;
            audit::principal(&caller);
            return Ok(Outcome::Identified(Box::new(caller)));
        }
        let requested = AssumeRole::read(form)?;
        let (principal, action) = match &requested.holder {
            Holder::Caller => {
                let signer = self.signer(info, &parts, &body).await?;
                (signer, Action::AssumeRole)
            }
            Holder::Ldap { username, password } => {
                audit::login("sts:AssumeRoleWithLDAPIdentity");
                let user =
                    self.gateway.ldap_sign_in(username.expose(), password.expose(), info.remote);
                (user.await?, Action::AssumeRole)
            }
            Holder::WebIdentity { token, role_arn } => {
                audit::login("sts:AssumeRoleWithWebIdentity");
                let token = token.expose();
                let role_arn = role_arn.as_deref();
                let identity = self.gateway.web_identity(token, role_arn, info.remote);
                let identity = Principal::WebIdentity(identity.await?.with_rights()?);
                (identity, Action::AssumeRoleWithWebIdentity)
            }
        };
        let context = self.gateway.context(info);
        self.gateway.authorize(&principal, action, &Resource::Server, &context).await?;
        let policy = requested.policy.as_deref();
        let made = self.gateway.assume_role(&principal, requested.ttl, policy);
        Ok(Outcome::Issued(Box::new(Issued {
            made: made.await?,
            identity: principal.web_identity().cloned(),
            is_ldap: principal.is_ldap_sign_in(),
        })))
    }

    /// Who has signed a request.
    async fn signer(
        &self,
        info: &RequestInfo,
        parts: &Parts,
        body: &Bytes,
    ) -> Result<Principal, StsError> {
        let signer = self.gateway.verify_sigv4_with_body(parts, body, &SERVICES);
        signer.await.map_err(|error| {
            let error = StsError::from(error);
            if error.is_refusal() {
                self.gateway.issue_rate().refused(info.remote);
            }
            error
        })
    }
}

/// MinIO's client for Python sends the form in the query, but only for these actions.
fn is_requested_by_query(query: &str) -> bool {
    let mut parameters = query.split('&');
    parameters.any(|parameter| {
        matches!(parameter.strip_prefix("Action="), Some(WEB_IDENTITY | LDAP_IDENTITY))
    })
}
