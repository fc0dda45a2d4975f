//! The target: what it contains, and whether this migration may write to it.

use super::claim::{self, Claim};
use super::identities::{DESCRIPTION, is_migrated};
use super::minio::needs_root;
use lakeport_admin_api as api;
use lakeport_client::alias_file::Alias;
use lakeport_client::api::Api;
use lakeport_client::catalog::Catalog;
use lakeport_client::s3::S3;
use lakeport_client::store::Store;
use lakeport_client::{ClientError, Trust};
use lakeport_metadata::control::ldap_dn;
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct Target {
    pub(super) s3: S3,
    pub(super) api: Api,
    pub(super) catalog: Catalog,
}

/// The buckets and identities of the target at one time.
pub(super) struct Contents {
    pub(super) root_keys: BTreeSet<String>,
    pub(super) buckets: BTreeSet<String>,
    pub(super) users: BTreeMap<String, api::User>,
    pub(super) groups: BTreeMap<String, api::UserGroup>,
    pub(super) policies: BTreeMap<String, api::Policy>,
}

impl Target {
    pub(super) async fn connect(alias: Alias, trust: &Trust) -> Result<Self, ClientError> {
        let api = Api::new(alias.clone(), trust)?;
        // This fails early unless the target is a Lakeport store that accepts the key.
        api.get(&api::GET_CLUSTER, []).await?;
        let catalog = Catalog::new(alias.clone(), trust)?;
        Ok(Self { s3: S3::new(Store::new(alias, trust)?), api, catalog })
    }

    pub(super) async fn contents(&self) -> Result<Contents, ClientError> {
        let mut users = self.api.get(&api::LIST_USERS, []).await?.users;
        let store = self.s3.store();
        let root_keys = self.api.get(&api::LIST_ACCESS_KEYS, ["root"]).await?.keys;
        let root_keys: BTreeSet<String> = root_keys.into_iter().map(|key| key.access_key).collect();
        let mut issued = users.iter().flat_map(|user| &user.access_keys).chain(&root_keys);
        if issued.any(|id| *id == store.alias().access_key) {
            return Err(needs_root(store));
        }
        let mut groups = self.api.get(&api::LIST_USER_GROUPS, []).await?.groups;
        // What the server has only recorded from the directory is no configuration of the target.
        users.retain(|user| {
            let is_blank = user.enabled
                && user.description.is_empty()
                && user.policies.is_empty()
                && user.access_keys.is_empty();
            ldap_dn(&user.name).is_none() || !is_blank
        });
        groups.retain(|group| ldap_dn(&group.name).is_none() || !group.policies.is_empty());
        for group in groups.iter_mut().filter(|group| ldap_dn(&group.name).is_some()) {
            group.members.clear();
        }
        let policies = self.api.get(&api::LIST_POLICIES, []).await?.policies;
        Ok(Contents {
            root_keys,
            buckets: bucket_names(&self.s3).await?,
            users: users.into_iter().map(|u| (u.name.clone(), u)).collect(),
            groups: groups.into_iter().map(|g| (g.name.clone(), g)).collect(),
            policies: policies.into_iter().map(|p| (p.name.clone(), p)).collect(),
        })
    }

    /// Stores a claim that has gained items. Last pages come first, so that an interruption loses none of the others.
    pub(super) async fn extend_claim(&self, claim: &Claim) -> Result<(), ClientError> {
        for (at, page) in claim.pages().into_iter().enumerate().rev() {
            self.put_page(at, page).await?;
        }
        Ok(())
    }

    /// Stores a claim that has lost items.
    pub(super) async fn reduce_claim(&self, claim: &Claim) -> Result<(), ClientError> {
        let pages = claim.pages();
        let n_pages = pages.len();
        for (at, page) in pages.into_iter().enumerate() {
            self.put_page(at, page).await?;
        }
        self.delete_pages(n_pages).await
    }

    /// Ends the migration: later runs find its copies without a claim, and refuse the store.
    pub(super) async fn release(&self) -> Result<(), ClientError> {
        self.delete_pages(0).await
    }

    async fn put_page(&self, at: usize, page: String) -> Result<(), ClientError> {
        let change = api::UserGroupChange {
            description: Some(page),
            enabled: Some(false),
            ..api::UserGroupChange::default()
        };
        self.api.call(&api::PUT_USER_GROUP, [&claim::group_name(at)], &change).await.map(drop)
    }

    async fn delete_pages(&self, first: usize) -> Result<(), ClientError> {
        let groups = self.api.get(&api::LIST_USER_GROUPS, []).await?.groups;
        let names: BTreeSet<_> = groups.into_iter().map(|group| group.name).collect();
        for name in (first..).map(claim::group_name).take_while(|name| names.contains(name)) {
            self.api.call(&api::DELETE_USER_GROUP, [&name], &()).await?;
        }
        Ok(())
    }
}

impl Contents {
    pub(super) fn claim(&self) -> Option<Claim> {
        let groups = (0..).map_while(|at| self.groups.get(&claim::group_name(at)));
        let mut claim = Claim::parse(groups.map(|group| group.description.as_str()))?;
        if claim.is_v1 {
            claim.items.extend(self.marked_items());
        }
        Some(claim)
    }

    /// The access keys of migrated users, and the translated policies. They stand in for a claim that does not list them.
    pub(super) fn marked_items(&self) -> BTreeSet<String> {
        let users = self.users.values().filter(|user| user.description == DESCRIPTION);
        let keys = users.flat_map(|user| &user.access_keys).map(|id| format!("key:{id}"));
        let policies = self.policies.values().filter(|policy| is_migrated(&policy.document));
        keys.chain(policies.map(|policy| format!("policy:{}", policy.name))).collect()
    }

    /// Returns the user of each access key.
    pub(super) fn key_owners(&self) -> BTreeMap<&str, &str> {
        let of_users = self
            .users
            .values()
            .flat_map(|user| user.access_keys.iter().map(|id| (id.as_str(), user.name.as_str())));
        of_users.chain(self.root_keys.iter().map(|id| (id.as_str(), "root"))).collect()
    }

    /// Refuses a store in which another migration is in progress, or one has ended.
    pub(super) fn check_writable(&self, deployment: &str) -> Result<(), ClientError> {
        let mut groups = self.groups.values();
        if let Some(group) = groups
            .find(|group| claim::is_group_name(&group.name) && !claim::is_page(&group.description))
        {
            let why = format!("it has a group '{}', and a migration needs that name", group.name);
            return Err(refusal(&why, "remove that group"));
        }
        if let Some(claim) = self.claim() {
            if claim.deployment == deployment {
                return Ok(());
            }
            let why = format!("it holds a migration from another MinIO, {}", claim.deployment);
            return Err(refusal(&why, "migrate to another store; --verify-only compares any two"));
        }
        let users = self.users.values().map(|user| ("user", &user.name, &user.description));
        let groups = self.groups.values().map(|group| ("group", &group.name, &group.description));
        match users.chain(groups).find(|(.., description)| *description == DESCRIPTION) {
            Some((kind, name, _)) => Err(ended(&format!("the {kind} '{name}'"))),
            None => Ok(()),
        }
    }
}

/// The error for something that a migration has brought, and that no claim covers.
pub(super) fn ended(what: &str) -> ClientError {
    refusal(
        &format!(
            "{what} is from a migration that has ended, and another run would undo later changes"
        ),
        "copy single objects with `lakeport cp`; --verify-only compares the stores",
    )
}

fn refusal(why: &str, remedy: &str) -> ClientError {
    let message = format!("the target can't take this migration: {why}; nothing was changed");
    ClientError::refused(409, "TargetNotEmpty", &message).with_remedy(remedy)
}

pub(super) async fn bucket_names(s3: &S3) -> Result<BTreeSet<String>, ClientError> {
    let mut names = BTreeSet::new();
    let mut token = None::<String>;
    loop {
        let (page, next) = s3.buckets(token.as_deref()).await?;
        names.extend(page.iter().map(|bucket| bucket.key.trim_end_matches('/').to_owned()));
        if next.is_none() {
            return Ok(names);
        }
        token = next;
    }
}
