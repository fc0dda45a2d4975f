//! Creates a bucket again, with its settings but without its grants.
//!
//! A replica closes a deleted bucket by replacing its policy. So the primary keeps a copy of each policy among the bucket's
//! documents, which replicas retain with the bucket.

use super::{Run, of_engine, time};
use crate::error::{Error, Result};
use crate::node::Replication;
use crate::versions::buckets_of;
use bytes::Bytes;
use lakeport_iam::statements::intersect;
use lakeport_lifecycle::DOCUMENT as LIFECYCLE;
use lakeport_metadata::control::basis_absent;
use lakeport_metadata::index::NOTIFICATION_DOCUMENT;
use lakeport_object::{
    BucketHandle, CreateBucket, Error as EngineError, SettingsChange, Versioning,
};
use lakeport_proto::control::{BucketAccessRow, PutBucketAccess, command};
use lakeport_proto::index::{self, BucketRow, BucketSettings, NotificationRules};
use lakeport_types::BucketName;
use prost::Message;
use serde_json::Value;
use std::collections::BTreeMap;

/// The document with a bucket's `BucketAccessRow`.
const ACCESS: &str = "recovery-access";
/// The documents that come back as they were.
const DOCUMENTS: [&str; 2] = ["cors", "ownership"];
/// Tags a new bucket until it has all its settings, so that a repeated restore completes them.
const UNFINISHED: &str = "lakeport:restoring";
/// The revision of the stored policy by which a primary before 0.3.0 closed the replica of a deleted bucket.
const CLOSED_REVISION: u64 = 1;

fn document_of(access: BucketAccessRow) -> Bytes {
    BucketAccessRow { revision: 0, ..access }.encode_to_vec().into()
}

/// Prefers control state to the copy, which follows it.
pub(super) fn attach_access(settings: &mut BucketSettings, access: Option<BucketAccessRow>) {
    if let Some(access) = access.filter(|access| access.revision != CLOSED_REVISION) {
        settings.documents.insert(ACCESS.to_owned(), document_of(access));
    }
}

/// What the leader has copied.
#[derive(Default)]
pub(crate) struct CopiedPolicies {
    buckets_revision: Option<u64>,
    /// The revision of each bucket's policy, by the bucket's id.
    revisions: BTreeMap<u64, u64>,
}

impl Replication {
    pub(crate) async fn copy_policies(&self, copied: &mut CopiedPolicies) -> Result<()> {
        let view = if self.is_leader() { Some(self.recent_view().await?) } else { None };
        let Some(view) = view.filter(|view| !view.is_read_only()) else {
            *copied = CopiedPolicies::default();
            return Ok(());
        };
        if copied.buckets_revision == Some(view.buckets_revision()) {
            return Ok(());
        }
        let mut revisions = BTreeMap::new();
        let mut result = Ok(());
        for (_, bucket) in buckets_of(&view)? {
            let access = view.bucket_access(&bucket.name)?;
            let revision = access.as_ref().map_or(0, |access| access.revision);
            if copied.revisions.get(&bucket.id.0) != Some(&revision)
                && revision != CLOSED_REVISION
                && let Ok(name) = BucketName::new(bucket.name)
                && let Err(error) = self.copy_policy(&name, access.map(document_of)).await
                && !matches!(error, EngineError::NoSuchBucket { .. })
            {
                result = Err(error.into());
                continue;
            }
            revisions.insert(bucket.id.0, revision);
        }
        let buckets_revision = result.is_ok().then(|| view.buckets_revision());
        *copied = CopiedPolicies { buckets_revision, revisions };
        result
    }

    async fn copy_policy(&self, name: &BucketName, body: Option<Bytes>) -> Result<(), EngineError> {
        let engine = &self.deps.engine;
        let bucket = engine.bucket(name).await?;
        if engine.bucket_settings(&bucket).await?.documents.get(ACCESS) == body.as_ref() {
            return Ok(());
        }
        let change = SettingsChange::Document { name: ACCESS.to_owned(), body };
        engine.set_bucket_settings(&bucket, 0, change).await
    }
}

/// The Deny statements of a policy, for the bucket `to`, and whether it has others.
fn denials(policy: &str, from: &str, to: &str) -> Result<(String, bool)> {
    if policy.is_empty() {
        return Ok((String::new(), false));
    }
    let mut policy: serde_json::Map<String, Value> =
        serde_json::from_str(policy).map_err(|_| Error::malformed("the bucket's policy"))?;
    let all = match policy.remove("Statement") {
        Some(Value::Array(all)) => all,
        one => Vec::from_iter(one),
    };
    let (grants, denials): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|statement| statement["Effect"] != "Deny");
    if denials.is_empty() {
        return Ok((String::new(), !grants.is_empty()));
    }
    policy.insert("Statement".to_owned(), denials.into());
    let mut text = Value::Object(policy).to_string();
    for end in ['"', '/', '*'] {
        text = text.replace(&format!(":::{from}{end}"), &format!(":::{to}{end}"));
    }
    Ok((text, !grants.is_empty()))
}

fn expiring_rules(xml: &str) -> impl Iterator<Item = &str> {
    xml.split("<Rule>").filter(|rule| rule.contains("<Expiration>") && rule.contains(">Enabled<"))
}

fn expires_objects(lifecycle: &Bytes) -> bool {
    expiring_rules(&String::from_utf8_lossy(lifecycle)).next().is_some()
}

/// Whether a rule expires objects from a date that has come. Such a date is a midnight in UTC, and `now` is in RFC 3339.
fn has_past_date(lifecycle: &Bytes, now: &str) -> bool {
    let xml = String::from_utf8_lossy(lifecycle);
    let mut days =
        expiring_rules(&xml).filter_map(|rule| rule.split_once("<Date>")?.1.split_once('T'));
    days.any(|(day, _)| day <= now)
}

impl Run {
    /// The bucket to restore into. It is `None` in a dry run that would create it.
    pub(super) async fn target(
        &self,
        name: &str,
        past: &BucketRow,
    ) -> Result<Option<BucketHandle>> {
        let engine = &self.node.deps.engine;
        let name = BucketName::new(name).map_err(Error::invalid)?;
        let found = match engine.bucket(&name).await {
            Err(EngineError::NoSuchBucket { .. }) => None,
            found => Some(found.map_err(of_engine)?),
        };
        if let Some(bucket) = &found {
            let settings = engine.bucket_settings(bucket).await?;
            if settings.tags.iter().all(|(key, _)| key != UNFINISHED) {
                self.check_lifecycle(&name, settings.documents.get(LIFECYCLE))?;
                return Ok(found);
            }
        }
        let settings = past.settings.clone().unwrap_or_default();
        let last = self.node.view().await?.former_bucket_access(&past.name, past.created_ms)?;
        let access = self.access_of(&settings, last, &past.name, name.as_str())?;
        let changes = self.changes_of(&name, settings).await?;
        self.did(&name, "create");
        if self.spec.dry_run {
            return Ok(found);
        }
        let create = CreateBucket {
            name: name.clone(),
            owner: past.owner.clone(),
            versioning: Versioning::Unversioned,
            tags: vec![(UNFINISHED.to_owned(), String::new())],
            object_lock: false,
        };
        let bucket = match found {
            Some(bucket) => bucket,
            None => engine.create_bucket(create).await?,
        };
        if access != BucketAccessRow::default()
            && self.node.view().await?.bucket_access(name.as_str())?.is_none()
        {
            let name = name.to_string();
            let bucket_id = bucket.id.0;
            let put =
                PutBucketAccess { name, bucket_id, access: Some(access), based_on: basis_absent() };
            self.node.propose(command::Kind::PutBucketAccess(put)).await?;
        }
        for change in changes {
            engine.set_bucket_settings(&bucket, 0, change).await.map_err(of_engine)?;
        }
        Ok(Some(engine.bucket(&name).await?))
    }

    /// Refuses to restore objects that a rule would delete at once. Rules spare the files of tables.
    fn check_lifecycle(&self, name: &BucketName, lifecycle: Option<&Bytes>) -> Result<()> {
        let Some(lifecycle) = lifecycle.filter(|rules| expires_objects(rules)) else {
            return Ok(());
        };
        let is_table = self.spec.table.is_some() || self.undrop.is_some();
        if !is_table
            && !self.spec.with_lifecycle
            && has_past_date(lifecycle, &time(self.started_ms))
        {
            return Err(Error::conflict(
                format!(
                    "a lifecycle rule of bucket '{name}' has a date in the past, and would delete restored objects at once"
                ),
                "remove the rule, restore to another bucket with --to, or pass --with-lifecycle if the rule does not match them",
            ));
        }
        self.note(format!(
            "Lifecycle rules of bucket '{name}' expire objects. For restored ones, their days count from the restore."
        ));
        Ok(())
    }

    fn access_of(
        &self,
        settings: &BucketSettings,
        last: Option<BucketAccessRow>,
        from: &str,
        to: &str,
    ) -> Result<BucketAccessRow> {
        let stored = settings.documents.get(ACCESS).cloned().unwrap_or_default();
        let access =
            BucketAccessRow::decode(stored).map_err(|_| Error::malformed("the bucket's policy"))?;
        let (mut policy, has_grants) = denials(&access.policy, from, to)?;
        // The copy in the settings follows the policy by a moment, and reaches a replica only with the data.
        let last = last.unwrap_or_default();
        policy =
            intersect(&denials(&last.policy, from, to)?.0, &policy, |both| both.bucket_policy(to));
        let public_access_block = last.public_access_block.or(access.public_access_block);
        if has_grants {
            self.note(format!(
                "Bucket '{to}' gets only the Deny statements of its former policy. To grant access again, put the former policy with an S3 client."
            ));
            self.report(|report| {
                report.withheld.insert("policy".to_owned(), access.policy.clone())
            });
        }
        Ok(BucketAccessRow { policy, public_access_block, ..access })
    }

    /// The last one removes [`UNFINISHED`].
    async fn changes_of(
        &self,
        name: &BucketName,
        mut was: BucketSettings,
    ) -> Result<Vec<SettingsChange>> {
        let document = |name: &str, body| SettingsChange::Document { name: name.to_owned(), body };
        let mut changes = vec![
            SettingsChange::Versioning(match was.versioning() {
                index::Versioning::Unversioned => Versioning::Unversioned,
                index::Versioning::Enabled => Versioning::Enabled,
                index::Versioning::Suspended => Versioning::Suspended,
            }),
            SettingsChange::DefaultEncryption(was.default_encryption),
            SettingsChange::Quota(was.quota_bytes),
            SettingsChange::RecoveryWindow(was.recovery_window_ms),
        ];
        changes.extend(was.object_lock.map(SettingsChange::ObjectLock));
        changes.extend(DOCUMENTS.map(|name| document(name, was.documents.remove(name))));
        match was.documents.remove(LIFECYCLE) {
            Some(rules) if expires_objects(&rules) && !self.spec.with_lifecycle => {
                self.note(format!(
                    "Bucket '{name}' does not get its former lifecycle rules, because they could delete restored objects. Review them, and put them with an S3 client."
                ));
                let rules = String::from_utf8_lossy(&rules).into_owned();
                self.report(|report| report.withheld.insert(LIFECYCLE.to_owned(), rules));
            }
            rules => {
                self.check_lifecycle(name, rules.as_ref())?;
                changes.push(document(LIFECYCLE, rules));
            }
        }
        let secrets = self.node.view().await?.sealed_secrets()?;
        let rules = was.notifications;
        if !rules.iter().all(|rule| secrets.iter().any(|secret| secret.name == rule.target)) {
            self.note(format!(
                "Bucket '{name}' does not get its former notification rules, because a webhook of theirs is gone."
            ));
        } else if let Some(document) = was.documents.remove(NOTIFICATION_DOCUMENT) {
            changes.push(SettingsChange::Notifications(NotificationRules { rules, document }));
        }
        let tags = was.tags.into_iter().filter(|tag| tag.key != UNFINISHED);
        changes.push(SettingsChange::Tags(tags.map(|tag| (tag.key, tag.value)).collect()));
        Ok(changes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_denials_come_back() {
        let deny =
            |bucket| json!({"Effect": "Deny", "Resource": format!("arn:aws:s3:::{bucket}/x*")});
        let allow = json!({"Effect": "Allow", "Resource": "arn:aws:s3:::old/*"});
        let policy = |statements: Value| json!({ "Statement": statements }).to_string();
        let of = |statements| denials(&policy(statements), "old", "new").unwrap();
        assert_eq!(of(json!([allow, deny("old")])), (policy(json!([deny("new")])), true));
        assert_eq!(of(deny("older")), (policy(json!([deny("older")])), false));
        assert_eq!(of(allow), (String::new(), true));
    }
}
