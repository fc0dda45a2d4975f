//! Lifecycle configurations. `lakeport_lifecycle` applies them. One with a transition or an unknown element is refused, so
//! that nobody relies on a rule that has no effect.

use super::buckets::{has_protection_level, put_document, settings};
use crate::api::Operations;
use crate::convert::{from_timestamp, meta, timestamp};
use crate::error::from_engine;
use crate::headers::format_date;
use crate::xml::Document;
use bytes::Bytes;
use lakeport_gateway::sigv4::canonical::encode;
use lakeport_lifecycle::{
    DAY, DOCUMENT, Expiry, Filter, Rule, catalog_table_at, folders_of, has_delta_log,
};
use lakeport_metadata::Freshness;
use lakeport_object::{BucketHandle, BucketSettings, Engine};
use lakeport_types::{BucketId, TimestampMs};
use quick_cache::sync::Cache;
use s3s::dto::*;
use s3s::xml::SerializeContent;
use s3s::{S3Request, S3Response, S3Result, s3_error};
use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// S3's limits.
const RULES_MAX: usize = 1_000;
const ID_CHARS_MAX: usize = 255;
const KEPT_VERSIONS_MAX: u32 = 100;

/// What a bucket's settings take.
const DOCUMENT_BYTES_MAX: usize = 512 * 1024;

/// For this long, the header `x-amz-expiration` may miss that a folder has got or lost its Delta log.
const LOGS_CACHED_FOR: Duration = Duration::from_secs(2);

const ELEMENTS: &str = "LifecycleConfiguration Rule ID Status Filter And Prefix Tag Key Value ObjectSizeGreaterThan \
    ObjectSizeLessThan Expiration Days Date ExpiredObjectDeleteMarker NoncurrentVersionExpiration NoncurrentDays \
    NewerNoncurrentVersions AbortIncompleteMultipartUpload DaysAfterInitiation";

/// Ends a stored configuration whose header `x-amz-transition-default-minimum-object-size` was not the default. It has no
/// effect without transitions, but the Terraform provider waits until it reads back.
const SIZE_VARIES: &str = "TransitionSizeVaries";

fn transition_size(varies: bool) -> TransitionDefaultMinimumObjectSize {
    TransitionDefaultMinimumObjectSize::from_static(match varies {
        true => TransitionDefaultMinimumObjectSize::VARIES_BY_STORAGE_CLASS,
        false => TransitionDefaultMinimumObjectSize::ALL_STORAGE_CLASSES_128K,
    })
}

pub(crate) async fn get(
    api: &Operations,
    req: S3Request<GetBucketLifecycleConfigurationInput>,
) -> S3Result<S3Response<GetBucketLifecycleConfigurationOutput>> {
    let settings = settings(api, &req.input.bucket).await?;
    let rules = stored(&settings)?.ok_or_else(|| {
        s3_error!(NoSuchLifecycleConfiguration, "The lifecycle configuration does not exist")
    })?;
    let document = Document(settings.documents.get(DOCUMENT).cloned().unwrap_or_default());
    let varies = document.children()?.iter().any(|(name, _)| name == SIZE_VARIES);
    Ok(S3Response::new(GetBucketLifecycleConfigurationOutput {
        rules: Some(rules),
        transition_default_minimum_object_size: Some(transition_size(varies)),
    }))
}

pub(crate) async fn put(
    api: &Operations,
    req: S3Request<PutBucketLifecycleConfigurationInput>,
) -> S3Result<S3Response<PutBucketLifecycleConfigurationOutput>> {
    req.extensions.get().map(check_elements).transpose()?;
    let rules = req.input.lifecycle_configuration.map(|all| all.rules);
    let configuration =
        BucketLifecycleConfiguration { rules: validated(rules.unwrap_or_default())? };
    let varies = match req.input.transition_default_minimum_object_size {
        Some(size) if size == transition_size(true) => has_protection_level(api).await?,
        Some(size) if size != transition_size(false) => {
            return Err(s3_error!(
                InvalidArgument,
                "The default minimum object size of transitions must be all_storage_classes_128K or varies_by_storage_class."
            ));
        }
        _ => false,
    };
    let document = Document::write("LifecycleConfiguration", |writer| {
        configuration.serialize_content(writer)?;
        match varies {
            true => writer.content(SIZE_VARIES, &true),
            false => Ok(()),
        }
    })?;
    if document.0.len() > DOCUMENT_BYTES_MAX {
        return Err(s3_error!(
            InvalidRequest,
            "A lifecycle configuration may have at most {DOCUMENT_BYTES_MAX} bytes."
        ));
    }
    if configuration.rules.iter().flat_map(rule).any(|rule| rule.expires_versions()) {
        api.engine.require_governance().await.map_err(from_engine)?;
    }
    put_document(api, &req.input.bucket, DOCUMENT, Some(document)).await?;
    Ok(S3Response::new(PutBucketLifecycleConfigurationOutput {
        transition_default_minimum_object_size: Some(transition_size(varies)),
    }))
}

pub(crate) async fn delete(
    api: &Operations,
    req: S3Request<DeleteBucketLifecycleInput>,
) -> S3Result<S3Response<DeleteBucketLifecycleOutput>> {
    put_document(api, &req.input.bucket, DOCUMENT, None).await?;
    Ok(S3Response::with_status(DeleteBucketLifecycleOutput {}, http::StatusCode::NO_CONTENT))
}

fn stored(settings: &BucketSettings) -> S3Result<Option<Vec<LifecycleRule>>> {
    let parse =
        |xml: &Bytes| Ok(Document(xml.clone()).parse::<BucketLifecycleConfiguration>()?.rules);
    settings.documents.get(DOCUMENT).map(parse).transpose()
}

/// The lifecycle rules of a bucket. A configuration that can't be read has none.
pub fn rules(settings: &BucketSettings) -> Vec<Rule> {
    stored(settings).ok().flatten().unwrap_or_default().iter().flat_map(rule).collect()
}

/// The rules of a configuration.
///
/// # Errors
/// Why PutBucketLifecycleConfiguration would refuse it.
pub fn parse_rules(xml: Bytes) -> Result<Vec<Rule>, String> {
    let parse = || -> S3Result<Vec<Rule>> {
        let document = Document(crate::xml::simplify(xml)?);
        check_elements(&document)?;
        let rules = validated(document.parse::<BucketLifecycleConfiguration>()?.rules)?;
        rules.iter().map(rule).collect()
    };
    parse().map_err(|error| error.message().unwrap_or_default().to_owned())
}

/// What the header `x-amz-expiration` is computed from.
pub(crate) struct RuleCache {
    /// The parsed rules of buckets, each with the document that they came from.
    rules: Cache<BucketId, (Bytes, Arc<[Rule]>)>,
    /// Whether folders have a Delta log, and when that was found.
    logs: Cache<(BucketId, String), (bool, Instant)>,
}

impl Default for RuleCache {
    fn default() -> Self {
        Self { rules: Cache::new(256), logs: Cache::new(4_096) }
    }
}

/// The header `x-amz-expiration` of a current version. It is left out where a table's files are known to be spared
/// without reading manifests.
pub(crate) async fn expiration(
    api: &Operations,
    bucket: &BucketHandle,
    key: &str,
    written: (u64, TimestampMs),
    tags: &[(String, String)],
) -> Option<String> {
    let cache = &api.lifecycle_rules;
    let header = cache.header(bucket, key, written, tags, false)?;
    // Only objects with a rule come here, and it would make every request larger.
    Box::pin(async move {
        let view = api.gateway.metadata().control(Freshness::Confirmed).await.ok()?;
        if catalog_table_at(&view, bucket, key, api.gateway.clock().wall()).ok()?.is_some() {
            return None;
        }
        match cache.is_in_delta_table(&api.engine, bucket, key).await? {
            true => cache.header(bucket, key, written, tags, true),
            false => Some(header),
        }
    })
    .await
}

impl RuleCache {
    /// Looks only for keys that are named like a Delta table's files. `None` if it can't be found out now.
    async fn is_in_delta_table(
        &self,
        engine: &Engine,
        bucket: &BucketHandle,
        key: &str,
    ) -> Option<bool> {
        let is_log = key.starts_with("_delta_log/") || key.contains("/_delta_log/");
        if is_log || !matches!(key.rsplit_once('.'), Some((_, "parquet" | "bin"))) {
            return Some(is_log);
        }
        for folder in folders_of(key) {
            let at = (bucket.id, folder.to_owned());
            let known = self.logs.get(&at);
            let has_log = match known.filter(|(_, found)| found.elapsed() < LOGS_CACHED_FOR) {
                Some((has_log, _)) => has_log,
                None => {
                    let has_log = has_delta_log(engine, bucket, folder).await.ok()?;
                    self.logs.insert(at, (has_log, Instant::now()));
                    has_log
                }
            };
            if has_log {
                return Some(true);
            }
        }
        Some(false)
    }

    fn header(
        &self,
        bucket: &BucketHandle,
        key: &str,
        (size, modified): (u64, TimestampMs),
        tags: &[(String, String)],
        is_in_delta_table: bool,
    ) -> Option<String> {
        let document = bucket.settings.documents.get(DOCUMENT)?;
        let known = self.rules.get(&bucket.id).filter(|(parsed, _)| parsed == document);
        let (_, rules) = known.unwrap_or_else(|| {
            let entry = (document.clone(), Arc::from(rules(&bucket.settings)));
            self.rules.insert(bucket.id, entry.clone());
            entry
        });
        let applies = |rule: &&Rule| {
            rule.is_enabled
                && (!is_in_delta_table || rule.expires_delta_tables())
                && rule.filter.selects(key, size)
                && rule.filter.selects_tags(tags)
        };
        let (at, id) = rules
            .iter()
            .filter(applies)
            .filter_map(|rule| Some((rule.expiry?.at(modified, DAY), &rule.id)))
            .min()?;
        Some(format!(
            "expiry-date=\"{}\", rule-id=\"{}\"",
            format_date(&timestamp(at))?,
            encode(id).replace("%2F", "/")
        ))
    }
}

fn check_elements(document: &Document) -> S3Result<()> {
    match document.element_outside(ELEMENTS)? {
        None => Ok(()),
        Some(name) if name.ends_with("Transition") => Err(s3_error!(
            NotImplemented,
            "{name} is not supported: there are no storage tiers. The configuration was not changed; remove its transitions."
        )),
        Some(name) => Err(s3_error!(
            NotImplemented,
            "{name} is not supported in lifecycle rules, and the configuration was not changed."
        )),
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
    for written in &rules {
        let id = rule(written)?.id;
        if !id.is_empty() && (id.chars().count() > ID_CHARS_MAX || !ids.insert(id)) {
            return Err(s3_error!(
                InvalidArgument,
                "Rule IDs must be unique and have at most {ID_CHARS_MAX} characters."
            ));
        }
    }
    let mut unused =
        (1..=2 * RULES_MAX).map(|n| format!("rule-{n}")).filter(|id| !ids.contains(id));
    for rule in &mut rules {
        rule.id = rule.id.take().filter(|id| !id.is_empty()).or_else(|| unused.next());
    }
    Ok(rules)
}

fn positive(name: &str, value: i32) -> S3Result<u32> {
    let value = u32::try_from(value).ok().filter(|value| *value > 0);
    value.ok_or_else(|| s3_error!(InvalidArgument, "{name} must be a positive integer."))
}

fn rule(written: &LifecycleRule) -> S3Result<Rule> {
    let mut rule = Rule {
        id: written.id.clone().unwrap_or_default(),
        is_enabled: match written.status.as_str() {
            ExpirationStatus::ENABLED => true,
            ExpirationStatus::DISABLED => false,
            _ => {
                return Err(s3_error!(MalformedXML, "Status must be Enabled or Disabled."));
            }
        },
        filter: filter(written)?,
        ..Rule::default()
    };
    if let Some(expiration) = &written.expiration {
        rule.removes_markers = expiration.expired_object_delete_marker == Some(true);
        rule.expiry = match (expiration.days, expiration.date.as_ref().map(from_timestamp)) {
            (Some(days), None) => Some(Expiry::Days(positive("Days", days)?)),
            (None, Some(at)) if at.0.is_multiple_of(DAY.as_secs() * 1_000) => {
                Some(Expiry::Date(at))
            }
            (None, Some(_)) => {
                return Err(s3_error!(InvalidArgument, "Date must be at midnight UTC."));
            }
            (None, None) if expiration.expired_object_delete_marker.is_some() => None,
            _ => {
                return Err(s3_error!(
                    MalformedXML,
                    "Expiration needs one of Days, Date and ExpiredObjectDeleteMarker."
                ));
            }
        };
    }
    if let Some(noncurrent) = &written.noncurrent_version_expiration {
        let (days, kept) = noncurrent_limits(noncurrent)?;
        (rule.noncurrent_days, rule.kept_noncurrent) = (Some(days), kept);
    }
    if let Some(abort) = &written.abort_incomplete_multipart_upload {
        rule.upload_days =
            Some(positive("DaysAfterInitiation", abort.days_after_initiation.unwrap_or(0))?);
    }
    let is_by_prefix =
        rule.filter == Filter { prefix: rule.filter.prefix.clone(), ..Filter::default() };
    if !is_by_prefix && (rule.upload_days.is_some() || rule.removes_markers) {
        return Err(s3_error!(
            InvalidRequest,
            "AbortIncompleteMultipartUpload and ExpiredObjectDeleteMarker can't be combined with a tag or size filter."
        ));
    }
    match written.expiration.is_some()
        || rule.noncurrent_days.is_some()
        || rule.upload_days.is_some()
    {
        true => Ok(rule),
        false => {
            Err(s3_error!(InvalidRequest, "At least one action needs to be specified in a rule."))
        }
    }
}

/// Days, and versions to keep. As in MinIO, a number of versions alone limits them whatever their age.
fn noncurrent_limits(written: &NoncurrentVersionExpiration) -> S3Result<(u32, u32)> {
    let kept = written.newer_noncurrent_versions.map(|n| positive("NewerNoncurrentVersions", n));
    match (written.noncurrent_days, kept.transpose()?) {
        (_, Some(kept)) if kept > KEPT_VERSIONS_MAX => Err(s3_error!(
            InvalidArgument,
            "NewerNoncurrentVersions can be at most {KEPT_VERSIONS_MAX}."
        )),
        (None, Some(kept)) => Ok((0, kept)),
        (days, kept) => Ok((positive("NoncurrentDays", days.unwrap_or(0))?, kept.unwrap_or(0))),
    }
}

/// Everything that a rule filters by must match, whether or not it is inside `And`.
fn filter(rule: &LifecycleRule) -> S3Result<Filter> {
    let outer = rule.filter.clone().unwrap_or_default();
    let and = outer.and.unwrap_or_default();
    let mut prefixes = [rule.prefix.clone(), outer.prefix, and.prefix]
        .into_iter()
        .flatten()
        .filter(|prefix| !prefix.is_empty());
    let prefix = prefixes.next().unwrap_or_default();
    if prefixes.next().is_some() {
        return Err(s3_error!(MalformedXML, "A rule may have only one prefix."));
    }
    let size = |size: Option<i64>| {
        size.map(u64::try_from)
            .transpose()
            .map_err(|_| s3_error!(InvalidArgument, "An object size can't be negative."))
    };
    let larger_than =
        size(outer.object_size_greater_than)?.max(size(and.object_size_greater_than)?);
    let smaller_than = [size(outer.object_size_less_than)?, size(and.object_size_less_than)?]
        .into_iter()
        .flatten()
        .min();
    if smaller_than.is_some_and(|most| most <= larger_than.unwrap_or(0)) {
        return Err(s3_error!(
            InvalidRequest,
            "ObjectSizeLessThan must be greater than ObjectSizeGreaterThan."
        ));
    }
    let tags = outer.tag.into_iter().chain(and.tags.into_iter().flatten()).collect();
    Ok(Filter { prefix, tags: meta::tags_of(tags, meta::TAGS_MAX)?, larger_than, smaller_than })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_way_to_write_a_prefix_is_read() {
        let filters = [
            "<Filter><Prefix>a/</Prefix></Filter>",
            "<Filter/>",
            "<Prefix> b&amp;</Prefix>",
            "<Filter><And><Prefix>c</Prefix></And></Filter>",
        ];
        let written = filters.map(|filter| format!("<Rule><Status>Enabled</Status>{filter}<Expiration><Days>2</Days></Expiration></Rule>"));
        let xml = format!("<LifecycleConfiguration>{}</LifecycleConfiguration>", written.concat());
        let mut settings = BucketSettings::default();
        assert_eq!(rules(&settings), []);
        settings.documents.insert(DOCUMENT.to_owned(), xml.into());
        let read: Vec<_> =
            rules(&settings).into_iter().map(|rule| (rule.filter.prefix, rule.expiry)).collect();
        assert_eq!(
            read,
            ["a/", "", " b&", "c"].map(|prefix| (prefix.to_owned(), Some(Expiry::Days(2))))
        );
    }
}
