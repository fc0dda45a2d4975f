//! Lifecycle configurations. `lakeport_lifecycle` applies them. One with a transition or an unknown element is refused, so
//! that nobody relies on a rule that has no effect.

use super::buckets::{configure_if, settings, with_revision};
use crate::api::Operations;
use crate::convert::timestamp;
use crate::headers::format_date;
use crate::xml::Document;
use bytes::Bytes;
use lakeport_gateway::sigv4::canonical::encode;
use lakeport_lifecycle::{DAY, DOCUMENT, Rule, catalog_table_at, folders_of, has_delta_log};
use lakeport_metadata::Freshness;
use lakeport_object::{BucketHandle, BucketSettings, Configuration, Engine, SettingsChange};
use lakeport_s3_format::lifecycle::{check_elements, rule, validated};
use lakeport_types::{BucketId, TimestampMs};
use quick_cache::sync::Cache;
use s3s::dto::*;
use s3s::xml::SerializeContent;
use s3s::{S3Request, S3Response, S3Result, s3_error};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// What a bucket's settings take.
const DOCUMENT_BYTES_MAX: usize = 512 * 1024;

/// For this long, the header `x-amz-expiration` may miss that a folder has got or lost its Delta log.
const LOGS_CACHED_FOR: Duration = Duration::from_secs(2);

/// Ends a stored configuration whose header `x-amz-transition-default-minimum-object-size` was not the default. It has no
/// effect without transitions, but the Terraform provider waits until it reads back.
const SIZE_VARIES: &str = "TransitionSizeVaries";

fn transition_size(varies: bool) -> TransitionDefaultMinimumObjectSize {
    TransitionDefaultMinimumObjectSize::from_static(if varies {
        TransitionDefaultMinimumObjectSize::VARIES_BY_STORAGE_CLASS
    } else {
        TransitionDefaultMinimumObjectSize::ALL_STORAGE_CLASSES_128K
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
    Ok(with_revision(
        settings.revision_of(Configuration::Document(DOCUMENT)),
        GetBucketLifecycleConfigurationOutput {
            rules: Some(rules),
            transition_default_minimum_object_size: Some(transition_size(varies)),
        },
    ))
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
        Some(size) if size == transition_size(true) => true,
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
        if varies { writer.content(SIZE_VARIES, &true) } else { Ok(()) }
    })?;
    if document.0.len() > DOCUMENT_BYTES_MAX {
        return Err(s3_error!(
            InvalidRequest,
            "A lifecycle configuration may have at most {DOCUMENT_BYTES_MAX} bytes."
        ));
    }
    let change = SettingsChange::Document { name: DOCUMENT.to_owned(), body: Some(document.0) };
    configure_if(api, &req.input.bucket, change, Configuration::Document(DOCUMENT), &req.headers)
        .await?;
    Ok(S3Response::new(PutBucketLifecycleConfigurationOutput {
        transition_default_minimum_object_size: Some(transition_size(varies)),
    }))
}

pub(crate) async fn delete(
    api: &Operations,
    req: S3Request<DeleteBucketLifecycleInput>,
) -> S3Result<S3Response<DeleteBucketLifecycleOutput>> {
    let change = SettingsChange::Document { name: DOCUMENT.to_owned(), body: None };
    configure_if(api, &req.input.bucket, change, Configuration::Document(DOCUMENT), &req.headers)
        .await?;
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
    size: u64,
    modified: TimestampMs,
    tags: &[(String, String)],
) -> Option<String> {
    let cache = &api.lifecycle_rules;
    let header = cache.header(bucket, key, size, modified, tags, false)?;
    // Only objects with a rule come here, and it would make every request larger.
    Box::pin(async move {
        let view = api.gateway.metadata().control(Freshness::Confirmed).await.ok()?;
        if catalog_table_at(&view, bucket, key, api.gateway.clock().wall()).ok()?.is_some() {
            return None;
        }
        if cache.is_in_delta_table(&api.engine, bucket, key).await? {
            cache.header(bucket, key, size, modified, tags, true)
        } else {
            Some(header)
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
        size: u64,
        modified: TimestampMs,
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

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_lifecycle::Expiry;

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
