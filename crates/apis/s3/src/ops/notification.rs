//! Notification configurations. The index evaluates their rules when a change is committed.

use super::buckets::{configure, settings};
use crate::api::Operations;
use crate::error::from_engine;
use crate::xml::Document;
use lakeport_change_log::s3_event::parse_kinds;
use lakeport_metadata::control::ControlView;
use lakeport_metadata::control::replicated::EVENT_TARGET_PREFIX;
use lakeport_metadata::index::NOTIFICATION_DOCUMENT;
use lakeport_metadata::index::limits::MAX_NOTIFICATION_RULES;
use lakeport_metadata::{Freshness, MetadataError};
use lakeport_object::SettingsChange;
use lakeport_proto::index::{NotificationRule, NotificationRules};
use s3s::dto::*;
use s3s::xml::SerializeContent;
use s3s::{S3Request, S3Response, S3Result, s3_error};

/// Every write to the bucket reads its rules.
const DOCUMENT_BYTES_MAX: usize = 32 * 1024;
const ID_BYTES_MAX: usize = 255;

const ELEMENTS: &str = "NotificationConfiguration QueueConfiguration Id Queue Event Filter S3Key FilterRule Name Value";

pub(crate) async fn get(
    api: &Operations,
    req: S3Request<GetBucketNotificationConfigurationInput>,
) -> S3Result<S3Response<GetBucketNotificationConfigurationOutput>> {
    let stored =
        settings(api, &req.input.bucket).await?.documents.get(NOTIFICATION_DOCUMENT).cloned();
    let stored =
        stored.map(|xml| Document(xml).parse::<NotificationConfiguration>()).transpose()?;
    Ok(S3Response::new(GetBucketNotificationConfigurationOutput {
        queue_configurations: stored.and_then(|stored| stored.queue_configurations),
        ..Default::default()
    }))
}

pub(crate) async fn put(
    api: &Operations,
    req: S3Request<PutBucketNotificationConfigurationInput>,
) -> S3Result<S3Response<PutBucketNotificationConfigurationOutput>> {
    let mut configuration = req.input.notification_configuration;
    if configuration.topic_configurations.is_some()
        || configuration.lambda_function_configurations.is_some()
        || configuration.event_bridge_configuration.is_some()
    {
        return Err(s3_error!(
            InvalidArgument,
            "Events go to webhooks and Kafka only: use a QueueConfiguration with the ARN from `lakeport admin webhook list`."
        ));
    }
    Document::check_elements(req.extensions.get(), ELEMENTS)?;
    let view = api.gateway.metadata().control(Freshness::Linearizable).await;
    let view = view.map_err(|error| from_engine(error.into()))?;
    let mut rules = Vec::new();
    let too_large = || {
        s3_error!(
            InvalidArgument,
            "A notification configuration may have {MAX_NOTIFICATION_RULES} rules, in {DOCUMENT_BYTES_MAX} bytes."
        )
    };
    for queue in configuration.queue_configurations.iter_mut().flatten() {
        if queue.id.as_ref().is_none_or(String::is_empty) {
            queue.id = Some(format!("{:016x}", api.gateway.random().next_u64()));
        }
        rules.push(rule_of(target_of(api, &view, &queue.queue_arn)?, queue)?);
        if rules.len() > MAX_NOTIFICATION_RULES {
            return Err(too_large());
        }
    }
    let document = Document::write("NotificationConfiguration", |writer| {
        configuration.serialize_content(writer)
    })?
    .0;
    if document.len() > DOCUMENT_BYTES_MAX {
        return Err(too_large());
    }
    configure(
        api,
        &req.input.bucket,
        SettingsChange::Notifications(NotificationRules { rules, document }),
    )
    .await?;
    Ok(S3Response::new(PutBucketNotificationConfigurationOutput {}))
}

/// The name of the sealed secret that describes the target with this ARN.
fn target_of(api: &Operations, view: &ControlView, arn: &str) -> S3Result<String> {
    let (name, wants_kafka) = match arn.split(':').collect::<Vec<_>>()[..] {
        ["arn", _, "sqs", _, name, "webhook"] => (name, Some(false)),
        ["arn", "aws", "sqs", _, _, name] => (name, None),
        ["arn", _, "sqs", _, name, "kafka"] => (name, Some(true)),
        _ => ("", None),
    };
    let found = view
        .sealed_secret(&format!("{EVENT_TARGET_PREFIX}{name}"))
        .map_err(|error| from_engine(MetadataError::from(error).into()))?;
    // In MinIO, a webhook and a Kafka target can have the same name. A rule for one must not feed the other.
    let found = found.filter(|row| {
        let plain = api.gateway.sealer().open(&row.name, &row.sealed_secret).ok();
        let spec = plain
            .and_then(|plain| serde_json::from_slice::<serde_json::Value>(plain.expose()).ok());
        let is_kafka = spec.is_some_and(|spec| spec["kafka"].is_object());
        wants_kafka.is_none_or(|wanted| wanted == is_kafka)
    });
    let (kind, verb) =
        if wants_kafka == Some(true) { ("Kafka target", "add-kafka") } else { ("webhook", "add") };
    found.map(|row| row.name).ok_or_else(|| {
        s3_error!(
            InvalidArgument,
            "No {kind} has the ARN '{arn}': see `lakeport admin webhook list`, or add one with `lakeport admin webhook {verb}`."
        )
    })
}

fn rule_of(target: String, queue: &QueueConfiguration) -> S3Result<NotificationRule> {
    let kinds = parse_kinds(queue.events.iter().map(AsRef::as_ref))
        .map_err(|why| s3_error!(InvalidArgument, "{why}"))?;
    let mut rule = NotificationRule {
        id: queue.id.clone().unwrap_or_default(),
        target,
        kinds,
        ..NotificationRule::default()
    };
    if rule.id.len() > ID_BYTES_MAX {
        return Err(s3_error!(InvalidArgument, "The Id of a rule may have {ID_BYTES_MAX} bytes."));
    }
    let filters =
        queue.filter.as_ref().and_then(|filter| filter.key.as_ref()?.filter_rules.as_ref());
    for filter in filters.into_iter().flatten() {
        let field =
            match filter.name.as_ref().map(|name| name.as_str().to_ascii_lowercase()).as_deref() {
                Some("prefix") if rule.prefix.is_empty() => &mut rule.prefix,
                Some("suffix") if rule.suffix.is_empty() => &mut rule.suffix,
                _ => {
                    return Err(s3_error!(
                        InvalidArgument,
                        "A filter may have one rule named prefix and one named suffix."
                    ));
                }
            };
        *field = filter.value.clone().unwrap_or_default();
    }
    Ok(rule)
}
