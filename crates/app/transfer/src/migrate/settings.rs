//! The settings of a bucket.
//!
//! Lifecycle rules and the quota wait for the final run. Rules would expire versions that MinIO still has, and MinIO
//! lets a bucket exceed its quota.

use super::identities::translate;
use super::{Migration, optional, status_of};
use lakeport_admin_api as api;
use lakeport_client::ClientError;
use lakeport_client::s3::{Element, Request, S3};
use lakeport_iam::BucketPolicy;
use lakeport_s3_format::lifecycle;
use reqwest::Method;
use serde_json::Value;
use std::collections::BTreeMap;

/// Subresources that are copied as they are, in this order: Object Lock needs versioning.
const COPIED: [&str; 4] = ["versioning", "object-lock", "encryption", "tagging"];
/// Those that can be deleted.
const REMOVABLE: [&str; 3] = ["encryption", "tagging", LIFECYCLE];
const NOT_COPIED: [&str; 3] = ["notification", "replication", "cors"];
const LIFECYCLE: &str = "lifecycle";

pub(super) struct Settings {
    bucket: String,
    /// By subresource.
    documents: BTreeMap<&'static str, Element>,
    /// Translated.
    pub(super) policy: Option<Value>,
    pub(super) skips_policy: bool,
    quota: u64,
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
        })
    }

    pub(super) fn names(&self) -> Vec<&'static str> {
        let others =
            [self.policy.is_some().then_some("policy"), (self.quota > 0).then_some("quota")];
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
        let s3 = &run.target.s3;
        if !exists {
            s3.create_bucket(&self.bucket).await?;
        }
        for name in COPIED {
            self.apply_document(s3, name).await?;
        }
        if !self.has_equal_policy(s3).await? {
            self.put(s3, "policy", self.policy.as_ref().map(Value::to_string)).await?;
        }
        Ok(())
    }

    pub(super) async fn apply_limits(&self, run: &Migration) -> Result<(), ClientError> {
        if !self.has_equal_quota(run).await? {
            let spec = api::QuotaSpec { bytes: self.quota };
            run.target.api.call(&api::PUT_QUOTA, [&self.bucket], &spec).await?;
        }
        self.apply_document(&run.target.s3, LIFECYCLE).await
    }

    pub(super) async fn compare(&self, run: &Migration) -> Result<(), ClientError> {
        for name in COPIED {
            self.expect(run, name, self.is_equal(&run.target.s3, name).await?);
        }
        self.expect(run, "policy", self.has_equal_policy(&run.target.s3).await?);
        Ok(())
    }

    pub(super) async fn compare_limits(&self, run: &Migration) -> Result<(), ClientError> {
        self.expect(run, LIFECYCLE, self.is_equal(&run.target.s3, LIFECYCLE).await?);
        self.expect(run, "quota", self.has_equal_quota(run).await?);
        Ok(())
    }

    fn expect(&self, run: &Migration, name: &str, is_equal: bool) {
        if !is_equal {
            run.report.difference(
                &format!("bucket:{}", self.bucket),
                format!("its {name} setting differs"),
            );
        }
    }

    async fn apply_document(&self, s3: &S3, name: &str) -> Result<(), ClientError> {
        let document = self.documents.get(name).map(Element::to_xml);
        if (document.is_some() || REMOVABLE.contains(&name)) && !self.is_equal(s3, name).await? {
            self.put(s3, name, document).await?;
        }
        Ok(())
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

    async fn is_equal(&self, s3: &S3, name: &str) -> Result<bool, ClientError> {
        let found = get(s3, &self.bucket, name).await?;
        let wanted = self.documents.get(name);
        let found = found.as_ref();
        if name == LIFECYCLE {
            let rules = |document: &Element| lifecycle::parse_rules(document.to_xml().into());
            return Ok(wanted.map(rules) == found.map(rules));
        }
        Ok(wanted.and_then(canonical) == found.and_then(canonical))
    }

    async fn has_equal_policy(&self, s3: &S3) -> Result<bool, ClientError> {
        Ok(self.skips_policy || get_policy(s3, &self.bucket).await? == self.policy)
    }

    async fn has_equal_quota(&self, run: &Migration) -> Result<bool, ClientError> {
        let found = optional(run.target.api.get(&api::GET_QUOTA, [&self.bucket]).await)?;
        Ok(found.map_or(0, |quota| quota.bytes) == self.quota)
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
