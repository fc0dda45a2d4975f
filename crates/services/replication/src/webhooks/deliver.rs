//! Posts events to one webhook: at least once, and those of one key, table or share in order.

use crate::config::Stored;
use crate::error::{Error, Result};
use crate::node::{Replication, lanes};
use crate::status::control_position;
use http::header::AUTHORIZATION;
use lakeport_admin_api::WebhookSpec;
use lakeport_change_log::{Reader, s3_event};
use lakeport_env::Backoff;
use lakeport_http::{ClientBuilder, Destination, authorization};
use lakeport_metadata::control::ControlView;
use lakeport_metadata::index::commit_of_file;
use lakeport_proto::control::{ControlCursor, site_command};
use lakeport_proto::index::Change;
use lakeport_types::causes;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const POLL_EVERY: Duration = Duration::from_millis(250);
/// Requests to one webhook at once.
const LANES: usize = 32;
const REQUEST_TIME_MAX: Duration = Duration::from_secs(15);
/// The pause after a failure doubles up to this.
const PAUSE_MAX: Duration = Duration::from_secs(10);
const CONTROL_PAGE: usize = 1_000;

struct Event {
    /// Events with the same subject keep their order.
    subject: String,
    body: Value,
}

impl Event {
    /// `EventName` and `Key` are what receivers that were written for MinIO read.
    fn new(name: &str, subject: String, record: &Value) -> Self {
        Self { body: json!({ "EventName": name, "Key": subject, "Records": [record] }), subject }
    }

    fn of_lakeport(
        name: &str,
        subject: String,
        (stamp_ms, sequence): (u64, u64),
        fields: &Value,
    ) -> Self {
        let noun = if name.starts_with("Share:") { "share" } else { "table" };
        let record = json!({
            "eventVersion": "1.0",
            "eventSource": "lakeport",
            "eventTime": s3_event::print_time(stamp_ms),
            "eventName": name,
            "sequencer": format!("{sequence:016X}"),
            noun: fields,
        });
        Self::new(&format!("lakeport:{name}"), subject, &record)
    }
}

struct Delivery<'a> {
    node: &'a Replication,
    webhook: &'a Stored<WebhookSpec>,
    client: reqwest::Client,
}

impl Replication {
    /// Runs until it is dropped.
    pub(crate) async fn deliver(self: Arc<Self>, webhook: Stored<WebhookSpec>) {
        let client = loop {
            let builder = ClientBuilder::new(Destination::Webhook);
            match builder.ca_file(self.deps.ca_file.as_deref()).and_then(ClientBuilder::build) {
                Ok(client) => break client,
                Err(why) => self.note_result(&webhook.id, LANES, Some(&Error::failed(why))),
            }
            sleep(PAUSE_MAX).await;
        };
        let delivery = Delivery { node: &self, webhook: &webhook, client };
        loop {
            let result = Box::pin(delivery.round()).await;
            self.note_result(&webhook.id, LANES, result.err().as_ref());
            sleep(POLL_EVERY).await;
        }
    }
}

impl Delivery<'_> {
    async fn round(&self) -> Result<()> {
        let (logs, id) = (&self.node.logs, &self.webhook.id);
        let view = self.node.view().await?;
        let heads = logs.heads(&view).await?;
        let mut at = heads.positions_of(id);
        let is_due = heads.backlog_of(id) > 0
            && at.len() == heads.0.len()
            && logs.is_unchanged_since(&view).await?;
        self.control_events(view).await?;
        let mut reader = Reader::new(logs, at.clone(), heads.positions());
        while is_due && let Some(page) = reader.next().await? {
            let events = page.changes.iter().flat_map(|change| self.events_of(change)).collect();
            self.post_all(events).await;
            logs.advance(id, &at, reader.positions()).await?;
            at.clone_from(reader.positions());
        }
        Ok(())
    }

    fn events_of(&self, change: &Change) -> Vec<Event> {
        let rules = change.rules.iter().filter(|rule| rule.target == self.webhook.id);
        let mut events: Vec<Event> = rules
            .map(|rule| {
                let record = s3_event::record(change, &rule.id, &self.node.deps.region);
                Event::new(
                    s3_event::name_of(change.kind()),
                    format!("{}/{}", change.bucket, change.key),
                    &record,
                )
            })
            .collect();
        if let Some((table, version)) = commit_of_file(&change.key)
            .filter(|_| self.webhook.value.tables && change.kind().is_creation())
        {
            let location = format!("s3://{}/{}", change.bucket, table.trim_end_matches('/'));
            let fields =
                json!({ "format": "delta", "location": location, "version": version.to_string() });
            events.push(Event::of_lakeport(
                "Table:Committed",
                location,
                (change.stamp_ms, change.order),
                &fields,
            ));
        }
        events
    }

    async fn control_events(&self, view: ControlView) -> Result<()> {
        let Some(after) = control_position(&view, &self.webhook.id)? else {
            return Ok(());
        };
        let (changes, epoch) = (view.changes(after, CONTROL_PAGE)?, view.site()?.epoch);
        // A dead endpoint must not keep a snapshot of the metadata open.
        drop(view);
        let (spec, mut events) = (&self.webhook.value, Vec::new());
        for change in &changes {
            for event in &change.events {
                // A token's event names no share, so all events of shares keep one order.
                let (is_wanted, subject) = event
                    .fields
                    .get("uuid")
                    .map_or((spec.shares, "shares"), |uuid| (spec.tables, uuid));
                if is_wanted {
                    // Each site counts for itself, and the sequencer must go on rising after a promotion.
                    let sequence = epoch << 48 | change.number;
                    events.push(Event::of_lakeport(
                        &event.name,
                        subject.to_owned(),
                        (change.stamp_ms, sequence),
                        &json!(event.fields),
                    ));
                }
            }
        }
        self.post_all(events).await;
        if let Some(last) = changes.last() {
            let cursor = ControlCursor {
                name: self.webhook.id.clone(),
                position: last.number,
                n_dropped: 0,
            };
            self.node.change_site(site_command::Kind::Cursor(cursor)).await?;
        }
        Ok(())
    }

    /// Returns when the webhook has accepted them all.
    async fn post_all(&self, events: Vec<Event>) {
        let lanes = lanes(LANES, events, |event| &event.subject).into_iter().enumerate();
        let lanes: Vec<_> = lanes.map(|(lane, events)| self.post_in_order(lane, events)).collect();
        futures::future::join_all(lanes).await;
    }

    async fn post_in_order(&self, lane: usize, events: Vec<Event>) {
        let count = |result| {
            metrics::counter!("lakeport_webhook_requests_total", "webhook" => self.webhook.name().to_owned(), "result" => result).increment(1)
        };
        for event in events {
            let mut retries = Backoff::doubling(POLL_EVERY, PAUSE_MAX).start();
            while let Err(why) = self.post(&event.body).await {
                count("failed");
                self.node.note_result(&self.webhook.id, lane, Some(&Error::failed(why)));
                retries.wait().await;
            }
            count("delivered");
            self.node.note_result(&self.webhook.id, lane, None);
        }
    }

    async fn post(&self, body: &Value) -> Result<(), String> {
        let mut request =
            self.client.post(&self.webhook.value.url).timeout(REQUEST_TIME_MAX).json(body);
        if let Some(token) = &self.webhook.value.token {
            request = request.header(AUTHORIZATION, authorization(token)?);
        }
        let mut response = request.send().await.map_err(|error| causes(&error.without_url()))?;
        // So that the connection is used again.
        while let Ok(Some(_)) = response.chunk().await {}
        match response.status() {
            status if status.is_success() => Ok(()),
            status => Err(format!("the webhook responded {status}")),
        }
    }
}
