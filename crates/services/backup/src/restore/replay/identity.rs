//! Repeats what took access away from users.

use super::policy::{Document, Relation};
use super::{Step, Subject, Work, digest_of, earlier_end, except};
use crate::manifest::print_time;
use lakeport_admin_api::{Access, AccessObject as Object};
use lakeport_metadata::ApplyError;
use lakeport_metadata::control::{ControlView, LDAP_CONFIG, ldap_dn};
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{
    AccessKeyRow, DeleteAccessKey, DeleteIdentityProvider, DeleteUser, GroupRow,
    IdentityProviderRow, PutAccessKey, PutBucketAccess, PutGroup, PutIdentityProvider, PutPolicy,
    PutSealedSecret, PutUser, UserRow,
};

const MIXED: &str = "it both gives and takes access, or can't be compared: put it again";

/// Whether a policy or a group has a `Deny`, in the backup or later. Losing such a one can give access.
fn denies(
    view: &ControlView,
    all: &[Subject],
    object: &Object,
    name: &str,
) -> Result<bool, ApplyError> {
    let later = all.iter().filter(|subject| subject.object == *object && subject.name == name);
    let later = later.flat_map(|subject| subject.states.iter().flatten());
    if *object == Object::Policy {
        let stored = view.policy(name)?.map(|policy| policy.document);
        let mut documents =
            later.filter_map(|state| state.policy.as_deref()).chain(stored.as_deref());
        return Ok(documents.any(|text| Document::parse(text).is_none_or(|policy| policy.denies())));
    }
    let stored = view.group(name)?.map(|group| group.policies).unwrap_or_default();
    for policy in later.flat_map(|state| &state.policies).chain(&stored) {
        if denies(view, all, &Object::Policy, policy)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// A key without a policy has all permissions of its owner.
fn key_relation(old: Option<&str>, new: Option<&str>) -> Relation {
    match (old, new) {
        (_, None) => Relation::NotTighter,
        (None, Some(_)) => Relation::Tighter,
        (Some(old), Some(new)) => relation(old, new),
    }
}

fn relation(old: &str, new: &str) -> Relation {
    let documents = Document::parse(old).zip(Document::parse(new));
    documents.map_or(Relation::Mixed, |(old, new)| new.relative_to(&old))
}

impl Work<'_> {
    /// Takes away the policies or groups that the last state lacks. A change of one with a `Deny` is only listed.
    fn detach(
        &mut self,
        (holder, all): (&Subject, &[Subject]),
        object: &Object,
        held: &mut Vec<String>,
        last: &[String],
    ) -> Result<Vec<String>, ApplyError> {
        let (view, mut done) = (self.view()?, Vec::new());
        for (names, verb) in [(except(last, held), "added"), (except(held, last), "removed")] {
            for name in names {
                if denies(&view, all, object, &name)? {
                    let change = format!("{object} {name}, which has a Deny, was {verb}");
                    self.list(&holder.object, &holder.name, &change, false);
                } else if held.contains(&name) {
                    held.retain(|other| *other != name);
                    done.push(format!("{object} {name} removed"));
                }
            }
        }
        Ok(done)
    }

    pub(super) fn user(
        &mut self,
        subject: &Subject,
        last: Option<&Access>,
        all: &[Subject],
    ) -> Step {
        let (object, name) = (&subject.object, &subject.name);
        let Some(mut user) = self.view()?.user(name)? else {
            return Ok(());
        };
        // A later user of the same name is somebody else.
        let Some(last) = last.filter(|_| !subject.was_removed) else {
            let delete = Kind::DeleteUser(DeleteUser { name: user.name, based_on: None });
            return self.apply(object, name, "removed", delete);
        };
        let mut done =
            self.detach((subject, all), &Object::Policy, &mut user.policies, &last.policies)?;
        done.extend(self.detach((subject, all), &Object::Group, &mut user.groups, &last.groups)?);
        let is_disabled = user.enabled && last.enabled == Some(false);
        done.extend(is_disabled.then(|| "disabled".to_owned()));
        let row = UserRow {
            name: user.name,
            enabled: user.enabled && !is_disabled,
            policies: user.policies,
            groups: user.groups,
            description: user.description,
            ..UserRow::default()
        };
        let put = Kind::PutUser(PutUser { user: Some(row), based_on: None });
        self.apply_all(subject, &done, put)
    }

    /// A group that was removed had lost its members before, and stays without them.
    pub(super) fn group(
        &mut self,
        subject: &Subject,
        last: Option<&Access>,
        all: &[Subject],
    ) -> Step {
        let view = self.view()?;
        // The directory would give an LDAP group its members back.
        let emptied = ldap_dn(&subject.name).map(|_| Access::default());
        let last = last.or(emptied.as_ref());
        let (Some(mut group), Some(last)) = (view.group(&subject.name)?, last) else {
            return Ok(());
        };
        let mut done =
            self.detach((subject, all), &Object::Policy, &mut group.policies, &last.policies)?;
        if group.enabled && last.enabled == Some(false) {
            if denies(&view, all, &Object::Group, &subject.name)? {
                self.list(&subject.object, &subject.name, "it has a Deny, and was disabled", false);
            } else {
                group.enabled = false;
                done.push("disabled".to_owned());
            }
        }
        let row = GroupRow {
            name: group.name,
            enabled: group.enabled,
            policies: group.policies,
            description: group.description,
            ..GroupRow::default()
        };
        let put = Kind::PutGroup(PutGroup { group: Some(row), based_on: None });
        self.apply_all(subject, &done, put)
    }

    pub(super) fn access_key(&mut self, subject: &Subject, last: Option<&Access>) -> Step {
        let Some(key) = self.view()?.access_key(&subject.name)? else {
            return Ok(());
        };
        let Some(last) = last.filter(|_| !subject.was_removed) else {
            let delete =
                Kind::DeleteAccessKey(DeleteAccessKey { access_key_id: key.id, based_on: None });
            return self.apply(&subject.object, &subject.name, "removed", delete);
        };
        // The backup's digest alone would not tell: a rotation of the sealing key changes it too.
        let was_replaced =
            subject.before.as_ref().is_some_and(|before| before.document != last.document)
                && digest_of(&key.sealed_secret) != last.document;
        let relation = key_relation(key.policy.as_deref(), last.policy.as_deref());
        let disabled = match (key.enabled, last.enabled == Some(false), was_replaced) {
            (true, _, true) => {
                Some("disabled, because its secret was replaced: set the secret again")
            }
            (true, true, false) => Some("disabled"),
            (true, false, false) if relation == Relation::Mixed => {
                Some("disabled, because its policy was replaced: set the policy again")
            }
            _ => None,
        };
        let end = earlier_end(last, key.expires);
        let mut done = Vec::from_iter(disabled.map(str::to_owned));
        done.extend(end.map(|end| format!("ends at {}", print_time(end))));
        let mut row = AccessKeyRow {
            enabled: key.enabled && disabled.is_none(),
            expires_ms: end.or(key.expires).map_or(0, |end| end.0),
            ..key.into()
        };
        if relation == Relation::Tighter {
            row.policy = last.policy.clone().unwrap_or_default();
            done.push("policy tightened".to_owned());
        }
        let put = Kind::PutAccessKey(PutAccessKey { key: Some(row), based_on: None });
        self.apply_all(subject, &done, put)
    }

    /// The configuration is sealed, so a record can't tell whether a change restricted it.
    fn ldap_directory(&mut self, subject: &Subject, last: Option<&Access>) -> Step {
        let Some(old) = self.view()?.sealed_secret(LDAP_CONFIG)? else {
            return Ok(());
        };
        let change = match last {
            Some(last) if last.document == digest_of(&old.sealed_secret) => return Ok(()),
            Some(_) => "removed, because its configuration was changed: configure it again",
            None => "removed",
        };
        let delete = PutSealedSecret { name: old.name, secret: None, based_on: None };
        self.apply(&subject.object, &subject.name, change, Kind::PutSealedSecret(delete))
    }

    pub(super) fn provider(&mut self, subject: &Subject, last: Option<&Access>) -> Step {
        if ldap_dn(&subject.name).is_some() {
            return self.ldap_directory(subject, last);
        }
        let Some(old) = self.view()?.identity_provider(&subject.name)? else {
            return Ok(());
        };
        let is_same = |last: &&Access| !subject.was_removed && last.issuer == Some(old.signer());
        let Some(last) = last.filter(is_same) else {
            let delete = Kind::DeleteIdentityProvider(DeleteIdentityProvider {
                name: old.name,
                based_on: None,
            });
            return self.apply(&subject.object, &subject.name, "removed", delete);
        };
        let policies = old.grants();
        let has_fewer_subjects = !last.subjects.is_empty()
            && (old.subjects.is_empty() || !except(&old.subjects, &last.subjects).is_empty());
        let is_restricted = has_fewer_subjects || !except(&policies, &last.policies).is_empty();
        let change = match (old.enabled, last.enabled == Some(false), is_restricted) {
            (true, _, true) => {
                "disabled, because its subjects or policies were restricted: configure it again"
            }
            (true, true, false) => "disabled",
            _ => return Ok(()),
        };
        let row = IdentityProviderRow {
            name: old.name,
            provider_id: old.id.as_bytes().to_vec().into(),
            enabled: false,
            config_url: old.config_url,
            issuer: old.issuer,
            audiences: old.audiences,
            policy_claim: old.policy_claim,
            allowed_policies: old.allowed_policies,
            role_policies: old.role_policies,
            subjects: old.subjects,
            group_policies: old.group_policies,
            jwks: old.jwks,
            group_paths: old.group_paths,
            description: old.description,
            ..IdentityProviderRow::default()
        };
        let put =
            Kind::PutIdentityProvider(PutIdentityProvider { provider: Some(row), based_on: None });
        self.apply(&subject.object, &subject.name, change, put)
    }

    /// A policy that was removed had been detached before, and stays without holders.
    pub(super) fn policy(&mut self, subject: &Subject, last: Option<&Access>) -> Step {
        let old = self.view()?.policy(&subject.name)?;
        let (Some(old), Some(new)) = (old, last.and_then(|last| last.policy.as_ref())) else {
            return Ok(());
        };
        let put =
            Kind::PutPolicy(PutPolicy { name: old.name, document: new.clone(), based_on: None });
        self.tighten(subject, (&old.document, new), put)
    }

    pub(super) fn bucket_policy(&mut self, subject: &Subject, last: Option<&Access>) -> Step {
        let view = self.view()?;
        let bucket = view.bucket(&subject.name)?;
        let Some(bucket) = bucket.filter(|bucket| bucket.id.0.to_string() == subject.owner) else {
            return Ok(());
        };
        let mut access = view.bucket_access(&bucket.name)?.unwrap_or_default();
        let new = last.and_then(|last| last.policy.clone()).unwrap_or_default();
        let old = std::mem::replace(&mut access.policy, new.clone());
        let put = Kind::PutBucketAccess(PutBucketAccess {
            name: bucket.name,
            bucket_id: bucket.id.0,
            access: Some(access),
            based_on: None,
        });
        self.tighten(subject, (&old, &new), put)
    }

    fn tighten(&mut self, subject: &Subject, (old, new): (&str, &str), put: Kind) -> Step {
        match relation(old, new) {
            Relation::Tighter if new.is_empty() => {
                self.apply(&subject.object, &subject.name, "removed", put)?
            }
            Relation::Tighter => self.apply(&subject.object, &subject.name, "tightened", put)?,
            Relation::Mixed => self.list(&subject.object, &subject.name, MIXED, false),
            Relation::NotTighter => {}
        }
        Ok(())
    }

    fn apply_all(&mut self, subject: &Subject, done: &[String], command: Kind) -> Step {
        match done.is_empty() {
            true => Ok(()),
            false => self.apply(&subject.object, &subject.name, &done.join(", "), command),
        }
    }
}
