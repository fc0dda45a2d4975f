//! Repeats what took access away from users.

use super::{Step, Subject, Work, digest_of, earlier_end, except};
use crate::manifest::print_time;
use lakeport_admin_api::{Access, AccessObject as Object};
use lakeport_iam::statements::{Statements, intersect};
use lakeport_metadata::ApplyError;
use lakeport_metadata::control::{ControlView, LDAP_CONFIG, ldap_dn};
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{
    AccessKeyRow, DeleteAccessKey, DeleteIdentityProvider, DeleteUser, GroupRow,
    IdentityProviderRow, LdapAccount, PutAccessKey, PutBucketAccess, PutGroup, PutIdentityProvider,
    PutPolicy, PutSealedSecret, PutUser, UserRow,
};
use lakeport_sharing_policy::access::intersect::stand_in_name;

/// Adds the statements that a policy or a group has in the backup, and has had later.
fn add_statements(
    found: &mut Statements,
    view: &ControlView,
    all: &[Subject],
    object: &Object,
    name: &str,
) -> Step {
    let later = all.iter().filter(|subject| subject.object == *object && subject.name == name);
    let later = later.flat_map(|subject| subject.states.iter().flatten());
    if *object == Object::Policy {
        let stored = view.policy(name)?.map(|policy| policy.document);
        later
            .filter_map(|state| state.policy.as_deref())
            .chain(stored.as_deref())
            .for_each(|text| found.add(text));
        return Ok(());
    }
    let stored = view.group(name)?.map(|group| group.policies).unwrap_or_default();
    let mut policies = later.flat_map(|state| &state.policies).chain(&stored);
    policies.try_for_each(|policy| add_statements(found, view, all, &Object::Policy, policy))
}

/// What is left of a policy once a later version applies too; `None` if that takes nothing away.
fn tightened(old: &str, last: &str, write: impl Fn(&Statements) -> String) -> Option<String> {
    Some(intersect(last, old, write)).filter(|both| both != old)
}

impl Work<'_> {
    /// Takes away the policies and groups that the last state lacks. The Deny statements of those that only one state has are
    /// attached as a new policy. Returns what it has done.
    fn detach(
        &mut self,
        all: &[Subject],
        [policies, groups]: [&mut Vec<String>; 2],
        last: &Access,
    ) -> Result<Vec<String>, ApplyError> {
        let view = self.view()?;
        let mut done = Vec::new();
        let mut differing = Statements::default();
        for (object, held, last) in [
            (Object::Policy, &mut *policies, &last.policies),
            (Object::Group, groups, &last.groups),
        ] {
            for name in [except(last, held), except(held, last)].concat() {
                add_statements(&mut differing, &view, all, &object, &name)?;
                done.extend(held.contains(&name).then(|| format!("{object} {name} removed")));
                held.retain(|other| *other != name);
            }
        }
        if differing.has_deny() {
            let document = differing.only_denies().user_policy();
            let name = stand_in_name(&document);
            done.push(format!(
                "the Deny statements of its changed policies and groups attached as policy {name}"
            ));
            policies.retain(|other| *other != name);
            policies.push(name.clone());
            // If this is refused, so is the attachment, which is then listed.
            self.control.apply(Kind::PutPolicy(PutPolicy { name, document, based_on: None }))?;
        }
        Ok(done)
    }

    pub(super) fn user(
        &mut self,
        subject: &Subject,
        last: Option<&Access>,
        all: &[Subject],
    ) -> Step {
        let object = &subject.object;
        let name = &subject.name;
        // The directory would admit a user whom the backup does not know, without a block or a Deny.
        let unknown = ldap_dn(name)
            .and(last)
            .map(|_| UserRow { name: name.clone(), enabled: true, ..UserRow::default() }.into());
        let Some(mut user) = self.view()?.user(name)?.or(unknown) else {
            return Ok(());
        };
        // A later user of the same name is somebody else.
        let Some(last) = last.filter(|_| !subject.was_removed || user.revision == 0) else {
            let delete = Kind::DeleteUser(DeleteUser { name: user.name, based_on: None });
            return self.apply(object, name, "removed", delete);
        };
        let mut last = last.clone();
        if ldap_dn(name).is_some() {
            // The directory is asked for the groups that the user has joined.
            last.groups.retain(|group| user.groups.contains(group));
        }
        let mut done = self.detach(all, [&mut user.policies, &mut user.groups], &last)?;
        let newest = self
            .newest
            .filter(|_| user.revision == 0)
            .map(|newest| newest.user(name))
            .transpose()?;
        let entry = newest.flatten().and_then(|user| user.ldap);
        let is_disabled = user.enabled && last.enabled == Some(false);
        done.extend(is_disabled.then(|| "disabled".to_owned()));
        let row = UserRow {
            name: user.name,
            enabled: user.enabled && !is_disabled,
            policies: user.policies,
            groups: user.groups,
            description: user.description,
            ldap: entry.map(|LdapAccount { entry_id, dn, .. }| LdapAccount {
                entry_id,
                dn,
                ..LdapAccount::default()
            }),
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
        // The directory would give an LDAP group its members, even if only one state has the group.
        let name = &subject.name;
        let is_ldap = ldap_dn(&subject.name).is_some();
        if subject.was_removed {
            self.revoke_all_of_group(name, "it was removed")?;
        }
        let ldap = self
            .newest
            .map(|newest| newest.group(name))
            .transpose()?
            .flatten()
            .and_then(|group| group.ldap);
        let unknown = is_ldap.then(|| GroupRow {
            name: name.clone(),
            enabled: true,
            ldap,
            ..GroupRow::default()
        });
        let row = self.view()?.group(name)?.map(GroupRow::from).or(unknown);
        let (Some(mut row), Some(mut last)) =
            (row, last.cloned().or(is_ldap.then(Access::default)))
        else {
            return Ok(());
        };
        // A disabled group neither allows nor denies.
        let is_disabled = last.enabled == Some(false);
        last.policies.retain(|_| !is_disabled);
        let mut policies = if row.enabled { row.policies.clone() } else { Vec::new() };
        let mut done = self.detach(all, [&mut policies, &mut Vec::new()], &last)?;
        if policies.is_empty() && is_disabled && row.enabled {
            (row.enabled, done) = (false, vec!["disabled".to_owned()]);
        } else {
            if !done.is_empty() && (is_disabled || !row.enabled) {
                self.revoke_all_of_group(name, "it was disabled, but has to deny")?;
            }
            (row.enabled, row.policies) = (true, policies);
        }
        let put = Kind::PutGroup(PutGroup { group: Some(row), ..PutGroup::default() });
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
        // A key without a policy has all permissions of its owner.
        let policy = last.policy.as_ref().and_then(|last| match &key.policy {
            Some(old) => tightened(old, last, Statements::user_policy),
            None => Some(last.clone()),
        });
        let disabled = match (key.enabled, last.enabled == Some(false), was_replaced) {
            (true, _, true) => {
                Some("disabled, because its secret was replaced: set the secret again")
            }
            (true, true, false) => Some("disabled"),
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
        if let Some(policy) = policy {
            row.policy = policy;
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
            access_token_issuer: old.access_token_issuer,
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
        let Some(document) = tightened(&old.document, new, Statements::user_policy) else {
            return Ok(());
        };
        let put = Kind::PutPolicy(PutPolicy { name: old.name, document, based_on: None });
        self.apply(&subject.object, &subject.name, "tightened", put)
    }

    pub(super) fn bucket_policy(&mut self, subject: &Subject, last: Option<&Access>) -> Step {
        let view = self.view()?;
        let bucket = view.bucket(&subject.name)?;
        let Some(bucket) = bucket.filter(|bucket| bucket.id.0.to_string() == subject.owner) else {
            return Ok(());
        };
        let mut access = view.bucket_access(&bucket.name)?.unwrap_or_default();
        let new = last.and_then(|last| last.policy.clone()).unwrap_or_default();
        let Some(policy) = tightened(&access.policy, &new, |both| both.bucket_policy(&bucket.name))
        else {
            return Ok(());
        };
        let change = if policy.is_empty() { "removed" } else { "tightened" };
        access.policy = policy;
        let put = Kind::PutBucketAccess(PutBucketAccess {
            name: bucket.name,
            bucket_id: bucket.id.0,
            access: Some(access),
            based_on: None,
        });
        self.apply(&subject.object, &subject.name, change, put)
    }

    fn apply_all(&mut self, subject: &Subject, done: &[String], command: Kind) -> Step {
        if done.is_empty() {
            Ok(())
        } else {
            self.apply(&subject.object, &subject.name, &done.join(", "), command)
        }
    }
}
