//! Compares recipients with their configuration, and exports them.

use super::provenance::{self, APPLIED, INTERRUPTED, is_interrupted, mark_edits};
use super::{Names, Plan};
use crate::access::widens_recipient;
use crate::error::AdminError;
use crate::recipients::access::{authorize_shares, granted_shares};
use crate::recipients::views::limits_view;
use crate::recipients::{Edit, bytes_of, checked_spec, find, settings_row, token_creators};
use crate::router::Admin;
use crate::share_access::may_read_share;
use lakeport_admin_api::{RecipientChange, RecipientSpec};
use lakeport_diagnostics::{Advice, Warning, shell_word};
use lakeport_gateway::{Caller, Resource, audit};
use lakeport_iam::Action;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::edits::Object;
use lakeport_metadata::control::limits::{DESCRIPTION_BYTES_MAX, GRANTS_PER_RECIPIENT_MAX};
use lakeport_metadata::control::{ControlView, Recipient, Share, fold_name};
use lakeport_proto::control::{PutRecipient, command};
use serde_json::json;

pub(super) enum Step {
    Create(RecipientSpec),
    /// Sets a recipient's settings and grants at once, if it still has the revision that was compared and authorised.
    Replace {
        name: String,
        action: Action,
        command: PutRecipient,
    },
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
            Self::Replace { name, action, command } => {
                audit::action(*action);
                let command = command::Kind::PutRecipient(command.clone());
                return admin.propose(command, name).await.map(|_| None);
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
    caller: &Caller,
    view: &ControlView,
) -> Result<Option<Vec<RecipientSpec>>, AdminError> {
    let action = Action::DeltaSharingListRecipients;
    if !caller.allows_also(action, &Resource::SomeRecipient).await? {
        return Ok(None);
    }
    let mut specs = Vec::new();
    for recipient in visible(caller, view).await? {
        specs.push(spec_of(caller, view, recipient).await?);
    }
    Ok(Some(specs))
}

async fn visible(caller: &Caller, view: &ControlView) -> Result<Vec<Recipient>, AdminError> {
    let action = Action::DeltaSharingListRecipients;
    let recipients = view.recipients(None, usize::MAX)?;
    let resource = |one: &Recipient| Resource::NamedRecipient(one.name.clone().unwrap_or_default());
    Ok(caller.allowed(action, recipients, resource).await?)
}

/// The sorted names of a recipient's shares that the caller may list.
pub(super) async fn visible_grants(
    caller: &Caller,
    view: &ControlView,
    recipient: &Recipient,
) -> Result<Vec<String>, AdminError> {
    let names = granted_shares(view, recipient.id)?.into_iter().map(|share| share.name).collect();
    let resource = |name: &String| Resource::NamedShare(name.clone());
    let mut names = caller.allowed(Action::DeltaSharingListShares, names, resource).await?;
    names.sort();
    Ok(names)
}

/// The declaration of a recipient. It has only the shares that the caller may list, so the other grants are never revoked.
pub(super) async fn spec_of(
    caller: &Caller,
    view: &ControlView,
    recipient: Recipient,
) -> Result<RecipientSpec, AdminError> {
    let shares = visible_grants(caller, view, &recipient).await?;
    Ok(RecipientSpec {
        name: recipient.name.unwrap_or_default(),
        description: recipient.description,
        shares,
        properties: recipient.properties,
        allowed_addresses: recipient.allowed_addresses,
        endpoint: recipient.endpoint,
        // An export that said `false` would end a later suspension.
        suspended: recipient.is_suspended.then_some(true),
        limits: limits_view(recipient.limits),
    })
}

/// How an existing recipient differs from its declaration. The caller may make all these changes.
struct Comparison {
    existing: Recipient,
    old: RecipientSpec,
    new: RecipientSpec,
    changes_settings: bool,
    was_interrupted: bool,
    revoked: Vec<String>,
    granted: Vec<String>,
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
            self.recipient(spec, shares, &path).await?;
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

    /// Adds the steps that make a recipient match its declaration, which is at `path`.
    pub(super) async fn recipient(
        &mut self,
        spec: &RecipientSpec,
        shares: &Names,
        path: &str,
    ) -> Result<(), AdminError> {
        self.check_grants(spec, shares, path).await?;
        self.compare(spec).await.map_err(|error| error.at(path))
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
            let resource = Resource::NamedShare(name.clone());
            let is_usable =
                stays && self.caller.allows_also(Action::DeltaSharingListShares, &resource).await?;
            if !shares.has(name) && !is_usable {
                let error = AdminError::no_such("NoSuchShare", "share", name).at(&path);
                return Err(error.with_remedy(if self.is_single {
                    "create the share first, or correct its name"
                } else {
                    "list it under `shares`, or correct its name"
                }));
            }
        }
        Ok(())
    }

    async fn compare(&mut self, wanted: &RecipientSpec) -> Result<(), AdminError> {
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
        let mut old = spec_of(self.caller, self.view, existing.clone()).await?;
        // A recipient's own declaration does not say whether its shares have changed yet.
        let was_interrupted = !self.is_single && is_interrupted(self.view, &existing)?;
        old.suspended = Some(existing.is_suspended);
        new.suspended.get_or_insert(existing.is_suspended && !was_interrupted);
        self.diff.widens.extend(widens_recipient(Some(&old), &new));
        // A declaration that names the suspension has asked for its end.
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
        let changes_settings = was_interrupted || settings(&old) != settings(&new);
        if changes_settings {
            self.authorize_on(Action::DeltaSharingUpdateRecipient, &existing).await?;
            self.diff.update("recipient", &name, &settings(&old), &settings(&new));
        }
        // A new value opens other rows.
        if new.properties.iter().any(|(name, values)| old.properties.get(name) != Some(values)) {
            for share in self.kept_shares(&existing, &revoked)? {
                may_read_share(self.caller, self.view, &share).await?;
            }
        }
        let granted = missing(&new.shares, &old.shares);
        if !granted.is_empty() {
            self.grants(&name, &granted).await?;
            let now = self.admin.gateway.clock().wall();
            let gaining = token_creators::gaining(self.caller, self.view, &existing, &granted, now);
            self.diff.consequences.extend(gaining.await?);
        }
        let shares_change = old.shares.iter().chain(&new.shares).any(|name| self.changed.has(name));
        let comparison =
            Comparison { existing, old, new, changes_settings, was_interrupted, revoked, granted };
        if shares_change { self.change_around_shares(comparison) } else { self.replace(comparison) }
    }

    fn kept_shares(
        &self,
        recipient: &Recipient,
        revoked: &[String],
    ) -> Result<Vec<Share>, AdminError> {
        let mut kept = granted_shares(self.view, recipient.id)?;
        kept.retain(|share| !revoked.contains(&share.name));
        Ok(kept)
    }

    /// Adds one step that makes all changes of a recipient whose shares stay as they are.
    fn replace(&mut self, comparison: Comparison) -> Result<(), AdminError> {
        let Comparison { existing, new, changes_settings, revoked, granted, .. } = comparison;
        let action = match (changes_settings, granted.is_empty(), revoked.is_empty()) {
            (false, true, true) => return Ok(()),
            (false, false, true) => Action::DeltaSharingGrantShare,
            (false, true, false) => Action::DeltaSharingRevokeShare,
            _ => Action::DeltaSharingUpdateRecipient,
        };
        let view = self.view;
        let id_of = |name: &String| crate::shares::find(view, name).map(|share| bytes_of(share.id));
        let command = PutRecipient {
            recipient_id: bytes_of(existing.id),
            based_on_revision: existing.revision,
            settings: Some(settings_row(&new)),
            description: new.description,
            grant: granted.iter().map(id_of).collect::<Result<_, _>>()?,
            revoke: revoked.iter().map(id_of).collect::<Result<_, _>>()?,
            ..PutRecipient::default()
        };
        let step = Step::Replace { name: new.name, action, command };
        if action == Action::DeltaSharingGrantShare {
            self.after.push(step);
        } else {
            self.before.push(step);
        }
        Ok(())
    }

    /// Adds the steps of a recipient whose shares change too. They withdraw access before that, and give it afterwards.
    fn change_around_shares(&mut self, comparison: Comparison) -> Result<(), AdminError> {
        let name = comparison.new.name.clone();
        if !comparison.revoked.is_empty() {
            self.before.push(Step::Revoke(name.clone(), comparison.revoked.clone()));
        }
        let interrupts = self.suspend_meanwhile(&comparison)?;
        let Comparison { existing, old, new, changes_settings, was_interrupted, granted, .. } =
            comparison;
        if changes_settings {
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
        if !granted.is_empty() {
            self.after.push(Step::Grant(name, granted));
        }
        Ok(())
    }

    /// Suspends a recipient if one half of its new access could otherwise meet the other half of its old one. The step
    /// that sets its properties ends the suspension, so a failure in between leaves it without access.
    fn suspend_meanwhile(&mut self, comparison: &Comparison) -> Result<bool, AdminError> {
        let Comparison { existing, old, new, revoked, .. } = comparison;
        let is_needed = !existing.is_suspended
            && new.suspended != Some(true)
            && (old.properties != new.properties || old.allowed_addresses != new.allowed_addresses)
            && self.kept_shares(existing, revoked)?.iter().any(|one| self.changed.has(&one.name));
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
