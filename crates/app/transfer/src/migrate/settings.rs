//! The settings of a bucket.
//!
//! Lifecycle rules and the quota wait for the final run. Rules would expire versions that MinIO still has, and MinIO
//! lets a bucket exceed its quota. A bucket that the migration has not created gets only the settings that it lacks.

use super::identities::translate;
use super::{Migration, optional, status_of};
use lakeport_admin_api as api;
use lakeport_client::ClientError;
use lakeport_client::s3::{Element, Request, S3};
use lakeport_iam::{BucketPolicy, minio};
use lakeport_s3_format::lifecycle;
use reqwest::Method;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Subresources that are copied as they are, in this order: Object Lock needs versioning.
const COPIED: [&str; 4] = ["versioning", "object-lock", "encryption", "tagging"];
/// Those that can be deleted.
const REMOVABLE: [&str; 3] = ["encryption", "tagging", LIFECYCLE];
const NOT_COPIED: [&str; 3] = ["notification", "replication", "cors"];
const LIFECYCLE: &str = "lifecycle";
const POLICY: &str = "policy";
const QUOTA: &str = "quota";

pub(super) struct Settings {
    bucket: String,
    /// By subresource.
    documents: BTreeMap<&'static str, Element>,
    /// Translated.
    pub(super) policy: Option<Value>,
    pub(super) skips_policy: bool,
    quota: u64,
    /// The settings that the target has itself. They are neither changed nor compared.
    own: BTreeSet<&'static str>,
}

/// The keys on which MinIO's settings would act that a bucket of the target lacked.
#[derive(Default)]
pub(super) struct Reach {
    /// The patterns that the policy names.
    opened: Vec<String>,
    /// The prefixes of the rules that expire objects.
    expired: Vec<String>,
    has_default_retention: bool,
}

impl Reach {
    /// Names the setting that would publish, delete or lock an object. Lifecycle rules spare tables.
    pub(super) fn of(&self, key: &str, is_in_table: bool) -> Option<&'static str> {
        if self.opened.iter().any(|pattern| minio::matches(pattern, key)) {
            Some("bucket policy")
        } else if !is_in_table && self.expired.iter().any(|prefix| key.starts_with(prefix)) {
            Some("lifecycle rules")
        } else {
            self.has_default_retention.then_some("default retention")
        }
    }
}

impl Settings {
    pub(super) async fn read(run: &Migration, bucket: &str) -> Result<Self, ClientError> {
        let s3 = &run.source.s3;
        let report = &run.report;
        let mut documents = BTreeMap::new();
        for name in COPIED.into_iter().chain([LIFECYCLE]) {
            documents.extend(get(s3, bucket, name).await?.map(|document| (name, document)));
        }
        for name in NOT_COPIED {
            if get(s3, bucket, name).await?.is_some() {
                report.block(
                    &format!("{name}:{bucket}"),
                    "these rules are not carried over; skip them, and set them up again in Lakeport",
                );
            }
        }
        if run.source.encrypts_all {
            documents.entry("encryption").or_insert_with(default_encryption);
        }
        if let Some(versioning) = documents.get_mut("versioning") {
            if versioning.find("ExcludedPrefixes").is_some()
                || versioning.text_at("ExcludeFolders") == "true"
            {
                let why = "Lakeport excludes no prefixes or folders from versioning";
                report.block(&format!("versioning-exclusions:{bucket}"), why);
            }
            versioning.children.retain(|child| child.name == "Status");
        }
        if let Some(lifecycle) = documents.get_mut(LIFECYCLE) {
            lifecycle.children.retain(|rule| rule.name == "Rule" && check_rule(run, bucket, rule));
        }
        documents.retain(|_, document| !document.children.is_empty());
        let item = format!("bucket-policy:{bucket}");
        let skips_policy = report.skips(&item);
        let policy = get_policy(s3, bucket).await?.filter(|_| !skips_policy);
        Ok(Self {
            bucket: bucket.to_owned(),
            documents,
            policy: policy.and_then(|policy| translate(report, &item, &policy, Some(bucket))),
            skips_policy,
            quota: run.source.quota(bucket).await?,
            own: BTreeSet::new(),
        })
    }

    /// For a bucket that the migration has not created: finds the settings that it has itself, and blocks those that differ.
    pub(super) async fn keep_own(
        &mut self,
        run: &Migration,
        brought: &BTreeSet<String>,
    ) -> Result<(), ClientError> {
        let s3 = &run.target.s3;
        let report = &run.report;
        let controls = get(s3, &self.bucket, "ownershipControls").await?;
        if controls.is_some_and(|all| all.text_at("Rule/ObjectOwnership") == "BucketOwnerEnforced")
        {
            let why = "its ownership controls in Lakeport hide which versions are copies; delete them until the migration has ended";
            report.block(&format!("bucket:{}", self.bucket), why);
        }
        let wanted = self.names();
        for name in COPIED.into_iter().chain([LIFECYCLE, POLICY, QUOTA]) {
            if brought.contains(&self.item(name)) || !self.is_set(run, name).await? {
                continue;
            }
            if wanted.contains(&name) && self.is_equal(run, name).await? {
                self.own.insert(name);
                continue;
            }
            let item = match name {
                POLICY => format!("bucket-policy:{}", self.bucket),
                _ => self.item(name),
            };
            match (wanted.contains(&name), run.args.verify_only) {
                (true, true) if !report.skips(&item) => continue,
                (_, true) => {}
                (true, false) => report.block(&item, "it is set differently in Lakeport; make the two equal, or skip the item to keep Lakeport's"),
                (false, false) => report.note(&item, "only Lakeport has this setting, and it stays"),
            }
            self.own.insert(name);
            self.documents.remove(name);
            if name == POLICY {
                self.policy = None;
                self.skips_policy = true;
            } else if name == QUOTA {
                self.quota = 0;
            }
        }
        Ok(())
    }

    fn item(&self, name: &str) -> String {
        format!("setting:{}/{name}", self.bucket)
    }

    /// The items that the claim must have before a run sets them in a bucket that it has not created.
    pub(super) fn items(&self, is_final: bool) -> Vec<String> {
        let mut names = self.names();
        names.retain(|name| {
            !self.own.contains(name) && (is_final || ![LIFECYCLE, QUOTA].contains(name))
        });
        names.into_iter().map(|name| self.item(name)).collect()
    }

    pub(super) fn reach(&self) -> Reach {
        let new = |name: &str| self.documents.get(name).filter(|_| !self.own.contains(name));
        let policy = self.policy.iter().filter(|_| !self.own.contains(POLICY));
        let paths = policy.flat_map(minio::named_paths);
        let rules = new(LIFECYCLE).into_iter().flat_map(|rules| &rules.children);
        let expiring = rules.filter(|rule| {
            let actions = ["Expiration/Days", "Expiration/Date", "NoncurrentVersionExpiration"];
            rule.text_at("Status") == "Enabled" && actions.iter().any(|at| rule.find(at).is_some())
        });
        let prefix = |rule: &Element| {
            ["Prefix", "Filter/Prefix", "Filter/And/Prefix"].map(|at| rule.text_at(at)).concat()
        };
        let keys = |path: String| match path.split_once('/') {
            Some((_, keys)) => Some(keys.to_owned()),
            None => path.ends_with('*').then(|| "*".to_owned()),
        };
        Reach {
            opened: paths.filter_map(keys).collect(),
            expired: expiring.map(prefix).collect(),
            has_default_retention: new("object-lock")
                .is_some_and(|lock| lock.find("Rule/DefaultRetention/Mode").is_some()),
        }
    }

    pub(super) fn names(&self) -> Vec<&'static str> {
        let others = [self.policy.is_some().then_some(POLICY), (self.quota > 0).then_some(QUOTA)];
        self.documents.keys().copied().chain(others.into_iter().flatten()).collect()
    }

    /// The key of the default encryption, or nothing.
    pub(super) fn kms_key(&self) -> &str {
        let path = "Rule/ApplyServerSideEncryptionByDefault/KMSMasterKeyID";
        self.documents.get("encryption").map_or("", |document| document.text_at(path))
    }

    pub(super) fn is_public(&self) -> bool {
        let mut parsed = self
            .policy
            .iter()
            .flat_map(|policy| BucketPolicy::parse(&policy.to_string(), &self.bucket));
        parsed.any(|policy| policy.is_public())
    }

    pub(super) async fn apply(&self, run: &Migration, exists: bool) -> Result<(), ClientError> {
        if !exists {
            run.target.s3.create_bucket(&self.bucket).await?;
        }
        for name in COPIED.into_iter().chain([POLICY]) {
            self.apply_one(run, name).await?;
        }
        Ok(())
    }

    pub(super) async fn apply_limits(&self, run: &Migration) -> Result<(), ClientError> {
        self.apply_one(run, QUOTA).await?;
        self.apply_one(run, LIFECYCLE).await
    }

    pub(super) async fn compare(&self, run: &Migration) -> Result<(), ClientError> {
        for name in COPIED.into_iter().chain([POLICY]) {
            self.compare_one(run, name).await?;
        }
        Ok(())
    }

    pub(super) async fn compare_limits(&self, run: &Migration) -> Result<(), ClientError> {
        self.compare_one(run, LIFECYCLE).await?;
        self.compare_one(run, QUOTA).await
    }

    async fn compare_one(&self, run: &Migration, name: &str) -> Result<(), ClientError> {
        if !self.own.contains(name) && !self.is_equal(run, name).await? {
            let item = format!("bucket:{}", self.bucket);
            run.report.difference(&item, format!("its {name} setting differs"));
        }
        Ok(())
    }

    async fn apply_one(&self, run: &Migration, name: &str) -> Result<(), ClientError> {
        if self.own.contains(name) || self.is_equal(run, name).await? {
            return Ok(());
        }
        let s3 = &run.target.s3;
        match (name, self.documents.get(name)) {
            (QUOTA, _) => {
                let spec = api::QuotaSpec { bytes: self.quota };
                run.target.api.call(&api::PUT_QUOTA, [&self.bucket], &spec).await.map(drop)
            }
            (POLICY, _) => self.put(s3, name, self.policy.as_ref().map(Value::to_string)).await,
            (_, None) if !REMOVABLE.contains(&name) => Ok(()),
            (_, document) => self.put(s3, name, document.map(Element::to_xml)).await,
        }
    }

    async fn put(&self, s3: &S3, name: &str, document: Option<String>) -> Result<(), ClientError> {
        let request = match document {
            Some(text) => Request::new(Method::PUT, &self.bucket).document(text)?,
            None => Request::new(Method::DELETE, &self.bucket),
        };
        let mut result = s3.send(&request.query(name, "")).await.map(drop);
        if let Err(ClientError::Refused { message, .. }) = &mut result {
            *message = format!("the {name} setting of bucket '{}': {message}", self.bucket);
        }
        result
    }

    /// Whether the target's bucket has a setting.
    async fn is_set(&self, run: &Migration, name: &str) -> Result<bool, ClientError> {
        Ok(match name {
            POLICY => get_policy(&run.target.s3, &self.bucket).await?.is_some(),
            QUOTA => self.target_quota(run).await? > 0,
            _ => get(&run.target.s3, &self.bucket, name).await?.is_some(),
        })
    }

    async fn is_equal(&self, run: &Migration, name: &str) -> Result<bool, ClientError> {
        let s3 = &run.target.s3;
        if name == POLICY {
            return Ok(self.skips_policy || get_policy(s3, &self.bucket).await? == self.policy);
        } else if name == QUOTA {
            return Ok(self.target_quota(run).await? == self.quota);
        }
        let found = get(s3, &self.bucket, name).await?;
        let wanted = self.documents.get(name);
        let found = found.as_ref();
        if name == LIFECYCLE {
            let rules = |document: &Element| lifecycle::parse_rules(document.to_xml().into());
            return Ok(wanted.map(rules) == found.map(rules));
        }
        Ok(wanted.and_then(canonical) == found.and_then(canonical))
    }

    async fn target_quota(&self, run: &Migration) -> Result<u64, ClientError> {
        let found = optional(run.target.api.get(&api::GET_QUOTA, [&self.bucket]).await)?;
        Ok(found.map_or(0, |quota| quota.bytes))
    }
}

/// The default encryption that takes the place of MinIO's automatic one.
fn default_encryption() -> Element {
    let algorithm = Element::leaf("SSEAlgorithm", "AES256");
    let default = Element::parent("ApplyServerSideEncryptionByDefault", [algorithm]);
    Element::parent("ServerSideEncryptionConfiguration", [Element::parent("Rule", [default])])
}

/// Whether a lifecycle rule is carried over.
fn check_rule(run: &Migration, bucket: &str, rule: &Element) -> bool {
    let item = format!("lifecycle-rule:{bucket}/{}", rule.text_at("ID"));
    let alone = Element::parent("LifecycleConfiguration", [rule.clone()]);
    let parsed = lifecycle::parse_rules(alone.to_xml().into());
    parsed.inspect_err(|why| run.report.block(&item, why)).is_ok() && !run.report.skips(&item)
}

/// A document regardless of its order, and of elements that only state a default.
fn canonical(element: &Element) -> Option<String> {
    let mut children: Vec<String> = element.children.iter().filter_map(canonical).collect();
    children.sort();
    let is_default =
        children.is_empty() && (element.text.is_empty() || element.name == "BucketKeyEnabled");
    (!is_default).then(|| format!("{}({:?}{})", element.name, element.text, children.concat()))
}

async fn get(s3: &S3, bucket: &str, name: &str) -> Result<Option<Element>, ClientError> {
    match s3.fetch_xml(&Request::new(Method::GET, bucket).query(name, "")).await {
        Err(error) if status_of(&error) == Some(501) => Ok(None),
        result => Ok(optional(result)?.filter(|document| !document.children.is_empty())),
    }
}

async fn get_policy(s3: &S3, bucket: &str) -> Result<Option<Value>, ClientError> {
    let body = optional(s3.fetch(&Request::new(Method::GET, bucket).query("policy", "")).await)?;
    let parse =
        |body: Vec<u8>| serde_json::from_slice(&body).map_err(|_| s3.store().foreign(200, &body));
    body.map(parse).transpose()
}
