//! Shows the events that a webhook refuses, and sets them aside.

use super::event::{FAILING, SKIPPED, SKIPS, decode};
use super::{no_such_webhook, read_all};
use crate::error::{Error, Result};
use crate::node::Replication;
use crate::wire::{Failure, Skip};
use futures::future::BoxFuture;
use lakeport_admin_api::{FailedEvent, FailedEvents, SkipEvents, WebhookSpec};
use lakeport_change_log::{Queues, s3_event};
use lakeport_metadata::control::replicated::EVENT_TARGET_PREFIX;
use prost::Message;

pub(super) fn describe(Failure { event, error }: Failure) -> FailedEvent {
    FailedEvent {
        event_name: event.name(),
        event_time: s3_event::print_time(event.stamp_ms),
        sequencer: format!("{:016X}", event.sequencer),
        key: event.subject,
        error,
        body: None,
    }
}

impl Replication {
    async fn queues_of(&self, name: &str) -> Result<(Queues, WebhookSpec)> {
        let view = self.view().await?;
        let id = format!("{EVENT_TARGET_PREFIX}{name}");
        let found = self.stored_webhooks(&view)?.into_iter().find(|webhook| webhook.id == id);
        let webhook = found.ok_or_else(|| no_such_webhook(name))?;
        Ok((Queues::of(&self.logs, &self.logs.heads(&view).await?, &id), webhook.value))
    }

    /// Stores a request that the leader carries out as soon as the key has no request under way. Returns the failing events.
    pub fn skip_events<'a>(
        &'a self,
        name: &'a str,
        wanted: SkipEvents,
    ) -> BoxFuture<'a, Result<FailedEvents>> {
        Box::pin(async move {
            let (queues, _) = self.queues_of(name).await?;
            let mut failing = read_all(&queues, FAILING).await?;
            failing.retain(|row| {
                if wanted.prefix {
                    row.key.starts_with(wanted.key.as_bytes())
                } else {
                    row.key == wanted.key
                }
            });
            if failing.is_empty() && !wanted.prefix {
                return Err(Error::conflict(
                    format!("no event of {:?} is failing", wanted.key),
                    "`lakeport admin webhook list` shows the keys that fail",
                ));
            }
            let mut skips = Vec::new();
            let mut events = Vec::new();
            for row in failing {
                let failure: Failure = decode(&row)?;
                let skip = Skip {
                    event_id: failure.event.id().into(),
                    at_ms: self.now_ms(),
                    is_all: wanted.all,
                };
                skips.push(queues.row(SKIPS, row.key.to_vec(), skip.encode_to_vec()));
                events.push(describe(failure));
            }
            queues.edit(&skips).await?;
            Ok(FailedEvents { events })
        })
    }

    /// The events that were set aside, with their bodies.
    pub fn skipped_events<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<FailedEvents>> {
        Box::pin(async move {
            let (queues, spec) = self.queues_of(name).await?;
            let mut events = Vec::new();
            for row in read_all(&queues, SKIPPED).await? {
                let failure: Failure = decode(&row)?;
                let body = failure.event.body(spec.format.unwrap_or_default(), &self.deps.region);
                events.push(FailedEvent { body: Some(body.to_string()), ..describe(failure) });
            }
            Ok(FailedEvents { events })
        })
    }

    pub fn clear_skipped_events<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(
            async move { Ok(self.queues_of(name).await?.0.drop_first(SKIPPED, u64::MAX).await?) },
        )
    }
}
