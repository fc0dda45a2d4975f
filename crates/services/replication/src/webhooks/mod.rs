//! Webhooks: their configuration, and their cursors in the logs. A Kafka target is a webhook with another sender.

mod deliver;
mod erase;
mod event;
mod kafka;
mod schedule;
mod skip;

use crate::config::{self, Stored, removal};
use crate::error::{Error, Result};
use crate::node::Replication;
use crate::versions::buckets_of;
use event::{FAILING, HELD, SKIPPED, decode};
use futures::future::BoxFuture;
use lakeport_admin_api::{EventFormat, Webhook, WebhookList, WebhookSpec};
use lakeport_change_log::{Heads, Queues};
use lakeport_http::validate_endpoint;
use lakeport_metadata::control::ControlView;
use lakeport_metadata::control::limits::SEALED_BYTES_MAX;
use lakeport_metadata::control::replicated::EVENT_TARGET_PREFIX;
use lakeport_metadata::ranges::raise_order;
use lakeport_proto::control::{Basis, ControlCursor, site_command};
use lakeport_proto::index::change_log_command::Kind;
use lakeport_proto::index::{LogCursor, LogScope, QueueRow};
use lakeport_types::IndexGroupId;
use std::time::Duration;

/// Each reads the logs by itself.
const WEBHOOKS_MAX: usize = 16;
/// The default time-out of a request.
const TIMEOUT_SECONDS: u64 = 15;
/// A request that hangs takes one of the webhook's few places for so long.
const TIMEOUT_SECONDS_MAX: u64 = 900;
/// Adding a Kafka target waits at most this long to say whether it works.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// Leaves room for what sealing adds.
const SPEC_BYTES_MAX: usize = SEALED_BYTES_MAX - 1_024;
const PAGE_ROWS: u32 = 1_000;
/// The list names so many failing events of each webhook.
const NAMED_MAX: u32 = 100;
/// So many of the latest events that were set aside are kept. One response has them all.
const SKIPPED_MAX: u64 = 1_000;
/// The stored URL has the time-out and format after this, as a fragment.
const OPTIONS: &str = "#lakeport=";

fn to_stored(spec: &WebhookSpec) -> WebhookSpec {
    let mut stored = spec.clone();
    if spec.kafka.is_some() {
        stored.format.get_or_insert(EventFormat::Minio);
        return stored;
    }
    let options = (stored.timeout_seconds.take(), stored.format.take());
    if options != (None, None) || stored.url.contains(OPTIONS) {
        stored.url = format!("{}{OPTIONS}{}", spec.url, serde_json::json!(options));
    }
    stored
}

fn read_options(spec: &mut WebhookSpec) {
    if let Some(at) = spec.url.rfind(OPTIONS)
        && let Ok(options) = serde_json::from_str::<(Option<u64>, Option<EventFormat>)>(
            &spec.url[at + OPTIONS.len()..],
        )
    {
        (spec.timeout_seconds, spec.format) = options;
        spec.url.truncate(at);
    }
}

fn timeout_of(spec: &WebhookSpec) -> Duration {
    Duration::from_secs(spec.timeout_seconds.unwrap_or(TIMEOUT_SECONDS))
}

fn validate(spec: &WebhookSpec) -> Result<(), String> {
    if spec.timeout_seconds.is_some_and(|n| !(1..=TIMEOUT_SECONDS_MAX).contains(&n)) {
        return Err(format!("the time-out is 1 to {TIMEOUT_SECONDS_MAX} seconds"));
    }
    let Some(target) = &spec.kafka else {
        return validate_endpoint("webhook", &spec.url, spec.token.as_deref()).map(drop);
    };
    if !spec.url.is_empty() || spec.token.is_some() {
        return Err("a Kafka target has no URL or token".to_owned());
    }
    if serde_json::json!(spec).to_string().len() > SPEC_BYTES_MAX {
        return Err(format!(
            "a Kafka target with its certificates may have {SPEC_BYTES_MAX} bytes: put a large CA bundle into each node's --ca-file"
        ));
    }
    kafka::validate(target)
}

fn no_such_webhook(name: &str) -> Error {
    Error::new(
        "NoSuchWebhook",
        format!("there is no webhook or Kafka target '{name}'"),
        "see `lakeport admin webhook list`",
    )
}

/// For the queues that are no longer than the schedule has subjects.
async fn read_all(queues: &Queues, queue: u32) -> Result<Vec<QueueRow>> {
    let mut rows = Vec::<QueueRow>::new();
    loop {
        let from = rows.last().map(|last| [&last.key[..], &[0]].concat()).unwrap_or_default();
        match queues.read(queue, from, PAGE_ROWS).await? {
            page if page.is_empty() => return Ok(rows),
            page => rows.extend(page),
        }
    }
}

pub(crate) fn describe(
    view: &ControlView,
    heads: &Heads,
    webhook: &Stored<WebhookSpec>,
) -> Result<Webhook> {
    let control = view.cursors()?.into_iter().find(|cursor| cursor.name == webhook.id);
    let last = view.counters().log.unwrap_or_default().last;
    let (backlog, dropped) =
        control.map_or((0, 0), |cursor| (last.saturating_sub(cursor.position), cursor.n_dropped));
    let (arn, origin) = match &webhook.value.kafka {
        Some(target) => (
            format!("arn:minio:sqs::{}:kafka", webhook.name()),
            format!("kafka://{}/{}", target.brokers.join(","), target.topic),
        ),
        None => (
            format!("arn:lakeport:sqs::{}:webhook", webhook.name()),
            validate_endpoint("webhook", &webhook.value.url, None).unwrap_or_default(),
        ),
    };
    Ok(Webhook {
        revision: webhook.revision,
        name: webhook.name().to_owned(),
        arn,
        origin,
        kafka: webhook.value.kafka.as_ref().map(kafka::describe),
        tables: webhook.value.tables,
        shares: webhook.value.shares,
        backlog: backlog + heads.backlog_of(&webhook.id) + heads.n_queued(&webhook.id, HELD),
        dropped: dropped
            + heads.cursors(&webhook.id).map(|(_, cursor)| cursor.n_dropped).sum::<u64>(),
        error: None,
        timeout_seconds: webhook.value.timeout_seconds.unwrap_or(TIMEOUT_SECONDS),
        format: webhook.value.format.unwrap_or_default(),
        failing_keys: heads.n_queued(&webhook.id, FAILING),
        failing: Vec::new(),
        skipped: heads.n_queued(&webhook.id, SKIPPED),
    })
}

impl Replication {
    pub(crate) fn stored_webhooks(&self, view: &ControlView) -> Result<Vec<Stored<WebhookSpec>>> {
        let mut webhooks = self.all_stored(view, EVENT_TARGET_PREFIX)?;
        for webhook in &mut webhooks {
            read_options(&mut webhook.value);
        }
        Ok(webhooks)
    }

    pub fn webhooks(&self) -> BoxFuture<'_, Result<WebhookList>> {
        Box::pin(async move {
            let view = self.view().await?;
            let mut list = WebhookList::default();
            let stored = self.stored_webhooks(&view)?;
            if !stored.is_empty() {
                let heads = self.logs.heads(&view).await?;
                let progress = self.leader_progress().await?;
                for webhook in &stored {
                    let error = progress.get(&webhook.id).and_then(crate::peers::Progress::error);
                    let mut status = Webhook { error, ..describe(&view, &heads, webhook)? };
                    if status.failing_keys > 0 {
                        let queues = Queues::of(&self.logs, &heads, &webhook.id);
                        for row in queues.read(FAILING, Vec::new(), NAMED_MAX).await? {
                            status.failing.push(skip::describe(decode(&row)?));
                        }
                    }
                    list.webhooks.push(status);
                }
            }
            Ok(list)
        })
    }

    /// Adds or changes a webhook. It gets every event that is committed after this has returned.
    /// Returns all webhooks. The error of this Kafka target is from a new attempt to connect.
    pub fn put_webhook<'a>(
        &'a self,
        name: &'a str,
        spec: WebhookSpec,
        based_on: Option<Basis>,
    ) -> BoxFuture<'a, Result<WebhookList>> {
        Box::pin(async move {
            config::check_name(name)?;
            validate(&spec).map_err(Error::invalid)?;
            let view = self.view().await?;
            let stored = self.stored_webhooks(&view)?;
            match stored.iter().find(|other| other.name() == name) {
                None if stored.len() >= WEBHOOKS_MAX => {
                    return Err(Error::invalid(format!(
                        "a store has at most {WEBHOOKS_MAX} webhooks and Kafka targets"
                    )));
                }
                // The ARNs in the buckets' rules name the kind.
                Some(known) if known.value.kafka.is_some() != spec.kafka.is_some() => {
                    let kind = if spec.kafka.is_some() { "webhook" } else { "Kafka target" };
                    return Err(Error::conflict(
                        format!("'{name}' is the name of a {kind}"),
                        "choose another name, or remove it with `lakeport admin webhook remove`",
                    ));
                }
                _ => {}
            }
            let id = format!("{EVENT_TARGET_PREFIX}{name}");
            let heads = self.logs.heads(&view).await?;
            let is_new = view.sealed_secret(&id)?.is_none();
            let is_first = stored.is_empty();
            self.store(self.sealed(&id, &to_stored(&spec)), based_on).await?;
            if is_new {
                // The removal of a namesake may have been interrupted.
                Queues::of(&self.logs, &heads, &id).clear().await?;
            }
            if is_first {
                self.align_orders(&heads).await?;
            }
            self.ensure_cursors(&view, &heads, &id, &spec, true).await?;
            drop(view);
            let mut list = self.webhooks().await?;
            let added = list.webhooks.iter_mut().find(|webhook| webhook.name == name);
            if let Some((added, target)) = added.zip(spec.kafka.as_ref()) {
                let allowed = timeout_of(&spec).min(CHECK_TIMEOUT);
                let producer = kafka::Producer::new(target, self.deps.ca_file.as_deref(), allowed);
                added.error = producer.check().await.err();
            }
            Ok(list)
        })
    }

    /// Removes a webhook with its backlog. Fails if there is none of this name, or a bucket still
    /// sends it events.
    pub fn remove_webhook<'a>(
        &'a self,
        name: &'a str,
        based_on: Option<Basis>,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let view = self.view().await?;
            let id = format!("{EVENT_TARGET_PREFIX}{name}");
            if view.sealed_secret(&id)?.is_none() {
                return Err(no_such_webhook(name));
            }
            for (_, bucket) in buckets_of(&view)? {
                let settings = self
                    .bucket_row(&bucket)
                    .await?
                    .and_then(|row| row.settings)
                    .unwrap_or_default();
                if settings.notifications.iter().any(|rule| rule.target == id) {
                    return Err(Error::conflict(
                        format!("bucket '{}' sends events to this webhook", bucket.name),
                        "remove its rules first, such as with `mc event remove`",
                    ));
                }
            }
            self.store(removal(&id), based_on).await?;
            self.remove_unused_cursors(&self.logs.heads(&view).await?).await?;
            let heads = self.logs.heads(&view).await?;
            Ok(Queues::of(&self.logs, &heads, &id).clear().await?)
        })
    }

    /// While the store had no webhook, a bucket may have been created again in a group with lower sequencers.
    async fn align_orders(&self, heads: &Heads) -> Result<()> {
        let highest = heads.last_order();
        for (group, head) in &heads.0 {
            if head.last_order < highest {
                self.logs.0.propose_index(IndexGroupId(*group), raise_order(highest)).await?;
            }
        }
        Ok(())
    }

    /// A missing cursor begins at these heads if `is_new`, and otherwise at the oldest row.
    pub(crate) async fn ensure_cursors(
        &self,
        view: &ControlView,
        heads: &Heads,
        id: &str,
        spec: &WebhookSpec,
        is_new: bool,
    ) -> Result<()> {
        let scope = i32::from(if spec.tables { LogScope::Commits } else { LogScope::Rules });
        for (group, head) in &heads.0 {
            let cursor = match head.cursors.iter().find(|cursor| cursor.name == id) {
                Some(known) if known.scope == scope => continue,
                Some(known) => LogCursor { scope, ..known.clone() },
                None => LogCursor {
                    name: id.to_owned(),
                    position: if is_new { head.log.unwrap_or_default().last } else { 0 },
                    scope,
                    n_dropped: 0,
                },
            };
            self.logs.change(*group, Kind::Put(cursor)).await?;
        }
        let position = view.counters().log.unwrap_or_default().last;
        let change = match (spec.tables || spec.shares, crate::status::control_position(view, id)?)
        {
            (true, None) => site_command::Kind::Cursor(ControlCursor {
                name: id.to_owned(),
                position,
                n_dropped: 0,
            }),
            (false, Some(_)) => site_command::Kind::RemoveCursor(id.to_owned()),
            _ => return Ok(()),
        };
        self.change_site(change).await.map(drop)
    }
}
