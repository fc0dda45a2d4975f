//! Lifecycle configurations. The only supported action is `AbortIncompleteMultipartUpload`: a configuration with any
//! other is refused, so that nobody relies on a rule that has no effect.

use super::buckets::handle;
use crate::door::Operations;
use crate::error::from_engine;
use crate::xml::Document;
use bytes::Bytes;
use http::StatusCode;
use lakeport_object::{BucketSettings, SettingsChange, UploadExpiry};
use s3s::dto::*;
use s3s::xml::{Deserialize, Deserializer, SerializeContent};
use s3s::{S3Error, S3Request, S3Response, S3Result, s3_error};
use std::collections::HashSet;
use std::time::Duration;

/// The name under which the XML is kept in the bucket's settings.
const DOCUMENT: &str = "lifecycle";
/// S3's limits.
const RULES_MAX: usize = 1_000;
const ID_CHARS_MAX: usize = 255;
/// What a bucket's settings take.
const DOCUMENT_BYTES_MAX: usize = 512 * 1024;

pub(crate) async fn get(
    door: &Operations,
    req: S3Request<GetBucketLifecycleConfigurationInput>,
) -> S3Result<S3Response<GetBucketLifecycleConfigurationOutput>> {
    let bucket = handle(door, &req.input.bucket).await?;
    let settings = door.engine.bucket_settings(&bucket).await;
    let Some(rules) = stored(&settings.map_err(from_engine)?)? else {
        return Err(s3_error!(
            NoSuchLifecycleConfiguration,
            "The lifecycle configuration does not exist"
        ));
    };
    Ok(S3Response::new(GetBucketLifecycleConfigurationOutput {
        rules: Some(rules),
        ..Default::default()
    }))
}

pub(crate) async fn put(
    door: &Operations,
    req: S3Request<PutBucketLifecycleConfigurationInput>,
) -> S3Result<S3Response<PutBucketLifecycleConfigurationOutput>> {
    if let Some(document) = req.extensions.get::<Document>() {
        check_elements(document)?;
    }
    let rules = req.input.lifecycle_configuration.map(|all| all.rules);
    let rules = validated(rules.unwrap_or_default())?;
    let configuration = BucketLifecycleConfiguration { rules };
    let document = Document::write("LifecycleConfiguration", |writer| {
        configuration.serialize_content(writer)
    })?;
    if document.0.len() > DOCUMENT_BYTES_MAX {
        return Err(s3_error!(
            InvalidRequest,
            "A lifecycle configuration may have at most {DOCUMENT_BYTES_MAX} bytes."
        ));
    }
    set(door, &req.input.bucket, Some(document.0)).await?;
    Ok(S3Response::new(Default::default()))
}

pub(crate) async fn delete(
    door: &Operations,
    req: S3Request<DeleteBucketLifecycleInput>,
) -> S3Result<S3Response<DeleteBucketLifecycleOutput>> {
    set(door, &req.input.bucket, None).await?;
    Ok(S3Response::with_status(
        DeleteBucketLifecycleOutput {},
        StatusCode::NO_CONTENT,
    ))
}

async fn set(door: &Operations, bucket: &str, body: Option<Bytes>) -> S3Result<()> {
    let bucket = handle(door, bucket).await?;
    let name = DOCUMENT.to_owned();
    let change = SettingsChange::Document { name, body };
    let changed = door.engine.set_bucket_settings(&bucket, 0, change).await;
    changed.map_err(from_engine)
}

fn stored(settings: &BucketSettings) -> S3Result<Option<Vec<LifecycleRule>>> {
    let parse =
        |xml: &Bytes| BucketLifecycleConfiguration::deserialize(&mut Deserializer::new(xml));
    let parsed = settings.documents.get(DOCUMENT).map(parse).transpose();
    Ok(parsed
        .map_err(S3Error::internal_error)?
        .map(|all| all.rules))
}

/// The enabled rules of a bucket. A configuration that can't be read expires nothing.
pub(crate) fn upload_expiries(settings: &BucketSettings) -> Vec<UploadExpiry> {
    let rules = stored(settings).ok().flatten().unwrap_or_default();
    let enabled = rules
        .iter()
        .filter(|rule| rule.status.as_str() == ExpirationStatus::ENABLED);
    enabled.filter_map(|rule| expiry(rule).ok()).collect()
}

/// Refuses other actions and filters by their names, because `s3s` skips elements that it doesn't know.
fn check_elements(document: &Document) -> S3Result<()> {
    const SUPPORTED: [&[u8]; 9] = [
        b"LifecycleConfiguration",
        b"Rule",
        b"ID",
        b"Status",
        b"Filter",
        b"And",
        b"Prefix",
        b"AbortIncompleteMultipartUpload",
        b"DaysAfterInitiation",
    ];
    use quick_xml::events::Event;
    let mut reader = quick_xml::Reader::from_reader(&document.0[..]);
    loop {
        match reader.read_event().map_err(|_| s3_error!(MalformedXML))? {
            Event::Start(element) | Event::Empty(element)
                if !SUPPORTED.contains(&element.name().as_ref()) =>
            {
                let name = String::from_utf8_lossy(element.name().into_inner());
                let name: String = name.chars().take(64).collect();
                return Err(s3_error!(
                    NotImplemented,
                    "{name} is not supported in lifecycle rules, and the configuration was not changed. Rules may \
                     have the action AbortIncompleteMultipartUpload and a prefix filter."
                ));
            }
            Event::Eof => return Ok(()),
            _ => {}
        }
    }
}

/// Validates rules, and gives an ID to each that has none.
fn validated(mut rules: Vec<LifecycleRule>) -> S3Result<Vec<LifecycleRule>> {
    if rules.is_empty() || rules.len() > RULES_MAX {
        return Err(s3_error!(
            MalformedXML,
            "A lifecycle configuration must have 1 to {RULES_MAX} rules."
        ));
    }
    let mut ids = HashSet::new();
    for rule in &rules {
        expiry(rule)?;
        if ![ExpirationStatus::ENABLED, ExpirationStatus::DISABLED].contains(&rule.status.as_str())
        {
            return Err(s3_error!(
                MalformedXML,
                "Status must be Enabled or Disabled."
            ));
        }
        if let Some(id) = rule.id.as_ref().filter(|id| !id.is_empty())
            && (id.chars().count() > ID_CHARS_MAX || !ids.insert(id.clone()))
        {
            return Err(s3_error!(
                InvalidArgument,
                "Rule IDs must be unique and have at most {ID_CHARS_MAX} characters."
            ));
        }
    }
    let mut unused = (1..=2 * RULES_MAX)
        .map(|n| format!("rule-{n}"))
        .filter(|id| !ids.contains(id));
    for rule in &mut rules {
        rule.id = rule
            .id
            .take()
            .filter(|id| !id.is_empty())
            .or_else(|| unused.next());
    }
    Ok(rules)
}

fn expiry(rule: &LifecycleRule) -> S3Result<UploadExpiry> {
    let Some(action) = &rule.abort_incomplete_multipart_upload else {
        return Err(s3_error!(
            InvalidRequest,
            "At least one action needs to be specified in a rule."
        ));
    };
    let days = action
        .days_after_initiation
        .and_then(|days| u64::try_from(days).ok());
    let Some(days @ 1..) = days else {
        return Err(s3_error!(
            InvalidArgument,
            "DaysAfterInitiation must be a positive integer."
        ));
    };
    let filter = rule.filter.as_ref();
    let prefixes = [
        rule.prefix.as_ref(),
        filter.and_then(|filter| filter.prefix.as_ref()),
        filter.and_then(|filter| filter.and.as_ref()?.prefix.as_ref()),
    ];
    let mut prefixes = prefixes
        .into_iter()
        .flatten()
        .filter(|prefix| !prefix.is_empty());
    let prefix = prefixes.next().cloned().unwrap_or_default();
    if prefixes.next().is_some() {
        return Err(s3_error!(MalformedXML, "A rule may have only one prefix."));
    }
    let age = Duration::from_hours(24 * days);
    Ok(UploadExpiry { prefix, age })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_enabled_rules_expire_uploads() {
        let rule = |status: &str, prefix: &str| {
            format!(
                "<Rule><Status>{status}</Status>{prefix}<AbortIncompleteMultipartUpload>\
                 <DaysAfterInitiation>2</DaysAfterInitiation></AbortIncompleteMultipartUpload></Rule>"
            )
        };
        let rules = [
            rule("Enabled", "<Filter><Prefix>a/</Prefix></Filter>"),
            rule("Disabled", "<Filter/>"),
            rule("Enabled", "<Prefix> b&amp;</Prefix>"),
            rule("Enabled", "<Filter><And><Prefix>c</Prefix></And></Filter>"),
        ];
        let xml = format!(
            "<LifecycleConfiguration>{}</LifecycleConfiguration>",
            rules.concat()
        );
        let mut settings = BucketSettings::default();
        assert_eq!(upload_expiries(&settings), []);
        settings.documents.insert(DOCUMENT.to_owned(), xml.into());
        let expected = ["a/", " b&", "c"].map(|prefix| UploadExpiry {
            prefix: prefix.to_owned(),
            age: Duration::from_hours(48),
        });
        assert_eq!(upload_expiries(&settings), expected);
    }
}
