//! Notification configurations. The index evaluates their rules when a change is committed.

use super::buckets::{configure, settings};
use crate::api::Operations;
use crate::error::from_engine;
use crate::xml::Document;
use lakeport_change_log::s3_event::parse_kinds;
use lakeport_metadata::control::replicated::EVENT_TARGET_PREFIX;
use lakeport_metadata::control::{ControlView, REPLICATION};
use lakeport_metadata::index::NOTIFICATION_DOCUMENT;
use lakeport_metadata::index::limits::MAX_NOTIFICATION_RULES;
use lakeport_metadata::{Freshness, MetadataError};
use lakeport_object::{Engine, SettingsChange};
use lakeport_proto::index::{NotificationRule, NotificationRules};
use s3s::dto::*;
use s3s::xml::SerializeContent;
use s3s::{S3Request, S3Response, S3Result, s3_error};

/// Every write to the bucket reads its rules.
const DOCUMENT_BYTES_MAX: usize = 32 * 1024;
const ID_BYTES_MAX: usize = 255;

const ELEMENTS: &str = "NotificationConfiguration QueueConfiguration Id Queue Event Filter S3Key FilterRule Name Value";

pub(crate) async fn require_change_log(engine: &Engine) -> S3Result<()> {
    match engine.has_change_log().await.map_err(from_engine)? {
        true => Ok(()),
        false => Err(s3_error!(
            InvalidRequest,
            "Events need feature level {REPLICATION}: upgrade all nodes, and reset the setting feature_level.hold."
        )),
    }
}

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
            "Events go to webhooks only: use a QueueConfiguration with the ARN from `lakeport admin webhook list`."
        ));
    }
    Document::check_elements(req.extensions.get(), ELEMENTS)?;
    require_change_log(&api.engine).await?;
    let view = api.gateway.metadata().control(Freshness::Linearizable).await;
    let (view, mut rules) = (view.map_err(|error| from_engine(error.into()))?, Vec::new());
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
        rules.push(rule_of(&view, queue)?);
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

fn rule_of(view: &ControlView, queue: &QueueConfiguration) -> S3Result<NotificationRule> {
    let arn = &queue.queue_arn;
    let target = match arn.split(':').collect::<Vec<_>>()[..] {
        ["arn", _, "sqs", _, name, "webhook"] | ["arn", "aws", "sqs", _, _, name] => {
            format!("{EVENT_TARGET_PREFIX}{name}")
        }
        _ => String::new(),
    };
    let found = view
        .sealed_secret(&target)
        .map_err(|error| from_engine(MetadataError::from(error).into()))?;
    if found.is_none() {
        return Err(s3_error!(
            InvalidArgument,
            "No webhook has the ARN '{arn}': see `lakeport admin webhook list`, or add one with `lakeport admin webhook add`."
        ));
    }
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
