//! Authentication of S3 requests: Signature Version 4 and 2, in the header or in the query.
//!
//! `s3s` never sees a signature. Both versions look up their key with [`Gateway::credential`], so
//! revocation and session tokens work the same for both.

mod form;
mod v2;
mod v4;

pub(crate) use v4::ChunkVerifier;

use crate::error::from_auth;
use crate::query::{drop_placeholder_checksum, hoist, parameter};
use http::header::AUTHORIZATION;
use http::request::Parts;
use lakeport_gateway::sigv4::{KeyCache, session_token};
use lakeport_gateway::{ConsoleCaller, Credential, Gateway, Ingress, Principal};
use lakeport_types::BucketName;
use s3s::{S3Error, S3Result, s3_error};
use std::sync::Arc;

/// Who signed a request; kept in its extensions.
#[derive(Clone)]
pub(crate) struct Signer {
    pub(crate) principal: Principal,
    /// A presigned URL of version 2, whose holder can change most query parameters.
    pub(crate) is_v2_url: bool,
}

/// The head of a request whose signature is valid.
pub(crate) struct Authenticated {
    pub(crate) signer: Signer,
    /// Verifies signed chunks; only a version 4 `Authorization` header can have them.
    pub(crate) chunks: Option<ChunkVerifier>,
}

/// What a request addresses.
pub(crate) struct Target {
    /// The bucket that the host names.
    pub(crate) host_bucket: Option<String>,
    /// Whether it is a bucket, and not an object or the store.
    pub(crate) is_bucket: bool,
    /// The bucket of the host or the path, if that is a valid name.
    pub(crate) bucket: Option<BucketName>,
}

pub(crate) struct Authenticator {
    gateway: Arc<Gateway>,
    keys: KeyCache,
    accepts_v2: bool,
}

impl Authenticator {
    pub(crate) fn new(gateway: Arc<Gateway>, accepts_v2: bool) -> Self {
        Self { gateway, keys: KeyCache::new(), accepts_v2 }
    }

    /// Verifies the signature, moves the headers of the query into `parts.headers`, and removes the
    /// credentials from there. `None` for an anonymous request that no bucket policy can allow.
    pub(crate) async fn authenticate(
        &self,
        parts: &mut Parts,
        query: &[(String, String)],
        target: &Target,
    ) -> S3Result<Option<Authenticated>> {
        if let Some(console) = parts.extensions.get::<ConsoleCaller>() {
            let signer = Signer { principal: console.principal.clone(), is_v2_url: false };
            return Ok(Some(Authenticated { signer, chunks: None }));
        }
        let has = |name| parameter(query, name).is_some();
        let authorization = parts.headers.get(AUTHORIZATION);
        let (is_v2, is_url) = match authorization {
            _ if has("X-Amz-Signature") => (false, true),
            _ if has("AWSAccessKeyId") => (true, true),
            Some(value) => (value.as_bytes().starts_with(b"AWS "), false),
            None => {
                self.check_ingress(&Principal::Anonymous, parts)?;
                let Some(signer) = self.anonymous(target).await else {
                    return Ok(None);
                };
                hoist(query, &mut parts.headers)?;
                return Ok(Some(Authenticated { signer, chunks: None }));
            }
        };
        if is_v2 {
            self.check_v2()?;
        }
        // Version 4 signs the whole query. Version 2 signs these values as the headers they become.
        let hoisted = hoist(query, &mut parts.headers)?;
        let authenticated = if is_v2 {
            v2::verify(self, parts, query, target, is_url).await?
        } else {
            v4::verify(self, parts, query, &hoisted, is_url).await?
        };
        drop_placeholder_checksum(&hoisted, &mut parts.headers);
        parts.headers.remove(AUTHORIZATION);
        parts.headers.remove("x-amz-security-token");
        Ok(Some(authenticated))
    }

    async fn anonymous(&self, target: &Target) -> Option<Signer> {
        let is_admitted =
            Box::pin(self.gateway.admits_anonymous(target.bucket.as_ref()?.as_str())).await;
        is_admitted.then_some(Signer { principal: Principal::Anonymous, is_v2_url: false })
    }

    fn check_v2(&self) -> S3Result<()> {
        if self.accepts_v2 {
            Ok(())
        } else {
            Err(s3_error!(
                InvalidRequest,
                "Signature Version 2 is turned off on this server. Use AWS4-HMAC-SHA256; in boto3, \
                 Config(signature_version=\"s3v4\")."
            ))
        }
    }

    async fn credential(&self, access_key: &str, parts: &Parts) -> S3Result<Credential> {
        let token = session_token(&parts.headers, &[]).map_err(from_auth)?;
        if token.is_none() {
            // Recipients always have a token. The public listener does not even tell whether another key exists.
            self.check_ingress(&Principal::Anonymous, parts)?;
        }
        let credential = self.gateway.credential(access_key, token.as_deref());
        let credential = credential.await.map_err(from_auth)?;
        self.check_ingress(&credential.principal, parts)?;
        Ok(credential)
    }

    fn check_ingress(&self, principal: &Principal, parts: &Parts) -> S3Result<()> {
        self.gateway.check_ingress(principal, Ingress::of(&parts.extensions)).map_err(from_auth)
    }
}

fn expired() -> S3Error {
    s3_error!(AccessDenied, "Request has expired")
}
