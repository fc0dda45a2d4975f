//! Plans: the real handler runs against a scratch state, and access is compared before and after.

use crate::access::edits::Subject;
use crate::access::effect::{Effect, holders};
use crate::error::AdminError;
use crate::request::with_context;
use axum::response::Response;
use lakeport_admin_api::{AccessObject, ConfigChange, Plan};
use lakeport_diagnostics::{Advice, Warning};
use lakeport_gateway::{Caller, Resource};
use lakeport_iam::Action;
use lakeport_metadata::control::edits::Object;
use lakeport_metadata::control::{ControlView, Scratch};
use lakeport_proto::control::{command, outcome};
use lakeport_types::TimestampMs;
use serde::Deserialize;
use std::collections::BTreeSet;

/// The scratch state is in memory, and each command copies its list of changed rows.
const COMMANDS_MAX: usize = 4_096;

pub(crate) fn is_planning() -> bool {
    with_context(|context| Some(context.rehearsal.is_some())) == Some(true)
}

/// Adds a line to the plan, if one is being made, for a sealed configuration that only its handler can compare.
pub(crate) fn widens(line: String) {
    with_context(|context| {
        context.rehearsal.as_mut().map(|rehearsal| rehearsal.stated.widens.push(line))
    });
}

/// The counterpart of [`widens`].
pub(crate) fn narrows(line: String) {
    with_context(|context| {
        context.rehearsal.as_mut().map(|rehearsal| rehearsal.stated.narrows.push(line))
    });
}

/// Adds the comparison of a declaration to the plan, if one is being made.
pub(crate) fn declared(differences: &[ConfigChange], widens: &[String]) {
    with_context(|context| {
        let rehearsal = context.rehearsal.as_mut()?;
        rehearsal.stated.differences = differences.to_vec();
        rehearsal.declared_widens = widens.to_vec();
        Some(())
    });
}

/// The commands of one plan so far.
pub(crate) struct Rehearsal {
    before: ControlView,
    scratch: Scratch,
    changed: Vec<Object>,
    n_commands: usize,
    pub(crate) stated: Plan,
    declared_widens: Vec<String>,
}

/// All that a plan takes from the handler's response, which may hold a secret.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Remarks {
    warnings: Vec<Warning>,
    notes: Vec<String>,
    diagnostics: Vec<lakeport_diagnostics::Diagnostic>,
    schemas: Vec<lakeport_admin_api::SchemaView>,
    checks: Vec<lakeport_admin_api::TableCheckView>,
}

impl Rehearsal {
    pub(crate) fn new(before: ControlView) -> Self {
        Self {
            scratch: Scratch::new(&before),
            before,
            changed: Vec::new(),
            n_commands: 0,
            stated: Plan::default(),
            declared_widens: Vec::new(),
        }
    }

    pub(crate) fn view(&self) -> ControlView {
        self.scratch.view().clone()
    }

    pub(crate) fn apply(
        &mut self,
        command: &command::Kind,
        object: Option<&Object>,
        now: TimestampMs,
    ) -> Result<outcome::Kind, AdminError> {
        let object = object.ok_or_else(|| AdminError::internal("this change can't be planned"))?;
        self.n_commands += 1;
        if self.n_commands > COMMANDS_MAX {
            let error =
                AdminError::limit_reached(&format!("a plan has at most {COMMANDS_MAX} steps"));
            return Err(error.with_remedy("split the change"));
        }
        if !self.changed.contains(object) {
            self.changed.push(object.clone());
        }
        self.scratch
            .apply(command.clone(), now)
            .map_err(|error| AdminError::internal(error.to_string()))
    }

    pub(crate) async fn into_plan(
        self,
        caller: &Caller,
        response: Response,
    ) -> Result<Plan, AdminError> {
        // The handler has built it in memory.
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap_or_default();
        let Remarks { warnings, notes, diagnostics, schemas, checks } =
            serde_json::from_slice(&body).unwrap_or_default();
        let mut plan = Plan { warnings, notes, diagnostics, ..self.stated.clone() };
        for schema in schemas {
            for table in &schema.skipped {
                let text = format!("{:?} is not shared: {}", table.name, table.reason);
                plan.warnings.push(Warning::new(Advice::TableNotShared, text).about(&schema.name));
            }
        }
        for mut check in checks {
            check.clients.retain(|client| client.readable == Some(false));
            for alike in check.clients.chunk_by(|a, b| a.reason == b.reason) {
                let names: Vec<&str> = alike.iter().map(|one| one.client.as_str()).collect();
                let reason = alike[0].reason.as_deref().unwrap_or_default();
                if !check.warnings.iter().any(|warning| warning.contains(reason)) {
                    let text = format!("not readable by {}: {reason}", names.join(", "));
                    check.warnings.push(Warning::new(Advice::ClientCannotRead, text));
                }
            }
            plan.warnings.extend(check.warnings.iter().map(|warning| warning.about(&check.table)));
        }
        let views = [&self.before, self.scratch.view()];
        let mut named = BTreeSet::new();
        let mut hidden = BTreeSet::new();
        for object in &self.changed {
            let Some(subject) = self.subject(object)? else {
                continue;
            };
            let mut effect = Effect::of(views, object, &subject)?;
            withhold(caller, object, &subject, &mut effect).await?;
            plan.changes.extend(effect.changes);
            plan.deletes.extend(effect.deletes);
            if effect.widens.is_empty() && effect.narrows.is_empty() {
                continue;
            }
            plan.widens.extend(effect.widens);
            plan.narrows.extend(effect.narrows);
            named.extend(effect.principals);
            // Who comes or goes in the same request is a changed object too.
            let view = views[usize::from(self.before.revision_of(object)? == 0)];
            for holder in holders(view, object)? {
                let is_new = self.before.revision_of(&holder)? == 0;
                match self.subject(&holder)? {
                    _ if is_new && matches!(holder, Object::Token(_)) => {
                        named.insert("the new token".to_owned())
                    }
                    Some(one) if one.is_readable(caller).await? => {
                        named.insert(format!("{} {}", one.kind, one.name))
                    }
                    _ => hidden.insert(holder.key()),
                };
            }
            tokio::task::yield_now().await;
        }
        // Only a declaration's comparison knows of a table that it removes and that a source will discover.
        let mut widens = self.declared_widens;
        let known: BTreeSet<&String> = plan.widens.iter().collect();
        widens.retain(|line| !known.contains(line));
        plan.widens.extend(widens);
        plan.affected.extend(named);
        plan.affected
            .extend((!hidden.is_empty()).then(|| format!("{} that you may not see", hidden.len())));
        Ok(plan)
    }

    fn subject(&self, object: &Object) -> Result<Option<Subject>, AdminError> {
        Ok(Subject::of(self.scratch.view(), object)?.or(Subject::of(&self.before, object)?))
    }
}

/// Leaves out what the caller could learn neither by reading nor by making the change.
async fn withhold(
    caller: &Caller,
    object: &Object,
    subject: &Subject,
    effect: &mut Effect,
) -> Result<(), AdminError> {
    effect.changes.retain(|change| {
        change.object != AccessObject::AccessKey || matches!(object, Object::AccessKey(_))
    });
    for change in &mut effect.changes {
        change.before.iter_mut().chain(&mut change.after).for_each(|access| access.document = None);
    }
    let quotes_policies = matches!(object, Object::User(_) | Object::Group(_));
    if subject.is_readable(caller).await?
        && (!quotes_policies || caller.allows_also(Action::GetPolicy, &Resource::Server).await?)
    {
        return Ok(());
    }
    // Whoever grants or revokes has named the grant, and learns its level from the response.
    if caller.action() == Action::PutTablePolicy {
        effect.changes.retain(|change| change.object == AccessObject::TableGrant);
        let is_named = |line: &String| effect.changes.iter().any(|one| line.ends_with(&one.name));
        effect.widens.retain(is_named);
        effect.narrows.retain(is_named);
        return Ok(());
    }
    let summarise = |lines: &mut Vec<String>, how: &str| {
        if !lines.is_empty() {
            *lines = vec![format!(
                "{} {}: access {how}; you may not read the details",
                subject.kind, subject.name
            )];
        }
    };
    // The responses to these changes say how they widen access.
    if !matches!(object, Object::Share(_) | Object::Recipient(_) | Object::Token(_)) {
        summarise(&mut effect.widens, "widens");
    }
    summarise(&mut effect.narrows, "narrows");
    if let Some(line) = &mut effect.deletes {
        *line = format!("this change of {} deletes data", subject.name);
    }
    effect.changes.clear();
    effect.principals.clear();
    Ok(())
}
