//! The encryption configuration of a bucket.

use super::buckets::{configure_if, handle, settings, with_revision};
use crate::api::Operations;
use crate::convert::sse;
use crate::error::{custom, from_engine};
use crate::xml::Document;
use lakeport_object::{Configuration, Encryption, EncryptionMode, SettingsChange, Sse};
use s3s::dto::*;
use s3s::{S3Request, S3Response, S3Result, s3_error};

const ELEMENTS: &str = "ServerSideEncryptionConfiguration Rule ApplyServerSideEncryptionByDefault SSEAlgorithm KMSMasterKeyID \
    BucketKeyEnabled BlockedEncryptionTypes EncryptionType";

pub(crate) async fn get(
    api: &Operations,
    req: S3Request<GetBucketEncryptionInput>,
) -> S3Result<S3Response<GetBucketEncryptionOutput>> {
    let settings = settings(api, &req.input.bucket).await?;
    let revision = settings.revision_of(Configuration::Encryption);
    let stored = settings.default_encryption.ok_or_else(|| {
        let message = "The server side encryption configuration was not found";
        custom("ServerSideEncryptionConfigurationNotFoundError", 404, message.to_owned())
    })?;
    let default = sse::names(&stored).map(|(algorithm, key_id)| ServerSideEncryptionByDefault {
        kms_master_key_id: key_id.map(str::to_owned),
        sse_algorithm: ServerSideEncryption::from_static(algorithm),
    });
    let blocked = stored.blocks_sse_c.map(|blocks| {
        let kind = EncryptionType::from_static(if blocks { "SSE-C" } else { "NONE" });
        BlockedEncryptionTypes { encryption_type: Some(vec![kind]) }
    });
    let rule = ServerSideEncryptionRule {
        apply_server_side_encryption_by_default: default,
        blocked_encryption_types: blocked,
        bucket_key_enabled: stored.bucket_key_enabled,
    };
    let configuration = ServerSideEncryptionConfiguration { rules: vec![rule] };
    let output =
        GetBucketEncryptionOutput { server_side_encryption_configuration: Some(configuration) };
    Ok(with_revision(revision, output))
}

fn blocked_types(rule: &ServerSideEncryptionRule) -> Vec<&str> {
    let lists = rule.blocked_encryption_types.iter().flat_map(|blocked| &blocked.encryption_type);
    lists.flatten().map(EncryptionType::as_str).collect()
}

pub(crate) async fn put(
    api: &Operations,
    req: S3Request<PutBucketEncryptionInput>,
) -> S3Result<S3Response<PutBucketEncryptionOutput>> {
    Document::check_elements(req.extensions.get(), ELEMENTS)?;
    handle(api, &req.input.bucket).await?;
    let rule = match &req.input.server_side_encryption_configuration.rules[..] {
        [rule]
            if rule.apply_server_side_encryption_by_default.is_some()
                || !blocked_types(rule).is_empty() =>
        {
            rule
        }
        _ => {
            return Err(s3_error!(
                MalformedXML,
                "The configuration must have one rule, with ApplyServerSideEncryptionByDefault or BlockedEncryptionTypes."
            ));
        }
    };
    let mut wanted =
        Encryption { bucket_key_enabled: rule.bucket_key_enabled, ..Encryption::default() };
    match blocked_types(rule)[..] {
        [] => {}
        [kind] if kind == "SSE-C" || kind == "NONE" => {
            wanted.blocks_sse_c = Some(kind == "SSE-C");
        }
        _ => {
            return Err(s3_error!(
                InvalidArgument,
                "BlockedEncryptionTypes must have one EncryptionType: SSE-C or NONE."
            ));
        }
    }
    if let Some(default) = &rule.apply_server_side_encryption_by_default {
        let sse = sse::managed(default.sse_algorithm.as_str(), default.kms_master_key_id.clone())?;
        // A default that doesn't work would make every upload fail.
        api.engine.probe_encryption(&sse).await.map_err(from_engine)?;
        (wanted.mode, wanted.kms_key_id) = match sse {
            Sse::Kms(id) => (EncryptionMode::SseKms.into(), id),
            _ => (EncryptionMode::SseS3.into(), String::new()),
        };
    }
    let change = SettingsChange::DefaultEncryption(Some(wanted));
    configure_if(api, &req.input.bucket, change, Configuration::Encryption, &req.headers).await?;
    Ok(S3Response::new(PutBucketEncryptionOutput {}))
}

pub(crate) async fn delete(
    api: &Operations,
    req: S3Request<DeleteBucketEncryptionInput>,
) -> S3Result<S3Response<DeleteBucketEncryptionOutput>> {
    let change = SettingsChange::DefaultEncryption(None);
    configure_if(api, &req.input.bucket, change, Configuration::Encryption, &req.headers).await?;
    Ok(S3Response::new(DeleteBucketEncryptionOutput {}))
}
