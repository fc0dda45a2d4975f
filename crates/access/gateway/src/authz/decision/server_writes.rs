//! The server's own writes under a bucket's policy. They need no Allow, and obey a Deny that binds the server.

use super::{Check, Request};
use crate::authn::principal::Principal;
use crate::authz::authorize::Denied;
use crate::authz::resource::{Context, RequestKeys, Resource};
use crate::gateway::Gateway;
use futures::future::BoxFuture;
use lakeport_iam::Action;
use lakeport_metadata::Freshness;
use lakeport_object::{EncryptionTarget, Error, ServerWriteError, Sse, WritePolicy};
use std::sync::Arc;

const ALGORITHM: &str = "s3:x-amz-server-side-encryption";
const CUSTOMER: &str = "s3:x-amz-server-side-encryption-customer-algorithm";
const KMS_KEY: &str = "s3:x-amz-server-side-encryption-aws-kms-key-id";

/// What conditions see of a request with the headers for this encryption.
fn request_keys(sse: Option<&Sse>) -> RequestKeys {
    let mut keys = RequestKeys::default();
    if let Some(key) = sse.and_then(Sse::kms_key_name) {
        keys.values.push((ALGORITHM, "aws:kms".to_owned()));
        keys.values.push((KMS_KEY, key.to_owned()));
        keys.values.push((KMS_KEY, format!("arn:aws:kms:{key}")));
    }
    match sse {
        Some(Sse::Kms(id)) if !id.is_empty() => keys.values.push((KMS_KEY, id.clone())),
        Some(Sse::S3) => keys.values.push((ALGORITHM, "AES256".to_owned())),
        _ => {}
    }
    keys
}

fn unavailable(denied: Denied) -> ServerWriteError {
    let what = denied.reason;
    Error::Unavailable { what }.into()
}

impl Gateway {
    pub(super) async fn decide_for_server(&self, request: Request<'_>) -> Result<(), Denied> {
        let bucket = request.resource.bucket().unwrap_or_default();
        let Some(access) = self.bucket_access(bucket, Freshness::Confirmed).await? else {
            return Ok(());
        };
        let action = request.action.as_str();
        let context = request.context.of(request.principal);
        match access.policy.denies_server(action, &request.resource.arn(), &context) {
            Some(sid) => Err(Denied::because(&format!("statement {sid}"))),
            None => Ok(()),
        }
    }

    /// The statement that denies a write with these headers, if one does.
    async fn denial(
        &self,
        object: &Resource,
        headers: RequestKeys,
    ) -> Result<Option<String>, ServerWriteError> {
        let context = Context {
            now_ms: self.clock().wall().0,
            request: Some(Arc::new(headers)),
            ..Context::default()
        };
        let nobody = Principal::Anonymous;
        let request = Request::new(&nobody, Action::PutObject, object, &context);
        match self.decide(request.checking(Check::Server)).await {
            Ok(()) => Ok(None),
            Err(denied) if denied.is_unavailable => Err(unavailable(denied)),
            Err(denied) => Ok(Some(denied.reason)),
        }
    }

    /// What may take the place of `derived`. An own KMS key gives way only to one that the owner made the default.
    async fn stronger(
        &self,
        bucket: &str,
        derived: Option<&Sse>,
        target: &EncryptionTarget,
    ) -> Result<Vec<Sse>, ServerWriteError> {
        if derived.is_some_and(Sse::has_own_key) {
            let default = target.default.clone().filter(Sse::has_own_key);
            return Ok(default.into_iter().collect());
        }
        let access = self.bucket_access(bucket, Freshness::Confirmed).await;
        let access = access.map_err(unavailable)?;
        let named = access.iter().flat_map(|access| access.policy.kms_keys());
        let named = named.map(|id| Sse::Kms(id.to_owned()));
        let default = [Sse::S3, Sse::Kms(String::new())];
        Ok(default.into_iter().chain(named).collect())
    }
}

impl WritePolicy for Gateway {
    fn permit_customer_key<'a>(
        &'a self,
        bucket: &'a str,
        key: &'a str,
    ) -> BoxFuture<'a, Result<(), ServerWriteError>> {
        Box::pin(async move {
            let object = Resource::Object { bucket: bucket.to_owned(), key: key.to_owned() };
            let mut headers = RequestKeys::default();
            headers.values.push((CUSTOMER, "AES256".to_owned()));
            match self.denial(&object, headers).await? {
                Some(statement) => Err(ServerWriteError::Refused(format!(
                    "it has SSE-C, which {statement} of the policy of bucket '{bucket}' denies: change the policy, or choose \
                     another destination with --to"
                ))),
                None => Ok(()),
            }
        })
    }

    fn permitted<'a>(
        &'a self,
        bucket: &'a str,
        key: &'a str,
        derived: Option<Sse>,
        target: &'a EncryptionTarget,
    ) -> BoxFuture<'a, Result<Option<Sse>, ServerWriteError>> {
        Box::pin(async move {
            let object = Resource::Object { bucket: bucket.to_owned(), key: key.to_owned() };
            let Some(statement) = self.denial(&object, request_keys(derived.as_ref())).await?
            else {
                return Ok(derived);
            };
            // A policy may forbid the headers, so that nobody overrides the default.
            if target.is_implied(derived.as_ref())
                && self.denial(&object, request_keys(None)).await?.is_none()
            {
                return Ok(derived);
            }
            if target.required_key.is_none() {
                let stronger = self.stronger(bucket, derived.as_ref(), target).await?;
                for sse in stronger {
                    if self.denial(&object, request_keys(Some(&sse))).await?.is_none() {
                        return Ok(Some(sse));
                    }
                }
            }
            let how = match (&derived, derived.as_ref().and_then(Sse::kms_key_name)) {
                (_, Some(name)) => format!("with the KMS key '{name}'"),
                (Some(_), None) => "with SSE-S3".to_owned(),
                (None, None) => "with or without encryption".to_owned(),
            };
            Err(ServerWriteError::Refused(format!(
                "{statement} of the policy of bucket '{bucket}' denies writing the table's files {how}: change the policy, or \
                 make a KMS key that it allows the bucket's default encryption, or the table's key with `lakeport table encrypt set`"
            )))
        })
    }
}
