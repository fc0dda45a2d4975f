//! Turns MinIO's IAM export into Lakeport's identities, and blocks what the target would refuse.

use super::{
    DESCRIPTION, Directory, EXTERNAL, Holder, Identities, Key, ROOT, is_migrated, translate,
};
use crate::migrate::minio::{Iam, Mapping, ServiceAccount};
use crate::migrate::report::Report;
use crate::migrate::target::Contents;
use crate::migrate::{Migration, claim};
use lakeport_client::s3::parse_time_ms;
use lakeport_iam::{built_in_policy, minio};
use lakeport_metadata::control::limits::{
    ACCESS_KEYS_PER_USER_MAX, ATTACHED_POLICIES_MAX, GROUPS_PER_USER_MAX, IDENTITY_NAME_CHARS_MAX,
};
use lakeport_metadata::control::{
    check_access_key_id, check_holder_name, check_identity_name, ldap_dn, ldap_name, normalize_dn,
};
use std::collections::{BTreeMap, BTreeSet};

/// The admin API lists no more users, groups or policies.
const LISTED_MAX: usize = 10_000;

struct Planner<'a> {
    run: &'a Migration,
    iam: &'a Iam,
    report: &'a Report,
    target: &'a Contents,
    /// The items of the target's claim.
    brought: BTreeSet<String>,
    /// The user of each access key in the target.
    key_owners: BTreeMap<&'a str, &'a str>,
    /// The name in Lakeport of each policy.
    names: BTreeMap<&'a str, String>,
    planned: Identities,
}

impl Identities {
    pub(in crate::migrate) fn plan(
        run: &Migration,
        target: &Contents,
        directory: Directory,
    ) -> Self {
        let iam = &run.source.iam;
        let report = &run.report;
        let mut planner = Planner {
            run,
            iam,
            report,
            target,
            brought: target.claim().map(|claim| claim.items).unwrap_or_default(),
            key_owners: target.key_owners(),
            names: BTreeMap::new(),
            planned: Self { directory, ..Self::default() },
        };
        planner.policies();
        planner.users();
        planner.groups();
        let n_external = planner.directory_mappings();
        planner.keys();
        if n_external > 0 {
            let why = format!(
                "{n_external} users and groups of OpenID Connect or of a disabled directory have policies, and are not carried over"
            );
            report.block(EXTERNAL, why);
        }
        if planner.planned.users.len().max(planner.planned.groups.len()).max(iam.policies.len())
            >= LISTED_MAX
        {
            report.block_always(
                "identities",
                format!("there must be fewer than {LISTED_MAX} users, groups and policies each"),
            );
        }
        planner.planned
    }
}

impl Planner<'_> {
    fn policies(&mut self) {
        for (original, document) in &self.iam.policies {
            if minio::is_built_in(original, document) {
                self.names.insert(original, original.clone());
                continue;
            }
            let item = format!("policy:{original}");
            let name = self.rename(&item, original, built_in_policy(original).is_some());
            let is_brought = self.brought.contains(&format!("policy:{name}"));
            let own = self.target.policies.get(&name).map(|policy| &policy.document);
            let own =
                own.filter(|own| !(is_migrated(own) && (is_brought || self.run.args.verify_only)));
            if self.names.values().any(|taken| *taken == name) {
                self.report.block_always(
                    &item,
                    format!("another policy is also to be named '{name}'; rename one in MinIO"),
                );
            } else if self.report.skips(&item) {
                self.planned.replaced.insert(name.clone());
            } else if let Some(translated) = translate(self.report, &item, document, None) {
                if own.is_some_and(|own| own["Statement"] == translated["Statement"]) {
                    self.planned.replaced.insert(name.clone());
                } else if own.is_some() && !self.run.args.verify_only {
                    let why = "Lakeport has another policy of this name; skip the item to use that";
                    self.report.block(&item, why);
                } else {
                    self.planned.policies.insert(name.clone(), translated);
                }
            }
            self.names.insert(original, name);
        }
    }

    /// A name that Lakeport accepts for a group or policy.
    fn rename(&self, item: &str, original: &str, is_reserved: bool) -> String {
        let prefix = if is_reserved { "minio-" } else { "" };
        let valid = |c: char| {
            if check_identity_name(&format!("a{c}")).is_ok() { c } else { '_' }
        };
        let name: String = prefix
            .chars()
            .chain(original.chars().map(valid))
            .take(IDENTITY_NAME_CHARS_MAX)
            .collect();
        if name != original {
            self.report.note(item, format!("named '{name}' in Lakeport"));
        }
        name
    }

    fn holder(&self, item: &str, status: &str, mapping: Option<&Mapping>) -> Holder {
        let mut holder = Holder { enabled: status == "enabled", ..Holder::default() };
        for original in mapping.iter().flat_map(|m| m.policy.split(',')).map(str::trim) {
            // MinIO ignores a policy that no longer exists.
            let Some((name, document)) =
                self.names.get(original).zip(self.iam.policies.get(original))
            else {
                continue;
            };
            // Going on without it could lose a Deny.
            if self.planned.replaced.contains(name) && !self.target.policies.contains_key(name) {
                let why = format!(
                    "{item} has it, so first create a policy '{name}' in Lakeport to take its place"
                );
                self.report.block_always(&format!("policy:{original}"), why);
            }
            holder.policies.insert(name.clone());
            holder.paths.extend(minio::named_paths(document));
        }
        if holder.policies.len() > ATTACHED_POLICIES_MAX {
            self.report
                .block_always(item, format!("it has more than {ATTACHED_POLICIES_MAX} policies"));
        }
        holder
    }

    fn users(&mut self) {
        for (name, user) in &self.iam.users {
            let item = format!("user:{name}");
            if self.report.skips(&item) {
                continue;
            }
            if [ROOT, "anonymous"].contains(&name.as_str()) {
                self.report.block(&item, "Lakeport reserves this name");
            }
            if self.is_foreign(self.target.users.get(name).map(|user| &user.description)) {
                self.report.block(&item, "Lakeport has its own user of this name; remove that, or skip the item to keep it");
            }
            let holder = self.holder(&item, &user.status, self.iam.user_policies.get(name));
            self.planned.users.insert(name.clone(), holder);
        }
    }

    fn is_foreign(&self, description: Option<&String>) -> bool {
        description.is_some_and(|text| text != DESCRIPTION) && !self.run.args.verify_only
    }

    fn groups(&mut self) {
        let mut n_groups = BTreeMap::<&str, usize>::new();
        for (original, source) in &self.iam.groups {
            let item = format!("group:{original}");
            let own = self.target.groups.get(original).filter(|own| own.description != DESCRIPTION);
            let is_reserved = claim::is_group_name(original)
                || [ROOT, "anonymous"].contains(&original.as_str())
                || (own.is_some() && self.report.skips(&item));
            let name = self.rename(&item, original, is_reserved);
            let there = self.target.groups.get(&name).map(|group| &group.description);
            if name == *original && self.is_foreign(there) {
                let why = format!(
                    "Lakeport has its own group of this name; remove that, or skip the item to name MinIO's 'minio-{name}'"
                );
                self.report.block(&item, why);
            } else if self.planned.groups.contains_key(&name) || self.is_foreign(there) {
                self.report.block_always(
                    &item,
                    format!("another group has the name '{name}'; rename one of them"),
                );
            }
            let mut group =
                self.holder(&item, &source.status, self.iam.group_policies.get(original));
            for member in source.members.iter().flatten() {
                let Some(user) = self.planned.users.get_mut(member) else {
                    continue;
                };
                if !group.enabled && std::mem::take(&mut user.enabled) {
                    let why = format!(
                        "disabled in Lakeport: MinIO denies everything to members of the disabled group '{original}'"
                    );
                    self.report.note(&format!("user:{member}"), why);
                }
                user.paths.extend(group.paths.iter().cloned());
                group.members.insert(member.clone());
                *n_groups.entry(member).or_default() += 1;
            }
            self.planned.groups.insert(name, group);
        }
        self.check_counts(&n_groups, GROUPS_PER_USER_MAX, "groups");
    }

    /// The name in Lakeport of a user or group of the directory.
    fn directory_name(&self, dn: &str) -> Option<String> {
        let dn = normalize_dn(dn).filter(|_| self.planned.directory.is_used)?;
        Some(ldap_name(&dn)).filter(|name| check_holder_name(name).is_ok())
    }

    /// Plans the policies of DNs, and the owners of keys. Returns the number of other mappings without a local holder.
    fn directory_mappings(&mut self) -> usize {
        let iam = self.iam;
        let users = iam.external_policies.iter().chain(&iam.user_policies);
        let owners = iam.service_accounts.values().map(|account| (&account.parent, None));
        let users = users.map(|(dn, mapping)| (dn, Some(mapping))).chain(owners);
        let mut n_others = 0;
        for (dn, mapping) in users.filter(|(name, _)| !iam.users.contains_key(*name)) {
            match self.directory_name(dn) {
                Some(name) => self.directory_holder(false, dn, name, mapping),
                None => n_others += usize::from(mapping.is_some()),
            }
        }
        for (dn, mapping) in
            iam.group_policies.iter().filter(|(name, _)| !iam.groups.contains_key(*name))
        {
            match self.directory_name(dn) {
                Some(name) => self.directory_holder(true, dn, name, Some(mapping)),
                None => n_others += 1,
            }
        }
        n_others
    }

    fn directory_holder(
        &mut self,
        is_group: bool,
        dn: &str,
        name: String,
        mapping: Option<&Mapping>,
    ) {
        let (item, there) = if is_group {
            (format!("group:{dn}"), self.target.groups.get(&name).map(|group| &group.description))
        } else {
            (format!("user:{dn}"), self.target.users.get(&name).map(|user| &user.description))
        };
        if self.report.skips(&item) {
            return;
        }
        let holder = self.holder(&item, "enabled", mapping);
        if mapping.is_some() && holder.policies.is_empty() {
            return;
        }
        for policy in holder.policies.iter().filter_map(|name| self.planned.policies.get(name)) {
            self.check_variables(&item, policy);
        }
        if self.is_foreign(there) {
            self.report.block(&item, "Lakeport has its own policies, keys or settings for this DN");
        }
        let planned = if is_group { &mut self.planned.groups } else { &mut self.planned.users };
        if mapping.is_some()
            && planned.get(&name).is_some_and(|other| other.policies != holder.policies)
        {
            self.report.block(&item, "MinIO has other policies for another spelling of this DN");
        }
        planned.entry(name).or_insert(holder);
    }

    /// The comparison of rights would miss this for directory users without keys.
    fn check_variables(&self, item: &str, policy: &serde_json::Value) {
        let text = policy.to_string().to_ascii_lowercase();
        if text.contains("aws:username") || text.contains("${ldap:user}") {
            let why = format!(
                "{item} has a policy with aws:username or ${{ldap:user}}, whose values are spelt differently in Lakeport; use ldap:username"
            );
            self.report.block("ldap-variables", why);
        }
    }

    /// What a key's own policy names, and for a directory user also their policies, with the variables filled in.
    fn paths_of(&self, user: &str, account: &ServiceAccount) -> BTreeSet<String> {
        let own = minio::named_paths(&account.session_policy);
        let Some(dn) = ldap_dn(user) else {
            return own;
        };
        self.check_variables(&format!("a key of {dn}"), &account.session_policy);
        let groups = account
            .groups
            .iter()
            .flatten()
            .filter_map(|group| self.planned.groups.get(&self.directory_name(group)?));
        let paths = groups.chain(self.planned.users.get(user)).flat_map(|holder| &holder.paths);
        let username = account.claims["ldapUsername"].as_str().unwrap_or_default();
        paths
            .chain(&own)
            .map(|path| path.replace("${ldap:username}", username).replace("${ldap:user}", dn))
            .collect()
    }

    fn check_counts(&self, counts: &BTreeMap<&str, usize>, max: usize, what: &str) {
        for (user, n) in counts.iter().filter(|(_, n)| **n > max) {
            self.report.block_always(
                &format!("user:{user}"),
                format!("it has {n} {what}, and the limit is {max}"),
            );
        }
    }

    fn keys(&mut self) {
        for (name, user) in &self.iam.users {
            if self.planned.users.contains_key(name) {
                let key = Key {
                    user: name.clone(),
                    secret: user.secret_key.clone(),
                    enabled: true,
                    ..Key::default()
                };
                self.add_key(&format!("user:{name}"), name, key);
            }
        }
        for (id, account) in &self.iam.service_accounts {
            let item = format!("key:{id}");
            if !self.report.skips(&item)
                && !self.report.skips(&format!("user:{}", account.parent))
                && let Some(key) = self.service_account(&item, account)
            {
                self.add_key(&item, id, key);
            }
        }
        let mut n_keys = BTreeMap::<&str, usize>::new();
        for key in self.planned.keys.values() {
            *n_keys.entry(&key.user).or_default() += 1;
        }
        self.check_counts(&n_keys, ACCESS_KEYS_PER_USER_MAX, "access keys");
    }

    fn add_key(&mut self, item: &str, id: &str, mut key: Key) {
        let is_brought = self.run.args.verify_only || self.brought.contains(&format!("key:{id}"));
        if let Err(why) = check_access_key_id(id) {
            self.report.block(item, format!("not an access key ID in Lakeport: {why}"));
        } else if id == self.run.target.s3.store().alias().access_key {
            self.report.block(item, "this is an access key of Lakeport's root");
        } else if let Some(user) = self.key_owners.get(id).filter(|_| !is_brought) {
            self.report.block(item, format!("Lakeport has its own access key '{id}', of '{user}'"));
        }
        let of_user = self.planned.users.get(&key.user).map(|user| user.paths.clone());
        key.paths.extend(of_user.unwrap_or_default());
        key.is_compared = !self.report.skips(&format!("rights:{id}"));
        self.planned.keys.insert(id.to_owned(), key);
    }

    fn service_account(&self, item: &str, account: &ServiceAccount) -> Option<Key> {
        let source = self.run.source.s3.store();
        let Some(expires_ms) = account.expiration.as_deref().map_or(Some(0), parse_time_ms) else {
            self.report.block(item, "its expiry can't be read");
            return None;
        };
        if (1..=source.now().0).contains(&expires_ms) {
            self.report.note(item, "expired, and not carried over");
            return None;
        }
        let of_directory = self.directory_name(&account.parent);
        let user = match (&account.parent, &of_directory) {
            (parent, _) if *parent == source.alias().access_key => ROOT,
            (parent, _) if self.iam.users.contains_key(parent) => parent,
            (_, Some(name)) => name,
            (parent, None) => {
                self.report.block(
                    item,
                    format!("it belongs to '{parent}', who is neither a local user nor a migrated LDAP user"),
                );
                return None;
            }
        };
        // To MinIO a blank document is no policy, and one with only a version allows nothing.
        let own = &account.session_policy;
        let policy =
            if own["Statement"].is_null() && own["Version"].as_str().is_none_or(str::is_empty) {
                None
            } else {
                Some(translate(self.report, item, own, None)?)
            };
        let labels = [account.name.as_str(), account.description.as_str()];
        Some(Key {
            user: user.to_owned(),
            secret: account.secret_key.clone(),
            enabled: !matches!(account.status.as_str(), "off" | "disabled"),
            description: Vec::from_iter(labels.into_iter().filter(|label| !label.is_empty()))
                .join(": "),
            expires_ms: (expires_ms > 0).then_some(expires_ms),
            policy,
            paths: self.paths_of(user, account),
            ..Key::default()
        })
    }
}
