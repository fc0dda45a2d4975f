//! Compares recipients with their configuration, and exports them.

use super::provenance::{self, APPLIED, INTERRUPTED, is_interrupted, mark_edits};
use super::{Names, Plan};
use crate::access::widens_recipient;
use crate::error::AdminError;
use crate::recipients::access::{authorize_shares, granted_shares};
use crate::recipients::{Edit, checked_spec, find, token_creators};
use crate::router::Admin;
use crate::share_access::may_read_share;
use lakeport_admin_api::{RecipientChange, RecipientSpec};
use lakeport_diagnostics::{Advice, Warning, shell_word};
use lakeport_gateway::{Caller, Resource, audit};
use lakeport_iam::Action;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::edits::Object;
use lakeport_metadata::control::limits::{DESCRIPTION_BYTES_MAX, GRANTS_PER_RECIPIENT_MAX};
use lakeport_metadata::control::{ControlView, Recipient, fold_name};
use serde_json::json;

pub(super) enum Step {
    Create(RecipientSpec),
    /// Suspends a recipient until [`Self::Finish`].
    Interrupt(String),
    Change(String, RecipientChange),
    /// Changes a recipient, and resumes it unless another command has changed it since its interruption.
    Finish(String, RecipientChange),
    Grant(String, Vec<String>),
    Revoke(String, Vec<String>),
    Remove(String),
}

impl Step {
    pub(super) async fn run(
        self,
        admin: &Admin,
        caller: &Caller,
    ) -> Result<Option<Warning>, AdminError> {
        let mut suffix = APPLIED;
        let mut warning = None;
        let mut change = RecipientChange::default();
        let (name, edit) = match &self {
            Self::Create(spec) => {
                audit::action(Action::DeltaSharingCreateRecipient);
                return admin.create_recipient(caller, spec.clone()).await.map(|_| None);
            }
            Self::Interrupt(name) => {
                if find(&admin.control(Freshness::Linearizable).await?, name)?.is_suspended {
                    return Ok(None);
                }
                suffix = INTERRUPTED;
                change.suspended = Some(true);
                (name, Edit::Change(&change))
            }
            Self::Change(name, change) => (name, Edit::Change(change)),
            Self::Finish(name, wanted) => {
                let view = admin.control(Freshness::Linearizable).await?;
                let found = find(&view, name)?;
                change.clone_from(wanted);
                // A plan records no edits.
                if crate::plan::is_planning() || is_interrupted(&view, &found)? {
                    change.suspended = Some(false);
                } else if found.is_suspended {
                    change.suspended = None;
                    let message = format!(
                        "recipient {name} was changed meanwhile, so it stays suspended until `lakeport recipient resume ALIAS/{}`",
                        shell_word(name)
                    );
                    warning = Some(Warning::new(Advice::ClientCannotRead, message));
                }
                (name, Edit::Change(&change))
            }
            Self::Grant(name, shares) => (name, Edit::Grant(shares)),
            Self::Revoke(name, shares) => {
                let view = admin.control(Freshness::Linearizable).await?;
                if is_interrupted(&view, &find(&view, name)?)? {
                    suffix = INTERRUPTED;
                }
                (name, Edit::Revoke(shares))
            }
            Self::Remove(name) => (name, Edit::Remove),
        };
        audit::action(edit.action());
        mark_edits(suffix);
        let edited = admin.edit_recipient(caller, name, &edit).await;
        mark_edits(APPLIED);
        edited.map(|_| warning)
    }
}

/// `None` if the caller may not list recipients.
pub(super) async fn export(
    admin: &Admin,
    caller: &Caller,
    view: &ControlView,
) -> Result<Option<Vec<RecipientSpec>>, AdminError> {
    let action = Action::DeltaSharingListRecipients;
    if !caller.allows_also(action, &Resource::SomeRecipient).await? {
        return Ok(None);
    }
    let mut specs = Vec::new();
    for recipient in visible(caller, view).await? {
        specs.push(spec_of(admin, caller, view, recipient).await?);
    }
    Ok(Some(specs))
}

async fn visible(caller: &Caller, view: &ControlView) -> Result<Vec<Recipient>, AdminError> {
    let action = Action::DeltaSharingListRecipients;
    let recipients = view.recipients(None, usize::MAX)?;
    let resource = |one: &Recipient| Resource::NamedRecipient(one.name.clone().unwrap_or_default());
    Ok(caller.allowed(action, recipients, resource).await?)
}

/// It has only the shares that the caller may see, so the other grants are never revoked.
async fn spec_of(
    admin: &Admin,
    caller: &Caller,
    view: &ControlView,
    recipient: Recipient,
) -> Result<RecipientSpec, AdminError> {
    let recipient_view = admin.recipient_view(caller, view, recipient).await?;
    Ok(RecipientSpec {
        name: recipient_view.name,
        description: recipient_view.description,
        shares: recipient_view.shares,
        properties: recipient_view.properties,
        allowed_addresses: recipient_view.allowed_addresses,
        endpoint: recipient_view.endpoint,
        // An export that said `false` would end a later suspension.
        suspended: recipient_view.suspended.then_some(true),
        limits: recipient_view.limits,
    })
}

/// The names of `a` that `b` does not have.
fn missing(a: &[String], b: &[String]) -> Vec<String> {
    let b: Vec<String> = b.iter().map(|name| fold_name(name)).collect();
    a.iter().filter(|name| !b.contains(&fold_name(name))).cloned().collect()
}

impl Plan<'_> {
    /// `shares` are those of the configuration.
    pub(super) async fn recipients(
        &mut self,
        wanted: &[RecipientSpec],
        shares: &Names,
        prune: bool,
    ) -> Result<(), AdminError> {
        let mut names = Names::default();
        for (i, spec) in wanted.iter().enumerate() {
            let path = format!("recipients[{i}]");
            names.add("recipient", &spec.name, &path)?;
            self.check_grants(spec, shares, &path).await?;
            self.recipient(spec).await.map_err(|error| error.at(&path))?;
        }
        let mut unlisted = visible(self.caller, self.view).await?;
        unlisted.retain(|one| !names.has(one.name.as_deref().unwrap_or_default()));
        if !prune {
            self.note_unlisted("recipients", unlisted.len());
            return Ok(());
        }
        for recipient in unlisted {
            self.authorize_on(Action::DeltaSharingDeleteRecipient, &recipient).await?;
            let name = recipient.name.unwrap_or_default();
            self.diff.remove("recipient", &name);
            self.before.push(Step::Remove(name));
        }
        Ok(())
    }

    /// Each granted share must exist once the configuration is applied.
    async fn check_grants(
        &self,
        spec: &RecipientSpec,
        shares: &Names,
        path: &str,
    ) -> Result<(), AdminError> {
        if spec.shares.len() > GRANTS_PER_RECIPIENT_MAX as usize
            || spec.description.len() > DESCRIPTION_BYTES_MAX
        {
            let message = format!(
                "a recipient can have at most {GRANTS_PER_RECIPIENT_MAX} shares, and a description of {DESCRIPTION_BYTES_MAX} bytes"
            );
            return Err(AdminError::invalid(message).at(path));
        }
        let mut granted = Names::default();
        for (i, name) in spec.shares.iter().enumerate() {
            let path = format!("{path}.shares[{i}]");
            granted.add("share", name, &path)?;
            let share = self.view.share(name)?;
            let stays =
                share.is_some_and(|share| self.pruned.iter().all(|pruned| pruned.id != share.id));
            let is_usable =
                stays && self.caller.allows(&Resource::NamedShare(name.clone())).await?;
            if !shares.has(name) && !is_usable {
                let error = AdminError::no_such("NoSuchShare", "share", name).at(&path);
                return Err(error.with_remedy("list it under `shares`, or correct its name"));
            }
        }
        Ok(())
    }

    async fn recipient(&mut self, wanted: &RecipientSpec) -> Result<(), AdminError> {
        let mut new = checked_spec(wanted.clone())?;
        let name = new.name.clone();
        let resource = Resource::NamedRecipient(new.name.clone());
        self.authorize(Action::DeltaSharingListRecipients, resource.clone()).await?;
        let settings = |spec: &RecipientSpec| RecipientSpec {
            name: String::new(),
            shares: Vec::new(),
            ..spec.clone()
        };
        let Some(existing) = self.view.recipient_by_name(&name)? else {
            self.authorize(Action::DeltaSharingCreateRecipient, resource).await?;
            self.diff.create("recipient", &name, &settings(&new));
            self.grants(&name, &new.shares).await?;
            self.diff.widens.extend(widens_recipient(None, &new));
            self.after.push(Step::Create(new));
            return Ok(());
        };
        let mut old = spec_of(self.admin, self.caller, self.view, existing.clone()).await?;
        let was_interrupted = is_interrupted(self.view, &existing)?;
        old.suspended = Some(existing.is_suspended);
        new.suspended.get_or_insert(existing.is_suspended && !was_interrupted);
        self.diff.widens.extend(widens_recipient(Some(&old), &new));
        // A file that names the suspension has asked for its end.
        let others = RecipientSpec { suspended: old.suspended, ..new.clone() };
        self.diff.consequences.extend(provenance::undone_change(
            self.view,
            &Object::Recipient(existing.id),
            &format!("recipient '{name}'"),
            &widens_recipient(Some(&old), &others),
        )?);
        let revoked = missing(&old.shares, &new.shares);
        for share in &revoked {
            self.authorize(Action::DeltaSharingRevokeShare, Resource::NamedShare(share.clone()))
                .await?;
            self.diff.remove("grant", &format!("{share} to {name}"));
        }
        if !revoked.is_empty() {
            self.before.push(Step::Revoke(name.clone(), revoked));
        }
        if was_interrupted || settings(&old) != settings(&new) {
            self.authorize_on(Action::DeltaSharingUpdateRecipient, &existing).await?;
            self.diff.update("recipient", &name, &settings(&old), &settings(&new));
            let interrupts = self.suspend_meanwhile(&old, &new, &existing).await?;
            let finishes = interrupts || (was_interrupted && new.suspended == Some(false));
            let removed = old.properties.keys().map(|name| (name.clone(), Vec::new()));
            let change = RecipientChange {
                properties: removed.chain(new.properties).collect(),
                description: Some(new.description),
                allowed_addresses: Some(new.allowed_addresses),
                endpoint: Some(new.endpoint.unwrap_or_default()),
                suspended: new.suspended.filter(|_| new.suspended != old.suspended),
                limits: Some(new.limits),
                based_on: None,
            };
            if finishes {
                self.after.push(Step::Finish(name.clone(), change));
            } else if existing.is_suspended {
                self.after.push(Step::Change(name.clone(), change));
            } else {
                self.before.push(Step::Change(name.clone(), change));
            }
        }
        let granted = missing(&new.shares, &old.shares);
        if !granted.is_empty() {
            self.grants(&name, &granted).await?;
            let now = self.admin.gateway.clock().wall();
            let gaining = token_creators::gaining(self.caller, self.view, &existing, &granted, now);
            self.diff.consequences.extend(gaining.await?);
            self.after.push(Step::Grant(name, granted));
        }
        Ok(())
    }

    /// Suspends a recipient if one half of its new access could otherwise meet the other half of its old one. The step
    /// that sets its properties ends the suspension, so a failure in between leaves it without access.
    async fn suspend_meanwhile(
        &mut self,
        old: &RecipientSpec,
        new: &RecipientSpec,
        existing: &Recipient,
    ) -> Result<bool, AdminError> {
        let revoked = missing(&old.shares, &new.shares);
        let mut kept = granted_shares(self.view, existing.id)?;
        kept.retain(|share| !revoked.contains(&share.name));
        // That step checks this too, but only after the first changes.
        if new.properties.iter().any(|(name, values)| old.properties.get(name) != Some(values)) {
            for share in &kept {
                may_read_share(self.caller, self.view, share).await?;
            }
        }
        let is_needed = !existing.is_suspended
            && new.suspended != Some(true)
            && (old.properties != new.properties || old.allowed_addresses != new.allowed_addresses)
            && kept.iter().any(|share| self.changed.has(&share.name));
        if is_needed {
            self.before.push(Step::Interrupt(new.name.clone()));
            let note = "recipients whose properties or addresses change together with one of their shares are suspended until both have changed";
            if !self.diff.notes.iter().any(|known| known == note) {
                self.diff.notes.push(note.to_owned());
            }
        }
        Ok(is_needed)
    }

    async fn grants(&mut self, recipient: &str, shares: &[String]) -> Result<(), AdminError> {
        let action = Action::DeltaSharingGrantShare;
        for name in shares {
            self.authorize(action, Resource::NamedRecipient(recipient.to_owned())).await?;
            self.authorize(action, Resource::NamedShare(name.clone())).await?;
            if let Some(share) = self.view.share(name)? {
                may_read_share(self.caller, self.view, &share).await?;
            }
            self.diff.create("grant", &format!("{name} to {recipient}"), &json!({}));
        }
        Ok(())
    }

    /// Checks a permission on a recipient and on each of its shares.
    async fn authorize_on(&self, action: Action, recipient: &Recipient) -> Result<(), AdminError> {
        self.authorize(
            action,
            Resource::NamedRecipient(recipient.name.clone().unwrap_or_default()),
        )
        .await?;
        authorize_shares(self.caller, action, &granted_shares(self.view, recipient.id)?).await
    }
}
