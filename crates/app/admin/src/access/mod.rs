//! What a command does to access. [`describe`] says what a share, a recipient or an identity gives in one state, and
//! [`compare`] how two states differ. Audit records and the `widens` of responses both come from that comparison.
//!
//! The state after a command is computed by the state machine itself, on a preview. So the record that a crash leaves, and
//! a dry run, say the same as the record of the applied command.

mod compare;
mod describe;
pub(crate) mod edits;
pub(crate) mod effect;
pub(crate) mod readers;

pub(crate) use describe::Scope;

use crate::error::AdminError;
use crate::request::{Origin, submit};
use crate::router::Admin;
use compare::compare;
use describe::{Description, describe};
use lakeport_admin_api::{AccessChange, RecipientSpec};
use lakeport_gateway::audit::{self, Changes};
use lakeport_metadata::control::{ControlView, SchemaSource, SharedTable};
use lakeport_metadata::{CONFIRMED_MAX, Freshness};
use lakeport_proto::control::{command, outcome};
use lakeport_types::TimestampMs;

/// The differences within one scope.
pub(crate) struct Difference {
    /// Without its items.
    about: Changes,
    changes: Vec<AccessChange>,
}

impl Difference {
    pub(crate) fn between(
        before: &ControlView,
        after: &ControlView,
        scope: &Scope,
    ) -> Result<Self, AdminError> {
        let old = describe(before, scope)?;
        let new = describe(after, scope)?;
        Ok(Self {
            about: Changes {
                share: new.share.clone().or(old.share.clone()),
                recipient: new.recipient.clone().or(old.recipient.clone()),
                revision: before.revision(),
                items: Vec::new(),
            },
            changes: compare(old, new),
        })
    }

    /// What a command would do; `None` if it is not about access, or would be refused.
    pub(crate) fn of_command(
        view: &ControlView,
        command: &command::Kind,
        now: TimestampMs,
    ) -> Result<Option<Self>, AdminError> {
        let Some(scope) = Scope::of(command) else {
            return Ok(None);
        };
        let view = &view.limited_to(command);
        let after = view.preview(command, now);
        let after = after.map_err(|error| AdminError::internal(error.to_string()))?;
        after.map(|after| Self::between(view, &after, &scope)).transpose()
    }

    pub(crate) fn widens(&self) -> Vec<String> {
        widens(&self.changes)
    }

    /// For an audit event.
    pub(crate) fn recorded(&self) -> Changes {
        let items = self.changes.iter().map(|change| serde_json::json!(change));
        Changes { items: items.collect(), ..self.about.clone() }
    }
}

fn widens(changes: &[AccessChange]) -> Vec<String> {
    let lines = changes.iter().flat_map(|change| &change.widens);
    lines.cloned().collect()
}

/// How a configuration widens the access of a recipient, whose shares may not exist yet.
pub(crate) fn widens_recipient(old: Option<&RecipientSpec>, new: &RecipientSpec) -> Vec<String> {
    let old = old.map(Description::of_spec).unwrap_or_default();
    widens(&compare(old, Description::of_spec(new)))
}

/// How access widens once a table is left to the source of its schema. `name` is how to call it.
pub(crate) fn widens_by_discovery(
    view: &ControlView,
    name: &str,
    table: &SharedTable,
    source: &SchemaSource,
) -> Result<Vec<String>, AdminError> {
    let old = describe::table_access(view, table)?;
    let new = describe::source_access(source);
    let lines = compare::wider_terms(&old, &new).into_iter();
    Ok(lines.map(|line| format!("{name}: {line}")).collect())
}

/// A damaged row must not prevent a revocation, so a failure only goes into the record.
fn describable(found: Result<Option<Difference>, AdminError>) -> Option<Difference> {
    let note = |error: &AdminError| {
        tracing::error!(%error, "failed to describe a change of access");
        audit::detail(&format_args!("the change can't be described: {error}"));
    };
    found.inspect_err(note).ok().flatten()
}

impl Admin {
    /// Runs a command of the control plane; a refusal is an error about `subject`.
    pub(crate) async fn propose(
        &self,
        command: command::Kind,
        subject: &str,
    ) -> Result<outcome::Kind, AdminError> {
        Ok(self.propose_widening(command, subject).await?.0)
    }

    /// As [`Self::propose`], and also returns how the command widens access.
    pub(crate) async fn propose_widening(
        &self,
        command: command::Kind,
        subject: &str,
    ) -> Result<(outcome::Kind, Vec<String>), AdminError> {
        let mut before = None;
        let mut difference = None;
        if let Some(scope) = Scope::of(&command).filter(|_| !crate::plan::is_planning()) {
            let view = self.control(Freshness::Linearizable).await?;
            let now = self.gateway.clock().wall();
            difference = describable(Difference::of_command(&view, &command, now));
            before = Some((view, scope));
        }
        if let Some(difference) = &difference {
            audit::changes(difference.recorded());
        }
        if crate::audit::note_change(&command) || difference.is_some() {
            audit::before_change().await;
        }
        let outcome = submit(&self.gateway, command, Origin::Administrator).await?;
        if let outcome::Kind::Refused(refused) = &outcome {
            if difference.is_some() {
                audit::retract_changes();
            }
            return Err(AdminError::refused(refused, subject));
        }
        // So that this node's next request sees the change. If the read fails, older views expire by themselves.
        let refresh = self.control(Freshness::Linearizable);
        let after = tokio::time::timeout(CONFIRMED_MAX, refresh).await;
        // The preview was refused, and another command has removed the reason since.
        if difference.is_none()
            && let (Some((before, scope)), Ok(Ok(after))) = (before, after)
        {
            difference = describable(Difference::between(&before, &after, &scope).map(Some));
            if let Some(difference) = &difference {
                audit::changes(difference.recorded());
            }
        }
        let widens = difference.map(|difference| difference.widens());
        Ok((outcome, widens.unwrap_or_default()))
    }
}
