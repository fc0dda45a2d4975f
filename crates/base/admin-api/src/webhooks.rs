//! Webhooks and Kafka targets, which receive events.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

routes! {
    /// List the webhooks and Kafka targets with their backlogs
    LIST_WEBHOOKS: Get "/webhooks", ConfigGet, () => WebhookList;
    /// Add a webhook or Kafka target, or change one and keep its backlog
    PUT_WEBHOOK: Put "/webhooks/{name}", Webhooks, WebhookSpec => WebhookList;
    /// Remove a webhook or Kafka target, and drop its backlog
    DELETE_WEBHOOK: Delete "/webhooks/{name}", Webhooks, () => ();
    /// Set failing events aside, so that the later events of their keys are sent
    SKIP_EVENTS: Post "/webhooks/{name}/skipped", Webhooks, SkipEvents => FailedEvents;
    /// List the latest 1,000 events that were set aside
    LIST_SKIPPED_EVENTS: Get "/webhooks/{name}/skipped", Webhooks, () => FailedEvents;
    /// Forget the events that were set aside
    CLEAR_SKIPPED_EVENTS: Delete "/webhooks/{name}/skipped", Webhooks, () => ();
}

/// Whose values a record has where S3 and MinIO differ.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub enum EventFormat {
    /// Amazon S3's.
    #[default]
    S3,
    /// MinIO's `eventName`, `eventSource`, `eventVersion` and encoding of the key.
    Minio,
}

/// Which events to set aside.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SkipEvents {
    /// The key of a failing event.
    pub key: String,
    /// Whether every failing key that begins with `key` is meant.
    #[serde(default)]
    pub prefix: bool,
    /// Whether the events that now wait behind the failing one are set aside too.
    #[serde(default)]
    pub all: bool,
}

/// An event that its webhook has not accepted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct FailedEvent {
    /// `BUCKET/KEY`, a table's location or UUID, or `shares`.
    pub key: String,
    /// Such as `s3:ObjectCreated:Put`.
    pub event_name: String,
    /// When it occurred.
    pub event_time: String,
    /// As in its record.
    pub sequencer: String,
    /// Why its last request failed; empty if it was set aside without one.
    pub error: String,
    /// The JSON to post; only in the list of the events that were set aside.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<String>,
}

/// Events that a webhook has not accepted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct FailedEvents {
    /// Those of one key are in order.
    pub events: Vec<FailedEvent>,
}

/// Where to send events. It is stored encrypted.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct WebhookSpec {
    /// An `http` or `https` URL that accepts a POST of JSON. Required, unless `kafka` is given.
    #[serde(default)]
    pub url: String,
    /// Sent as `Authorization: Bearer TOKEN`; a value with a space is sent as the whole header.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// Whether it gets the events of all tables and views.
    #[serde(default)]
    pub tables: bool,
    /// Whether it gets the events of all shares.
    #[serde(default)]
    pub shares: bool,
    /// How long a request may take, from 1 to 900; by default 15.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_seconds: Option<u64>,
    /// By default `s3`, and `minio` for Kafka.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub format: Option<EventFormat>,
    /// A Kafka topic, instead of `url` and `token`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kafka: Option<KafkaSpec>,
}

/// A Kafka topic, and how to connect to its cluster.
#[derive(Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct KafkaSpec {
    /// 1 to 16 bootstrap brokers, each as `HOST:PORT`.
    pub brokers: Vec<String>,
    /// The topic's name.
    pub topic: String,
    /// Turns on TLS, even if it is empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<KafkaTls>,
    /// Turns on SASL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sasl: Option<KafkaSasl>,
}

/// Certificates for Kafka, as PEM.
#[derive(Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct KafkaTls {
    /// CAs to trust besides those of the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// The client's certificate chain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_certificate: Option<String>,
    /// Its unencrypted private key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_key: Option<String>,
}

/// Credentials for Kafka.
#[derive(Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct KafkaSasl {
    /// How they are checked.
    pub mechanism: SaslMechanism,
    /// The user's name.
    pub username: String,
    /// The user's password.
    pub password: String,
}

/// A SASL mechanism, by its name in Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub enum SaslMechanism {
    /// Sends the password itself.
    #[serde(rename = "PLAIN")]
    Plain,
    /// SCRAM with SHA-256.
    #[serde(rename = "SCRAM-SHA-256")]
    ScramSha256,
    /// SCRAM with SHA-512.
    #[serde(rename = "SCRAM-SHA-512")]
    ScramSha512,
}

/// The connection of a Kafka target, without its secrets.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct KafkaTarget {
    /// Its bootstrap brokers.
    pub brokers: Vec<String>,
    /// The topic's name.
    pub topic: String,
    /// Whether it uses TLS.
    pub tls: bool,
    /// Absent without SASL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sasl_mechanism: Option<SaslMechanism>,
}

/// A webhook or Kafka target, without its secrets.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Webhook {
    /// Its name.
    pub name: String,
    /// How a bucket's notification rule names it.
    pub arn: String,
    /// Scheme, host and port of its URL, or `kafka://BROKERS/TOPIC`.
    pub origin: String,
    /// Whether it gets the events of all tables and views.
    pub tables: bool,
    /// Whether it gets the events of all shares.
    pub shares: bool,
    /// Rows of the change log that it has not passed, and events that wait for their key. Not each row is an event for it.
    pub backlog: u64,
    /// Events that the change log had no room for.
    pub dropped: u64,
    /// Why the last delivery failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// For the `If-Match` header of an update.
    #[serde(default)]
    pub revision: u64,
    /// How long a request may take.
    #[serde(default)]
    pub timeout_seconds: u64,
    /// The format of its records.
    #[serde(default)]
    pub format: EventFormat,
    /// Keys whose next event has failed.
    #[serde(default)]
    pub failing_keys: u64,
    /// The first 100 of these events, by key.
    #[serde(default)]
    pub failing: Vec<FailedEvent>,
    /// Events that were set aside and are still kept.
    #[serde(default)]
    pub skipped: u64,
    /// Only for a Kafka target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kafka: Option<KafkaTarget>,
}

/// All webhooks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct WebhookList {
    /// In the order of their names.
    pub webhooks: Vec<Webhook>,
}
