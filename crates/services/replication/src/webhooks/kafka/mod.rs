//! Produces events to a Kafka topic, with `acks=all`.
//!
//! The schedule keeps the order and retries, so a batch has at most one event of each key. The records that arrive during a
//! partition's request form its next batch. A failure is remembered until the [`Session`] is replaced, so that all waiting
//! events share one time-out and one attempt to reconnect.

mod config;
mod errors;
mod throttle;

pub(super) use config::{describe, validate};

use errors::{explain, is_about_records};
use futures::future::try_join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use lakeport_admin_api::KafkaSpec;
use lakeport_http::check_host_addresses;
use parking_lot::Mutex;
use rskafka::chrono::DateTime;
use rskafka::client::partition::{Compression, PartitionClient, UnknownTopicHandling};
use rskafka::client::{Client, ClientBuilder};
use rskafka::record::Record;
use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use throttle::unless_throttled;
use tokio::sync::{Mutex as AsyncMutex, oneshot};
use tokio::time::{Instant, sleep, timeout};

/// Well below Kafka's default `max.message.bytes`, which limits a whole batch.
const BATCH_BYTES: usize = 256 * 1024;
/// The library opens a connection for each partition.
const PARTITIONS_MAX: usize = 1_024;
/// A new session finds added partitions, and comes before brokers and load balancers close idle connections.
const SESSION_AGE_MAX: Duration = Duration::from_secs(180);
/// The least time between two sessions.
const RECONNECT_AFTER: Duration = Duration::from_secs(2);
/// How long a broker gets to create a missing topic, before that is reported.
const AUTO_CREATE_WAIT: Duration = Duration::from_secs(1);
/// By default a broker measures a client's rate over 11 seconds, so the whole quota is available after this.
const THROTTLE_PAUSE: Duration = Duration::from_secs(12);
const THROTTLED: &str = "the broker throttles this client (raise its quota in Kafka)";

type Result<T> = std::result::Result<T, String>;
type Waiting = (Record, oneshot::Sender<Result<()>>);

pub(super) struct Producer<'a> {
    spec: &'a KafkaSpec,
    ca_file: Option<&'a Path>,
    timeout: Duration,
    /// The result of the last attempt to connect, and when it ended.
    session: AsyncMutex<Option<(Instant, Result<Session>)>>,
    /// The error in `session`, which is readable during the next attempt.
    error: Mutex<Option<String>>,
    throttled_at: Mutex<Option<Instant>>,
}

/// The topic as the brokers described it at one time.
struct Session {
    cluster: Arc<Cluster>,
    partitions: Vec<Arc<Partition>>,
}

struct Cluster {
    client: Client,
    has_failed: AtomicBool,
}

struct Partition {
    cluster: Arc<Cluster>,
    number: i32,
    waiting: Mutex<VecDeque<Waiting>>,
    /// Its holder sends the waiting records of all.
    connection: AsyncMutex<Option<Result<PartitionClient>>>,
}

impl<'a> Producer<'a> {
    pub(super) fn new(spec: &'a KafkaSpec, ca_file: Option<&'a Path>, timeout: Duration) -> Self {
        Self {
            spec,
            ca_file,
            timeout,
            session: AsyncMutex::default(),
            error: Mutex::default(),
            throttled_at: Mutex::default(),
        }
    }

    /// Why the last attempt to connect failed, or why sending pauses.
    pub(super) fn error(&self) -> Option<String> {
        self.pause_left().map(|_| self.about_topic(THROTTLED)).or_else(|| self.error.lock().clone())
    }

    fn pause_left(&self) -> Option<Duration> {
        self.throttled_at.lock().and_then(|at| THROTTLE_PAUSE.checked_sub(at.elapsed()))
    }

    /// Connects if that is due, and produces nothing.
    pub(super) async fn check(&self) -> Result<()> {
        self.partition("").await.map(drop)
    }

    /// Returns when all in-sync replicas have the record. After an error they may have it too.
    pub(super) async fn send(
        &self,
        key: &str,
        value: impl FnOnce() -> String,
        now_ms: u64,
    ) -> Result<()> {
        let partition = self.partition(key).await?;
        let record = Record {
            key: Some(key.into()),
            value: Some(value().into_bytes()),
            headers: BTreeMap::new(),
            // With the event's own time, the topic's retention could delete a backlog as it arrives.
            timestamp: DateTime::from_timestamp_millis(now_ms.cast_signed()).unwrap_or_default(),
        };
        let (sender, mut receiver) = oneshot::channel();
        partition.waiting.lock().push_back((record, sender));
        let mut connection = partition.connection.lock().await;
        loop {
            match receiver.try_recv() {
                Ok(result) => return result,
                Err(oneshot::error::TryRecvError::Empty) => {
                    Box::pin(self.send_batch(&partition, &mut connection)).await;
                }
                Err(_) => return Err("the request was cancelled".to_owned()),
            }
        }
    }

    async fn partition(&self, key: &str) -> Result<Arc<Partition>> {
        let mut known = self.session.lock().await;
        let current = known.take().filter(|(since, session)| {
            let is_healthy =
                session.as_ref().is_ok_and(|one| !one.cluster.has_failed.load(Ordering::Relaxed));
            since.elapsed() < if is_healthy { SESSION_AGE_MAX } else { RECONNECT_AFTER }
        });
        let current = match current {
            Some(current) => current,
            None => {
                let session = Box::pin(self.connect()).await.map_err(|why| self.about_topic(&why));
                *self.error.lock() = session.as_ref().err().cloned();
                (Instant::now(), session)
            }
        };
        let partitions = &known.insert(current).1.as_ref().map_err(String::clone)?.partitions;
        Ok(Arc::clone(&partitions[partition_of(key, partitions.len())]))
    }

    /// Asks all brokers at once. The library would try them in turn, and stay at one that hangs.
    async fn connect(&self) -> Result<Session> {
        let mut attempts = FuturesUnordered::new();
        let mut errors = Vec::new();
        for (broker, builder) in
            self.spec.brokers.iter().zip(config::builders(self.spec, self.ca_file)?)
        {
            attempts.push(self.in_time(Box::pin(self.connect_to(broker, builder))));
        }
        while let Some(result) = attempts.next().await {
            match result.and_then(|session| session) {
                Ok(session) => return Ok(session),
                Err(error) => errors.push(error),
            }
        }
        // The error is stored for each failing key whenever it changes, so it must be stable and short.
        errors.sort();
        errors.dedup();
        errors.truncate(3);
        Err(errors.join("; "))
    }

    async fn connect_to(&self, broker: &str, builder: ClientBuilder) -> Result<Session> {
        check_host_addresses(config::host_of(broker)?).await?;
        let client = builder.build().await.map_err(|error| explain(&error))?;
        check_advertised_hosts(&client).await?;
        let mut n_partitions = self.count_partitions(&client).await?;
        if n_partitions == 0 {
            // Asked for it by name, a broker says why it does not list the topic, and may create it.
            let asked =
                client.partition_client(self.spec.topic.clone(), 0, UnknownTopicHandling::Error);
            let why = asked.await.err().map(|error| explain(&error));
            sleep(AUTO_CREATE_WAIT.min(self.timeout / 2)).await;
            n_partitions = self.count_partitions(&client).await?;
            if n_partitions == 0 {
                return Err(why.unwrap_or_else(|| "the topic is internal to Kafka".to_owned()));
            }
        }
        if n_partitions > PARTITIONS_MAX {
            return Err(format!("a topic for events may have {PARTITIONS_MAX} partitions"));
        }
        let cluster = Arc::new(Cluster { client, has_failed: AtomicBool::new(false) });
        let partitions = (0..).take(n_partitions).map(|number| {
            let (waiting, connection) = Default::default();
            Arc::new(Partition { cluster: Arc::clone(&cluster), number, waiting, connection })
        });
        Ok(Session { partitions: partitions.collect(), cluster })
    }

    async fn count_partitions(&self, client: &Client) -> Result<usize> {
        let topics = client.list_topics().await.map_err(|error| explain(&error))?;
        let topic = topics.iter().find(|topic| topic.name == self.spec.topic);
        Ok(topic.map_or(0, |topic| topic.partitions.len()))
    }

    /// The library can learn of other brokers while it connects, so they are checked again before any record is sent.
    async fn open(&self, partition: &Partition) -> Result<PartitionClient> {
        let client = &partition.cluster.client;
        let topic = self.spec.topic.clone();
        check_advertised_hosts(client).await?;
        let opened =
            client.partition_client(topic, partition.number, UnknownTopicHandling::Error).await;
        check_advertised_hosts(client).await?;
        opened.map_err(|error| explain(&error))
    }

    /// Gives the first waiting records their results. A refused batch is halved until only the records at fault fail.
    async fn send_batch(
        &self,
        partition: &Partition,
        connection: &mut Option<Result<PartitionClient>>,
    ) {
        let mut client = match connection.take() {
            Some(client) => client,
            None => self.in_time(Box::pin(self.open(partition))).await.and_then(|opened| opened),
        };
        let mut batches = vec![partition.take_batch()];
        while let Some(mut batch) = batches.pop() {
            let outcome = match &client {
                Ok(client) => self.produce(client, &batch).await,
                Err(why) => Err(why.clone()),
            };
            let error = match outcome {
                Ok(Some(_)) if batch.len() > 1 => {
                    batches.push(batch.split_off(batch.len() / 2));
                    batches.push(batch);
                    continue;
                }
                Ok(refusal) => refusal,
                Err(why) => {
                    partition.cluster.has_failed.store(true, Ordering::Relaxed);
                    client = Err(why.clone());
                    Some(why)
                }
            };
            for (_, sender) in batch {
                let _ =
                    sender.send(error.as_ref().map_or(Ok(()), |why| Err(self.about_topic(why))));
            }
        }
        *connection = Some(client);
    }

    /// Returns why the broker refused or throttled these records, if it did. An error is one of the partition or the connection.
    async fn produce(&self, client: &PartitionClient, batch: &[Waiting]) -> Result<Option<String>> {
        while let Some(pause) = self.pause_left() {
            sleep(pause).await;
        }
        let records = batch.iter().map(|(record, _)| record.clone()).collect();
        let request = unless_throttled(client.produce(records, Compression::NoCompression));
        match self.in_time(request).await? {
            Some(Ok(_)) => Ok(None),
            Some(Err(error)) if is_about_records(&error) => Ok(Some(explain(&error))),
            Some(Err(error)) => Err(explain(&error)),
            None => {
                *self.throttled_at.lock() = Some(Instant::now());
                Ok(Some(THROTTLED.to_owned()))
            }
        }
    }

    async fn in_time<T>(&self, work: impl Future<Output = T>) -> Result<T> {
        let ended = timeout(self.timeout, work).await;
        ended.map_err(|_| format!("the request timed out after {:?}", self.timeout))
    }

    fn about_topic(&self, why: &str) -> String {
        format!("Kafka topic '{}': {why}", self.spec.topic)
    }
}

impl Partition {
    fn take_batch(&self) -> Vec<Waiting> {
        let mut waiting = self.waiting.lock();
        let mut batch = Vec::new();
        let mut n_bytes = 0;
        while n_bytes < BATCH_BYTES
            && let Some(next) = waiting.pop_front()
        {
            n_bytes += next.0.approximate_size();
            batch.push(next);
        }
        batch
    }
}

/// The library has no hook for its connections, and shows the cluster's brokers only in its debug output.
/// Its version is pinned, and a client test fails if that output changes.
async fn check_advertised_hosts(client: &Client) -> Result<()> {
    let text = format!("{client:?}");
    let mut checks = Vec::new();
    for rest in text.split(", host: \"").skip(1) {
        checks.push(check_host_addresses(rest.split('"').next().unwrap_or_default()));
    }
    try_join_all(checks).await.map(drop).map_err(|why| format!("the advertised broker {why}"))
}

/// MinIO's partitioner, so that a key keeps its partition after a migration: the magnitude of FNV-1a as a signed number.
fn partition_of(key: &str, n_partitions: usize) -> usize {
    let hash = key
        .bytes()
        .fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    hash.cast_signed().unsigned_abs() as usize % n_partitions
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_negative_hash_counts_by_its_magnitude() {
        // FNV-1a gives 0xe40c292c, which is -468,965,076, and 0x4f9f2cab, which is 1,335,831,723.
        assert_eq!([partition_of("a", 1_000), partition_of("hello", 1_000)], [76, 723]);
    }
}
