use super::ControlView;
use crate::control::keys::{self as key, Holding};
use crate::control::limits::{ACCESS_KEYS_PER_USER_MAX, IDENTITY_PROVIDERS_MAX};
use crate::control::model::{AccessKey, Group, IdentityProvider, PolicyDocument, User};
use crate::control::read_error::ReadError;
use crate::control::rows::{corrupt, rest_as_text, scan};
use crate::control::{Grantee, ldap_name};
use lakeport_iam::BuiltInPolicy;
use lakeport_iam::statements::Statements;
use lakeport_proto::control::{
    AccessKeyRow, GroupRow, IdentityProviderRow, PolicyRow, TableGrant, UserRow,
};
use lakeport_types::TimestampMs;

impl ControlView {
    pub fn user(&self, name: &str) -> Result<Option<User>, ReadError> {
        self.get::<UserRow, _>("user", &key::name(key::USER, name))
    }

    /// Users in name order, from behind `after`.
    pub fn users(&self, after: Option<&str>, max: usize) -> Result<Vec<User>, ReadError> {
        let after = after.map(str::as_bytes);
        self.list::<UserRow, _>("user", &key::single(key::USER), after, max)
    }

    pub fn group(&self, name: &str) -> Result<Option<Group>, ReadError> {
        self.get::<GroupRow, _>("group", &key::name(key::GROUP, name))
    }

    /// Groups in name order, from behind `after`.
    pub fn groups(&self, after: Option<&str>, max: usize) -> Result<Vec<Group>, ReadError> {
        let after = after.map(str::as_bytes);
        self.list::<GroupRow, _>("group", &key::single(key::GROUP), after, max)
    }

    /// Names of a group's members in order, from behind `after`.
    pub fn members(
        &self,
        group: &str,
        after: Option<&str>,
        max: usize,
    ) -> Result<Vec<String>, ReadError> {
        let prefix = key::holders(Holding::GroupOfUser, group);
        let found = scan(self.rows(), &prefix, after.map(str::as_bytes), max)?;
        let names = found.iter().map(|(k, _)| rest_as_text("member", &prefix, k));
        names.collect()
    }

    /// An access key, in any state: see [`AccessKey::is_valid`]. URL signing keys are not among
    /// them.
    pub fn access_key(&self, id: &str) -> Result<Option<AccessKey>, ReadError> {
        self.get::<AccessKeyRow, _>("access key", &key::name(key::ACCESS_KEY, id))
    }

    /// The access keys of all users and of the root, in order of their ids, from behind `after`.
    pub fn access_keys(
        &self,
        after: Option<&str>,
        max: usize,
    ) -> Result<Vec<AccessKey>, ReadError> {
        let prefix = key::single(key::ACCESS_KEY);
        let after = after.map(str::as_bytes);
        self.list::<AccessKeyRow, _>("access key", &prefix, after, max)
    }

    /// The access keys of a user in order of their ids.
    pub fn access_keys_of(&self, user: &str) -> Result<Vec<AccessKey>, ReadError> {
        self.access_keys_held_by(user)
    }

    /// The root's access key, when one was made; roots from the environment are not here.
    pub fn root_key(&self) -> Result<Option<AccessKey>, ReadError> {
        Ok(self.access_keys_held_by("")?.into_iter().next())
    }

    /// A policy, built-in ones included. One that was put before a built-in one got its name is
    /// still the one with that name.
    pub fn policy(&self, name: &str) -> Result<Option<PolicyDocument>, ReadError> {
        let built_in = lakeport_iam::built_in_policy(name);
        // Those of the first level were never anybody else's.
        if let Some(policy) = built_in.filter(|policy| policy.since == 1) {
            return Ok(Some(as_document(policy)));
        }
        let put = self.get::<PolicyRow, _>("policy", &key::name(key::POLICY, name))?;
        Ok(put.or_else(|| built_in.map(as_document)))
    }

    /// Policies that were put, in name order, from behind `after`; built-in ones are not among them
    /// (`lakeport_iam::BUILT_IN_POLICIES`).
    pub fn policies(
        &self,
        after: Option<&str>,
        max: usize,
    ) -> Result<Vec<PolicyDocument>, ReadError> {
        let after = after.map(str::as_bytes);
        self.list::<PolicyRow, _>("policy", &key::single(key::POLICY), after, max)
    }

    /// Every policy that counts for a user: their own and those of their enabled groups, each once,
    /// in name order. A policy or group that is named and not there is [`ReadError::Corrupt`]: a
    /// deny in it must not be lost.
    pub fn policies_of(&self, user: &User) -> Result<Vec<PolicyDocument>, ReadError> {
        let mut names = user.policies.clone();
        let mut denying = Vec::new();
        for name in &user.groups {
            let group = self.group(name)?;
            let group =
                group.ok_or_else(|| corrupt("group of a user", &key::name(key::GROUP, name)))?;
            if group.enabled && group.ldap.is_some_and(|entry| entry.is_missing) {
                denying.extend(group.policies);
            } else if group.enabled {
                names.extend(group.policies);
            }
        }
        names.sort();
        names.dedup();
        let attached = |name: &String| {
            self.policy(name)?
                .ok_or_else(|| corrupt("attached policy", &key::name(key::POLICY, name)))
        };
        // A group that has vanished from its directory grants nothing, and its last members keep its denials.
        let denials = denying.iter().map(|name| {
            let whole = attached(name)?;
            let document = Statements::of(&whole.document).only_denies().user_policy();
            Ok(PolicyDocument { name: format!("{name} (Deny statements)"), document, ..whole })
        });
        names.iter().map(attached).chain(denials).collect()
    }

    /// The grants that count for a user: their own, and those of each group that is enabled and not missing from its
    /// directory. Grantees without grants are left out.
    pub fn table_grants_of(
        &self,
        user: &User,
    ) -> Result<Vec<(Grantee, Vec<TableGrant>)>, ReadError> {
        let mut all = vec![(Grantee::User(user.name.clone()), user.table_grants.clone())];
        for name in &user.groups {
            let group = self.group(name)?.filter(|group| group.enabled && !group.is_missing());
            all.extend(group.map(|group| (Grantee::Group(group.name), group.table_grants)));
        }
        all.retain(|(_, grants)| !grants.is_empty());
        Ok(all)
    }

    /// The directory's groups. Their names have a common prefix, so they follow each other.
    pub fn ldap_groups(&self) -> Result<Vec<Group>, ReadError> {
        self.list::<GroupRow, _>("group", &key::name(key::GROUP, &ldap_name("")), None, usize::MAX)
    }

    /// The first of the directory's users that passes a test. It may read all of them.
    pub fn find_ldap_user(&self, is_it: impl Fn(&User) -> bool) -> Result<Option<User>, ReadError> {
        let all: Vec<User> = self.list::<UserRow, _>(
            "user",
            &key::name(key::USER, &ldap_name("")),
            None,
            usize::MAX,
        )?;
        Ok(all.into_iter().find(is_it))
    }

    /// An identity provider, enabled or not.
    pub fn identity_provider(&self, name: &str) -> Result<Option<IdentityProvider>, ReadError> {
        let key = key::name(key::IDENTITY_PROVIDER, name);
        self.get::<IdentityProviderRow, _>("identity provider", &key)
    }

    /// The identity providers in name order, enabled or not.
    pub fn identity_providers(&self) -> Result<Vec<IdentityProvider>, ReadError> {
        let what = "identity provider";
        let prefix = key::single(key::IDENTITY_PROVIDER);
        self.list::<IdentityProviderRow, _>(what, &prefix, None, IDENTITY_PROVIDERS_MAX)
    }

    fn access_keys_held_by(&self, user: &str) -> Result<Vec<AccessKey>, ReadError> {
        let prefix = key::keys_of_user(user);
        let mut access_keys = Vec::new();
        for (held_key, _) in scan(self.rows(), &prefix, None, ACCESS_KEYS_PER_USER_MAX)? {
            let id = rest_as_text("key of a user", &prefix, &held_key)?;
            let access_key = self.access_key(&id)?;
            access_keys.push(access_key.ok_or_else(|| corrupt("key of a user", &held_key))?);
        }
        Ok(access_keys)
    }
}

fn as_document(policy: &BuiltInPolicy) -> PolicyDocument {
    PolicyDocument {
        name: policy.name.to_owned(),
        document: policy.document.to_owned(),
        built_in: true,
        created: TimestampMs(0),
        updated: TimestampMs(0),
        revision: 0,
    }
}
