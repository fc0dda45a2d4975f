//! Sends events to one webhook or Kafka topic: at least once, and those of one key, table or share in order.
//!
//! Two loops share a [`Schedule`]: one posts, and the other reads the logs and stores the progress.

use super::erase::erase_skipped;
use super::event::{FAILING, HELD, SKIPPED, SKIPS, decode};
use super::kafka::Producer;
use super::schedule::{Place, Schedule};
use super::{PAGE_ROWS, SKIPPED_MAX, read_all, timeout_of};
use crate::config::Stored;
use crate::error::{Error, Result};
use crate::node::Replication;
use crate::status::control_position;
use crate::wire::Event;
use futures::stream::{FuturesUnordered, StreamExt};
use http::header::AUTHORIZATION;
use lakeport_admin_api::WebhookSpec;
use lakeport_change_log::{Heads, Queues, Reader};
use lakeport_http::{ClientBuilder, Destination, authorization};
use lakeport_metadata::control::ControlView;
use lakeport_proto::control::{ControlCursor, site_command};
use lakeport_proto::index::Change;
use lakeport_types::causes;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout, timeout_at};

const POLL_EVERY: Duration = Duration::from_millis(250);
const CLIENT_RETRY: Duration = Duration::from_secs(10);

enum Sender<'a> {
    Http(reqwest::Client),
    Kafka(Producer<'a>),
}

struct Delivery<'a> {
    node: &'a Replication,
    webhook: &'a Stored<WebhookSpec>,
    sender: Sender<'a>,
    schedule: Mutex<Schedule>,
    wake_poster: Notify,
    wake_reader: Notify,
}

/// How far the logs are read.
#[derive(Default)]
struct Reading {
    has_begun: bool,
    at: Place,
    reader: Option<Reader>,
    /// The last erasure that was applied to the events that are set aside.
    last_erasure: u64,
}

impl Replication {
    /// Runs until it is dropped.
    pub(crate) async fn deliver(self: Arc<Self>, webhook: Stored<WebhookSpec>) {
        let spec = &webhook.value;
        let sender = match &spec.kafka {
            Some(kafka) => {
                Sender::Kafka(Producer::new(kafka, self.deps.ca_file.as_deref(), timeout_of(spec)))
            }
            None => Sender::Http(self.webhook_client(&webhook.id).await),
        };
        let delivery = Delivery {
            node: &self,
            webhook: &webhook,
            sender,
            schedule: Mutex::new(Schedule::new(spec.kafka.is_some())),
            wake_poster: Notify::new(),
            wake_reader: Notify::new(),
        };
        futures::future::join3(
            delivery.keep_reading(),
            delivery.keep_posting(),
            delivery.keep_connected(),
        )
        .await;
    }

    async fn webhook_client(&self, id: &str) -> reqwest::Client {
        loop {
            let builder = ClientBuilder::new(Destination::Webhook);
            match builder.ca_file(self.deps.ca_file.as_deref()).and_then(ClientBuilder::build) {
                Ok(client) => return client,
                Err(why) => self.note_result(id, 0, Some(&Error::failed(why))),
            }
            sleep(CLIENT_RETRY).await;
        }
    }
}

impl Delivery<'_> {
    /// So that the status shows a wrong password or topic before the first event, also on a standby.
    async fn keep_connected(&self) {
        while let Sender::Kafka(producer) = &self.sender {
            let _ = producer.check().await;
            sleep(CLIENT_RETRY).await;
        }
    }

    fn error(&self) -> Option<String> {
        let failing = self.schedule.lock().error();
        match &self.sender {
            Sender::Http(_) => failing,
            Sender::Kafka(producer) => failing.or_else(|| producer.error()),
        }
    }

    async fn keep_reading(&self) {
        let mut reading = Reading::default();
        loop {
            let result = Box::pin(self.round(&mut reading)).await;
            let has_more = matches!(result, Ok(true));
            let error = result.err().or_else(|| self.error().map(Error::failed));
            self.node.note_result(&self.webhook.id, 0, error.as_ref());
            self.wake_poster.notify_one();
            // Even with more to read, the requests and the leader's other work get their turn.
            let pause = if has_more { Duration::from_millis(1) } else { POLL_EVERY };
            let _ = timeout(pause, self.wake_reader.notified()).await;
        }
    }

    /// Returns whether there is more to do at once.
    async fn round(&self, reading: &mut Reading) -> Result<bool> {
        let logs = &self.node.logs;
        let id = &self.webhook.id;
        let view = self.node.view().await?;
        let heads = logs.heads(&view).await?;
        let cursors =
            Place { index: heads.positions_of(id), control: control_position(&view, id)? };
        if cursors.index.len() < heads.0.len() {
            return Ok(false);
        }
        let queues = Queues::of(logs, &heads, id);
        // A former leader may have held events after this one began.
        let has_orphans = heads.n_queued(id, HELD) > 0 && self.schedule.lock().n_holding() == 0;
        if !reading.has_begun || has_orphans {
            self.adopt(&queues, reading.has_begun).await?;
        }
        reading.has_begun = true;
        for (group, position) in &cursors.index {
            reading.at.index.entry(*group).or_insert(*position);
        }
        reading.at.control = cursors.control.and(reading.at.control.max(cursors.control));
        let has_more = self.read(&view, &heads, reading).await?;
        let erasures = match heads.n_queued(id, SKIPPED) {
            0 => Vec::new(),
            _ => view.erasures(reading.last_erasure)?,
        };
        drop(view);
        if let Some(last) = erasures.last() {
            erase_skipped(&queues, &erasures).await?;
            reading.last_erasure = last.id;
        }
        self.wake_poster.notify_one();
        if !has_more || !self.schedule.lock().has_room() {
            self.schedule.lock().sweep();
            if heads.n_queued(id, SKIPS) > 0 {
                for row in read_all(&queues, SKIPS).await? {
                    self.schedule.lock().skip(&String::from_utf8_lossy(&row.key), decode(&row)?);
                }
            }
        }
        let n_held = heads.n_queued(id, HELD);
        let has_loaded = self.store(&queues, n_held, &cursors, reading).await?;
        queues.drop_first(SKIPPED, heads.n_queued(id, SKIPPED).saturating_sub(SKIPPED_MAX)).await?;
        Ok(has_loaded || (has_more && self.schedule.lock().has_room()))
    }

    /// Finds the subjects that have held events, and at the start those that were failing.
    async fn adopt(&self, queues: &Queues, has_begun: bool) -> Result<()> {
        let mut from = Vec::new();
        loop {
            let rows = queues.read(HELD, from.clone(), PAGE_ROWS).await?;
            if rows.is_empty() {
                break;
            }
            for row in &rows {
                let subject = decode::<Event>(row)?.subject;
                from = [subject.as_bytes(), &[1]].concat();
                self.schedule.lock().adopt_held(subject);
            }
        }
        if !has_begun {
            for row in read_all(queues, FAILING).await? {
                self.schedule.lock().adopt_failure(decode(&row)?);
            }
        }
        Ok(())
    }

    /// Reads one page of each kind of log, if there is room. Returns whether more may follow.
    async fn read(&self, view: &ControlView, heads: &Heads, reading: &mut Reading) -> Result<bool> {
        if !self.schedule.lock().has_room() {
            return Ok(true);
        }
        let has_control = self.read_control(view, &mut reading.at)?;
        let logs = &self.node.logs;
        let end = heads.positions();
        let mut reader = match reading.reader.take() {
            Some(reader) => reader,
            None if end == reading.at.index => return Ok(has_control),
            None if !logs.is_unchanged_since(view).await? => return Ok(true),
            None => Reader::new(logs, reading.at.index.clone(), end),
        };
        let Some(page) = reader.next().await? else {
            let n_unread = heads
                .positions()
                .values()
                .sum::<u64>()
                .saturating_sub(reading.at.index.values().sum());
            return Ok(has_control || n_unread >= u64::from(PAGE_ROWS));
        };
        let events = self.events_of(view, page.changes)?;
        reading.at.index.extend(reader.positions());
        self.schedule.lock().add(events, reading.at.clone());
        reading.reader = Some(reader);
        Ok(true)
    }

    fn events_of(&self, view: &ControlView, changes: Vec<Change>) -> Result<Vec<Event>> {
        let id = &self.webhook.id;
        let mut events = Vec::new();
        let base = view.sequencer_base()?;
        for mut change in changes {
            change.order += base;
            events.extend(Event::of_commit(&change).filter(|_| self.webhook.value.tables));
            if change.rules.iter().any(|rule| rule.target == *id) {
                let bucket =
                    view.bucket(&change.bucket)?.filter(|bucket| bucket.id.0 == change.bucket_id);
                let owner = bucket.map(|bucket| bucket.owner).unwrap_or_default();
                events.extend(Event::of_rules(change, id, &owner));
            }
        }
        Ok(events)
    }

    /// Returns whether the page was full.
    fn read_control(&self, view: &ControlView, at: &mut Place) -> Result<bool> {
        let Some(after) = at.control else {
            return Ok(false);
        };
        let changes = view.changes(after, PAGE_ROWS as usize)?;
        // Each site counts for itself, and the sequencer must go on rising after a switchover.
        let base = view.sequencer_base()? + (view.site()?.epoch << 48);
        let spec = &self.webhook.value;
        let mut events = Vec::new();
        for change in &changes {
            at.control = Some(change.number);
            for (event, index) in change.events.iter().zip(0..) {
                // A token's event names no share, so all events of shares keep one order.
                let (is_wanted, subject) = event
                    .fields
                    .get("uuid")
                    .map_or((spec.shares, "shares"), |uuid| (spec.tables, uuid));
                events.extend(is_wanted.then(|| Event {
                    subject: subject.to_owned(),
                    sequencer: base + change.number.max(change.sequence),
                    index,
                    stamp_ms: change.stamp_ms,
                    other: Some(event.clone()),
                    ..Event::default()
                }));
            }
        }
        self.schedule.lock().add(events, at.clone());
        Ok(changes.len() == PAGE_ROWS as usize)
    }

    /// Stores the edits, and only then moves the cursors and reads held events. Returns whether it read any.
    async fn store(
        &self,
        queues: &Queues,
        n_held: u64,
        cursors: &Place,
        reading: &mut Reading,
    ) -> Result<bool> {
        let (passed, (to_load, max), edits) = {
            let mut schedule = self.schedule.lock();
            schedule.hold(n_held);
            (schedule.passed(), schedule.to_load(), schedule.edits.clone())
        };
        let mut rows: Vec<_> = edits
            .iter()
            .map(|((queue, key), value)| queues.row(*queue, key.clone(), value.clone()))
            .collect();
        if rows.iter().any(|row| row.queue == SKIPPED) {
            reading.last_erasure = 0;
        }
        // An event that is set aside has its new row before it loses the old one.
        rows.sort_by_key(|row| row.value.is_empty());
        queues.edit(&rows).await?;
        self.schedule.lock().edits.retain(|key, value| edits.get(key) != Some(&*value));
        self.node.logs.advance(&self.webhook.id, &cursors.index, &passed.index).await?;
        if let Some((from, position)) = cursors.control.zip(passed.control)
            && from < position
        {
            let cursor = ControlCursor { name: self.webhook.id.clone(), position, n_dropped: 0 };
            self.node.change_site(site_command::Kind::Cursor(cursor)).await?;
        }
        for name in to_load.iter().take(PAGE_ROWS as usize) {
            let prefix = [name.as_bytes(), &[0]].concat();
            let rows =
                queues.read(HELD, prefix.clone(), u32::try_from(max).unwrap_or(PAGE_ROWS)).await?;
            let events = rows
                .iter()
                .filter(|row| row.key.starts_with(&prefix))
                .map(decode)
                .collect::<Result<_>>()?;
            self.schedule.lock().load(name, events);
            self.wake_poster.notify_one();
        }
        Ok(!to_load.is_empty())
    }

    async fn keep_posting(&self) {
        let mut requests = FuturesUnordered::new();
        loop {
            let due = {
                let mut schedule = self.schedule.lock();
                while let Some(event) = schedule.start() {
                    requests.push(async move { (self.post(&event).await, event) });
                }
                schedule.next_retry().unwrap_or_else(|| Instant::now() + POLL_EVERY)
            };
            let (result, event) = tokio::select! {
                biased;
                Some(ended) = requests.next() => ended,
                _ = timeout_at(due, self.wake_poster.notified()) => continue,
            };
            let label = if result.is_ok() { "delivered" } else { "failed" };
            metrics::counter!("lakeport_webhook_requests_total", "webhook" => self.webhook.name().to_owned(), "result" => label).increment(1);
            if self.schedule.lock().finish(event, result) {
                self.wake_reader.notify_one();
            }
        }
    }

    async fn post(&self, event: &Event) -> Result<(), String> {
        let spec = &self.webhook.value;
        let body = || event.body(spec.format.unwrap_or_default(), &self.node.deps.region);
        let client = match &self.sender {
            Sender::Http(client) => client,
            Sender::Kafka(producer) => {
                return producer
                    .send(&event.subject, || body().to_string(), self.node.now_ms())
                    .await;
            }
        };
        let allowed = timeout_of(spec);
        let mut request = client.post(&spec.url).timeout(allowed).json(&body());
        if let Some(token) = &spec.token {
            request = request.header(AUTHORIZATION, authorization(token)?);
        }
        let mut response = request.send().await.map_err(|error| {
            if error.is_timeout() && !error.is_connect() {
                format!("the request timed out after {allowed:?} (see `webhook add --timeout`)")
            } else {
                causes(&error.without_url())
            }
        })?;
        // So that the connection is used again.
        while let Ok(Some(_)) = response.chunk().await {}
        match response.status() {
            status if status.is_success() => Ok(()),
            status => Err(format!("the webhook responded {status}")),
        }
    }
}
