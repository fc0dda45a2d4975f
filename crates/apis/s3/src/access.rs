//! Authorisation of S3 requests: every operation is asked about before it is even parsed.
//!
//! `s3s` calls [`Access`] for each request, anonymous ones too. The principal is put into the
//! request, so that an operation that touches further objects can ask about those.

use crate::auth::Signer;
use crate::convert::names;
use crate::error::{from_denied, from_engine};
use crate::ops::find_upload;
use crate::query::{parameter, parameters};
use crate::request_keys::with_default_encryption;
use crate::supported::{Operation, not_implemented};
use crate::table_folders::is_folder_probe;
use crate::xml::Document;
use lakeport_gateway::{Allowed, Context, Gateway, Principal, RequestInfo, Resource};
use lakeport_iam::Action;
use lakeport_object::{BucketHandle, Engine, Sse, UploadEntry, UploadId};
use lakeport_types::{ErrorClass, HasClass};
use s3s::access::{S3Access, S3AccessContext};
use s3s::path::S3Path;
use s3s::{S3Request, S3Result, s3_error};
use std::sync::Arc;

/// The owner that a client expects the bucket to have.
const EXPECTED_OWNER: &str = "x-amz-expected-bucket-owner";

pub(crate) struct Access {
    pub(crate) gateway: Arc<Gateway>,
    pub(crate) engine: Engine,
}

/// Who asks, in the extensions of an authorised request.
#[derive(Clone)]
pub(crate) struct S3Caller {
    pub(crate) principal: Principal,
    pub(crate) context: Context,
}

impl S3Caller {
    /// Whether a response may include what needs this permission.
    pub(crate) async fn may(
        &self,
        gateway: &Gateway,
        action: Action,
        resource: &Resource,
        context: &Context,
    ) -> S3Result<bool> {
        let allowed = gateway.allows(&self.principal, action, resource, context);
        allowed.await.map_err(from_denied)
    }

    /// Of a request that went through [`Access`].
    pub(crate) fn of<T>(req: &S3Request<T>) -> S3Result<Self> {
        req.extensions.get::<Self>().cloned().ok_or_else(|| s3_error!(AccessDenied))
    }

    /// The context for a question about another object, or one version of it.
    pub(crate) fn context_of(&self, version_id: Option<&String>) -> Context {
        Context { version_id: version_id.cloned(), ..self.context.clone() }
    }

    /// Authorises a further action that the request implies.
    pub(crate) async fn authorize(
        &self,
        gateway: &Gateway,
        action: Action,
        resource: &Resource,
    ) -> S3Result<()> {
        gateway
            .authorize(&self.principal, action, resource, &self.context)
            .await
            .map_err(from_denied)
    }

    /// What the request was allowed to do to an object, for as long as its body is on its way.
    pub(crate) fn allowed(&self, action: Action, bucket: &str, key: &str) -> Allowed {
        Allowed {
            principal: self.principal.clone(),
            action,
            resource: Resource::Object { bucket: bucket.to_owned(), key: key.to_owned() },
            context: self.context.clone(),
        }
    }
}

#[async_trait::async_trait]
impl S3Access for Access {
    async fn check(&self, cx: &mut S3AccessContext<'_>) -> S3Result<()> {
        let Some(signer) = cx.extensions_mut().remove::<Signer>() else {
            return Err(s3_error!(AccessDenied, "Access Denied: the request has no credentials."));
        };
        let query = parameters(cx.uri());
        let operation = Operation::named(cx.s3_op().name());
        // First, because the action of a misrouted request would be the wrong one to ask about.
        if let Some(operation) = operation {
            operation.check_query(cx.method(), &query)?;
            if signer.is_v2_url {
                operation.check_v2_url(&query, cx.headers())?;
            }
        }
        let named = |name| parameter(&query, name).map(str::to_owned);
        let mut context = match cx.extensions_mut().get::<RequestInfo>() {
            Some(info) => self.gateway.context(info),
            None => Context::default(),
        };
        context.prefix = named("prefix");
        context.delimiter = named("delimiter");
        context.max_keys = parameter(&query, "max-keys").and_then(|n| n.parse().ok());
        context.version_id = named("versionId").filter(|id| !id.is_empty());
        context.over_s3 = true;
        let principal = signer.principal;
        if matches!(principal, Principal::Anonymous)
            && query.iter().any(|(name, _)| name.starts_with("response-"))
        {
            return Err(s3_error!(
                InvalidRequest,
                "An anonymous request can't override response headers. Sign it."
            ));
        }
        let upload = match parameter(&query, "uploadId") {
            Some(id) => Box::pin(self.upload(cx.s3_op().name(), cx.s3_path(), id)).await?,
            None => None,
        };
        let document = cx.extensions_mut().get::<Document>().cloned();
        let keys = crate::request_keys::of(
            cx.s3_op().name(),
            cx.headers(),
            document.as_ref(),
            upload.as_ref(),
            context.now_ms,
        );
        let sets_tags = upload.is_none() && !keys.tags.is_empty();
        context.request = Some(Arc::new(keys));
        let resource = resource_of(cx.s3_path());
        if let Some(upload) = upload {
            if let Some(sse) = upload.encryption.as_ref().and_then(Sse::of) {
                context =
                    Box::pin(self.context_of_part(&principal, &resource, context, &sse)).await?;
            }
            cx.extensions_mut().insert(upload);
        }
        // Operations that are not implemented share one action, so that a caller who may do nothing
        // learns only that.
        let action = operation.map_or(Some(Action::UnsupportedS3), |operation| {
            operation.action(context.version_id.is_some())
        });
        if cx.s3_op().name() == "HeadObject"
            && Box::pin(is_folder_probe(&self.gateway, &principal, &resource, &context)).await?
        {
            return Err(s3_error!(NoSuchKey));
        }
        if let Some(action) = action {
            self.gateway
                .authorize(&principal, action, &resource, &context)
                .await
                .map_err(from_denied)?;
            if sets_tags && action == Action::PutObject {
                self.gateway
                    .refuse_if_denied(&principal, Action::PutObjectTagging, &resource, &context)
                    .await
                    .map_err(from_denied)?;
            }
        }
        if let Some(expected) = cx.headers().get(EXPECTED_OWNER)
            && let Some(bucket) = cx.s3_path().get_bucket_name()
        {
            check_owner(&self.engine, bucket, expected).await?;
        }
        let operation = operation.ok_or_else(|| not_implemented(cx.s3_op().name()))?;
        operation.check_headers(cx.method(), cx.headers())?;
        cx.extensions_mut().insert(S3Caller { principal, context });
        Ok(())
    }
}

impl Access {
    /// A part is allowed if a request that creates an upload with its encryption is.
    async fn context_of_part(
        &self,
        principal: &Principal,
        resource: &Resource,
        context: Context,
        encryption: &Sse,
    ) -> S3Result<Context> {
        let allows = async |context: &Context| {
            let gateway = &self.gateway;
            let allowed = gateway.allows(principal, Action::PutObject, resource, context);
            allowed.await.map_err(from_denied)
        };
        let (Resource::Object { bucket, key }, Some(keys), false) =
            (resource, context.request.clone(), allows(&context).await?)
        else {
            return Ok(context);
        };
        let bucket = self.engine.bucket(&names::bucket(bucket)?).await;
        let bucket = bucket.map_err(from_engine)?;
        let defaults = self.engine.encryption_target(&bucket, key).await;
        for keys in with_default_encryption(&keys, encryption, &defaults.map_err(from_engine)?) {
            let other = Context { request: Some(Arc::new(keys)), ..context.clone() };
            if allows(&other).await? {
                return Ok(other);
            }
        }
        Ok(context)
    }

    /// The upload that a request adds to or completes. If there is none, the operation says so after authorisation.
    async fn upload(
        &self,
        operation: &str,
        path: &S3Path,
        id: &str,
    ) -> S3Result<Option<UploadEntry>> {
        let (
            "UploadPart" | "UploadPartCopy" | "CompleteMultipartUpload",
            S3Path::Object { bucket, key },
        ) = (operation, path)
        else {
            return Ok(None);
        };
        let id = names::upload(id);
        let (Ok(bucket), Ok(key), Ok(id)) = (names::bucket(bucket), names::key(key), id) else {
            return Ok(None);
        };
        let found = async {
            find_upload(&self.engine, &self.engine.bucket(&bucket).await?, &key, UploadId(id)).await
        };
        match found.await {
            Err(error) if error.class() == ErrorClass::NotFound => Ok(None),
            found => found.map(Some).map_err(from_engine),
        }
    }
}

/// Whether a client names the user who owns a bucket, or the account that all users are in.
pub(crate) fn is_owner(bucket: &BucketHandle, expected: &[u8]) -> bool {
    expected == bucket.owner.as_bytes() || expected == lakeport_iam::ACCOUNT.as_bytes()
}

/// Refuses when a bucket belongs to somebody else than the client believes.
pub(crate) async fn check_owner(
    engine: &Engine,
    bucket: &str,
    expected: &http::HeaderValue,
) -> S3Result<()> {
    let name = names::bucket(bucket).map_err(|_| s3_error!(NoSuchBucket))?;
    let found = engine.bucket(&name).await.map_err(from_engine)?;
    if is_owner(&found, expected.as_bytes()) {
        Ok(())
    } else {
        Err(s3_error!(AccessDenied, "Access Denied."))
    }
}

fn resource_of(path: &S3Path) -> Resource {
    match path {
        S3Path::Root => Resource::Server,
        S3Path::Bucket { bucket } => Resource::Bucket(bucket.to_string()),
        S3Path::Object { bucket, key } => {
            Resource::Object { bucket: bucket.to_string(), key: key.to_string() }
        }
    }
}
