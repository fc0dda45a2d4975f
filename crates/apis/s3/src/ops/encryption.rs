//! The encryption configuration of a bucket. It is read and written here, because `s3s` lacks `BlockedEncryptionTypes`.

use super::buckets::{configure_if, handle, settings, with_revision};
use crate::api::Operations;
use crate::convert::sse;
use crate::error::{custom, from_engine};
use crate::xml::Document;
use lakeport_object::{Configuration, Encryption, EncryptionMode, SettingsChange, Sse};
use s3s::dto::*;
use s3s::xml::{DeError, DeResult, Deserialize, DeserializeContent, Deserializer};
use s3s::{S3Request, S3Response, S3Result, s3_error};

const ROOT: &str = "ServerSideEncryptionConfiguration";
const ELEMENTS: &str = "ServerSideEncryptionConfiguration Rule ApplyServerSideEncryptionByDefault SSEAlgorithm KMSMasterKeyID \
    BucketKeyEnabled BlockedEncryptionTypes EncryptionType";

/// What `s3s` gets to parse in place of the request's document.
pub(crate) const PLACEHOLDER: &str =
    "<ServerSideEncryptionConfiguration><Rule></Rule></ServerSideEncryptionConfiguration>";

#[derive(Default)]
struct Rule {
    default: Option<ServerSideEncryptionByDefault>,
    bucket_key_enabled: Option<bool>,
    blocked: Vec<String>,
}

impl<'xml> DeserializeContent<'xml> for Rule {
    fn deserialize_content(reader: &mut Deserializer<'xml>) -> DeResult<Self> {
        let mut rule = Self::default();
        reader.for_each_element(|reader, name| {
            match name {
                b"ApplyServerSideEncryptionByDefault" if rule.default.is_none() => {
                    rule.default = Some(reader.content()?);
                }
                b"BucketKeyEnabled" if rule.bucket_key_enabled.is_none() => {
                    rule.bucket_key_enabled = Some(reader.content()?);
                }
                b"BlockedEncryptionTypes" => {
                    rule.blocked.extend(reader.list_content::<String>("EncryptionType")?);
                }
                _ => return Err(DeError::UnexpectedTagName),
            }
            Ok(())
        })?;
        Ok(rule)
    }
}

struct Rules(Vec<Rule>);

impl<'xml> Deserialize<'xml> for Rules {
    fn deserialize(reader: &mut Deserializer<'xml>) -> DeResult<Self> {
        let rules = reader.named_element(ROOT, |reader| reader.list_content("Rule"))?;
        reader.expect_eof()?;
        Ok(Self(rules))
    }
}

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
    let document = Document::write(ROOT, |writer| {
        writer.element("Rule", |writer| {
            if let Some(default) = &default {
                writer.content("ApplyServerSideEncryptionByDefault", default)?;
            }
            if let Some(is_enabled) = &stored.bucket_key_enabled {
                writer.content("BucketKeyEnabled", is_enabled)?;
            }
            if let Some(blocks) = stored.blocks_sse_c {
                let blocked = if blocks { "SSE-C" } else { "NONE" };
                writer.element("BlockedEncryptionTypes", |writer| {
                    writer.content("EncryptionType", blocked)
                })?;
            }
            Ok(())
        })
    })?;
    let mut response = with_revision(revision, GetBucketEncryptionOutput::default());
    response.extensions.insert(document);
    Ok(response)
}

pub(crate) async fn put(
    api: &Operations,
    req: S3Request<PutBucketEncryptionInput>,
) -> S3Result<S3Response<PutBucketEncryptionOutput>> {
    let document = req.extensions.get::<Document>();
    Document::check_elements(document, ELEMENTS)?;
    handle(api, &req.input.bucket).await?;
    let Rules(rules) = document.ok_or_else(|| s3_error!(MalformedXML))?.parse()?;
    let rule = match &rules[..] {
        [rule] if rule.default.is_some() || !rule.blocked.is_empty() => rule,
        _ => {
            return Err(s3_error!(
                MalformedXML,
                "The configuration must have one rule, with ApplyServerSideEncryptionByDefault or BlockedEncryptionTypes."
            ));
        }
    };
    let mut wanted =
        Encryption { bucket_key_enabled: rule.bucket_key_enabled, ..Encryption::default() };
    match &rule.blocked[..] {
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
    if let Some(default) = &rule.default {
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
