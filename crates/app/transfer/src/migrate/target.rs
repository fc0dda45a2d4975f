//! The target: what it contains, and whether this migration may write to it.

use super::minio::needs_root;
use lakeport_admin_api as api;
use lakeport_client::alias_file::Alias;
use lakeport_client::api::Api;
use lakeport_client::s3::S3;
use lakeport_client::store::Store;
use lakeport_client::{ClientError, Trust};
use lakeport_metadata::control::ldap_dn;
use std::collections::{BTreeMap, BTreeSet};

/// A disabled group without members, whose description holds the [`Claim`].
pub(super) const CLAIM_GROUP: &str = "minio-migration";
const CLAIM_PREFIX: &str = "Migration in progress from MinIO ";

/// Says that a store was empty when a migration began, which has not ended.
pub(super) struct Claim {
    deployment: String,
    /// The access keys of the root that the migration created.
    pub(super) root_keys: Vec<String>,
}

pub(super) struct Target {
    pub(super) s3: S3,
    pub(super) api: Api,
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
        Ok(Self { s3: S3::new(Store::new(alias, trust)?), api })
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

    pub(super) async fn claim(
        &self,
        deployment: &str,
        root_keys: impl Iterator<Item = &String>,
    ) -> Result<(), ClientError> {
        let keys: BTreeSet<String> = root_keys.map(|key| format!(" {key}")).collect();
        let change = api::UserGroupChange {
            description: Some(format!("{CLAIM_PREFIX}{deployment}{}", String::from_iter(keys))),
            enabled: Some(false),
            ..api::UserGroupChange::default()
        };
        self.api.call(&api::PUT_USER_GROUP, [CLAIM_GROUP], &change).await.map(drop)
    }

    /// Ends the migration: later runs find a store that is not empty.
    pub(super) async fn release(&self) -> Result<(), ClientError> {
        self.api.call(&api::DELETE_USER_GROUP, [CLAIM_GROUP], &()).await
    }
}

impl Contents {
    pub(super) fn claim(&self) -> Option<Claim> {
        let text = self.groups.get(CLAIM_GROUP)?.description.strip_prefix(CLAIM_PREFIX)?;
        let mut words = text.split(' ').map(str::to_owned);
        Some(Claim { deployment: words.next()?, root_keys: words.collect() })
    }

    /// Refuses a store that is neither empty nor claimed for this MinIO.
    pub(super) fn check_writable(&self, deployment: &str) -> Result<(), ClientError> {
        let first = [
            ("bucket", self.buckets.first()),
            ("user", self.users.keys().next()),
            ("group", self.groups.keys().next()),
        ];
        let first = first.into_iter().find_map(|(kind, name)| Some((kind, name?)));
        let why = match (self.claim(), first) {
            (Some(claim), _) if claim.deployment != deployment => {
                format!("it holds a migration from another MinIO, {}", claim.deployment)
            }
            (None, Some((kind, name))) => format!("it has the {kind} '{name}'"),
            _ => return Ok(()),
        };
        let message = format!("the target is not empty: {why}; nothing was changed");
        Err(ClientError::refused(409, "TargetNotEmpty", &message).with_remedy(
            "migrate to a store without buckets, users and groups; --verify-only compares any two",
        ))
    }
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
