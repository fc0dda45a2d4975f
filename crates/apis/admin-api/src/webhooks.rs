//! Webhooks that receive events.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

routes! {
    /// List the webhooks with their backlogs
    LIST_WEBHOOKS: Get "/webhooks", ConfigGet, () => WebhookList;
    /// Add a webhook, or change one and keep its backlog
    PUT_WEBHOOK: Put "/webhooks/{name}", Webhooks, WebhookSpec => WebhookList;
    /// Remove a webhook, and drop its backlog
    DELETE_WEBHOOK: Delete "/webhooks/{name}", Webhooks, () => ();
}

/// Where to send events. It is stored encrypted.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct WebhookSpec {
    /// An `http` or `https` URL that accepts a POST of JSON.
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
}

/// A webhook, without its secrets.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Webhook {
    /// Its name.
    pub name: String,
    /// How a bucket's notification rule names it.
    pub arn: String,
    /// Scheme, host and port of its URL.
    pub origin: String,
    /// Whether it gets the events of all tables and views.
    pub tables: bool,
    /// Whether it gets the events of all shares.
    pub shares: bool,
    /// Rows of the change log that it has not passed. Not each is an event for it.
    pub backlog: u64,
    /// Events that the change log had no room for.
    pub dropped: u64,
    /// Why the last delivery failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// For the `If-Match` header of an update.
    #[serde(default)]
    pub revision: u64,
}

/// All webhooks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct WebhookList {
    /// In the order of their names.
    pub webhooks: Vec<Webhook>,
}
