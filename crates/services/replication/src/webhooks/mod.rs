//! Webhooks: their configuration, and their cursors in the logs.

mod deliver;

use crate::config::{self, Stored, removal};
use crate::error::{Error, Result};
use crate::node::Replication;
use crate::versions::buckets_of;
use futures::future::BoxFuture;
use lakeport_admin_api::{Webhook, WebhookList, WebhookSpec};
use lakeport_change_log::Heads;
use lakeport_http::validate_endpoint;
use lakeport_metadata::control::ControlView;
use lakeport_metadata::control::replicated::EVENT_TARGET_PREFIX;
use lakeport_proto::control::{Basis, ControlCursor, site_command};
use lakeport_proto::index::change_log_command::Kind;
use lakeport_proto::index::{LogCursor, LogScope};

/// Each reads the logs by itself.
const WEBHOOKS_MAX: usize = 16;

pub(crate) fn describe(
    view: &ControlView,
    heads: &Heads,
    webhook: &Stored<WebhookSpec>,
) -> Result<Webhook> {
    let control = view.cursors()?.into_iter().find(|cursor| cursor.name == webhook.id);
    let last = view.counters().log.unwrap_or_default().last;
    let (backlog, dropped) =
        control.map_or((0, 0), |cursor| (last.saturating_sub(cursor.position), cursor.n_dropped));
    Ok(Webhook {
        revision: webhook.revision,
        name: webhook.name().to_owned(),
        arn: format!("arn:lakeport:sqs::{}:webhook", webhook.name()),
        origin: validate_endpoint("webhook", &webhook.value.url, None).unwrap_or_default(),
        tables: webhook.value.tables,
        shares: webhook.value.shares,
        backlog: backlog + heads.backlog_of(&webhook.id),
        dropped: dropped
            + heads.cursors(&webhook.id).map(|(_, cursor)| cursor.n_dropped).sum::<u64>(),
        error: None,
    })
}

impl Replication {
    pub(crate) fn stored_webhooks(&self, view: &ControlView) -> Result<Vec<Stored<WebhookSpec>>> {
        self.all_stored(view, EVENT_TARGET_PREFIX)
    }

    pub fn webhooks(&self) -> BoxFuture<'_, Result<WebhookList>> {
        Box::pin(async move {
            let (view, mut list) = (self.view().await?, WebhookList::default());
            let stored = self.stored_webhooks(&view)?;
            if !stored.is_empty() {
                let (heads, progress) =
                    (self.logs.heads(&view).await?, self.leader_progress().await?);
                for webhook in &stored {
                    let error = progress.get(&webhook.id).and_then(crate::peers::Progress::error);
                    list.webhooks.push(Webhook { error, ..describe(&view, &heads, webhook)? });
                }
            }
            Ok(list)
        })
    }

    /// Adds or changes a webhook. It gets every event that is committed after this has returned.
    pub fn put_webhook<'a>(
        &'a self,
        name: &'a str,
        spec: WebhookSpec,
        based_on: Option<Basis>,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            config::check_name(name)?;
            validate_endpoint("webhook", &spec.url, spec.token.as_deref())
                .map_err(Error::invalid)?;
            let view = self.upgraded_view().await?;
            if self.stored_webhooks(&view)?.iter().filter(|other| other.name() != name).count()
                >= WEBHOOKS_MAX
            {
                return Err(Error::invalid(format!("a store has at most {WEBHOOKS_MAX} webhooks")));
            }
            let id = format!("{EVENT_TARGET_PREFIX}{name}");
            let heads = self.logs.heads(&view).await?;
            self.store(self.sealed(&id, &spec), based_on).await?;
            self.ensure_cursors(&view, &heads, (&id, &spec), true).await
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
            let (view, id) = (self.view().await?, format!("{EVENT_TARGET_PREFIX}{name}"));
            if view.sealed_secret(&id)?.is_none() {
                return Err(Error::new(
                    "NoSuchWebhook",
                    format!("there is no webhook '{name}'"),
                    "see `lakeport admin webhook list`",
                ));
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
            self.remove_unused_cursors(&self.logs.heads(&view).await?).await
        })
    }

    /// A missing cursor begins at these heads if `is_new`, and otherwise at the oldest row.
    pub(crate) async fn ensure_cursors(
        &self,
        view: &ControlView,
        heads: &Heads,
        (id, spec): (&str, &WebhookSpec),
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
