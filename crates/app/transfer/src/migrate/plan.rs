//! Reads both stores, and says what a run will do. Nothing is changed.

use super::Migration;
use super::identities::{Directory, Identities};
use super::objects::{self, Inventory, Listing};
use super::settings::Settings;
use super::target::{Claim, bucket_names};
use lakeport_admin_api as api;
use lakeport_client::ClientError;
use lakeport_client::output::table;
use lakeport_types::BucketName;
use lakeport_types::format_size as human_bytes;
use serde_json::json;
use std::collections::BTreeSet;

pub(super) struct Plan {
    pub(super) claim: Option<Claim>,
    pub(super) identities: Identities,
    pub(super) buckets: Vec<Bucket>,
    /// Buckets that an earlier run copied, and that MinIO no longer has.
    pub(super) removed: Vec<Listing>,
}

pub(super) struct Bucket {
    pub(super) listing: Listing,
    pub(super) settings: Settings,
    pub(super) inventory: Inventory,
}

impl Plan {
    pub(super) async fn make(run: &Migration) -> Result<Self, ClientError> {
        let contents = run.target.contents().await?;
        if !run.args.verify_only {
            contents.check_writable(&run.source.deployment)?;
        }
        let mut plan = Self {
            claim: contents.claim(),
            identities: Identities::plan(run, &contents, Directory::plan(run).await?),
            buckets: Vec::new(),
            removed: Vec::new(),
        };
        let of_source = bucket_names(&run.source.s3).await?;
        for name in of_source.union(&contents.buckets) {
            let item = format!("bucket:{name}");
            if run.report.skips(&item) {
                continue;
            }
            let listing =
                Listing::new(name, of_source.contains(name), contents.buckets.contains(name));
            if let Err(error) = BucketName::new(name) {
                run.report.block(&item, error);
            } else if listing.is_in_source {
                let read = async {
                    let settings = Settings::read(run, name).await?;
                    let inventory = Inventory::take(run, &listing).await?;
                    Ok(Bucket { listing, settings, inventory })
                };
                plan.buckets.extend(run.in_bucket(name, "reading", read).await?);
            } else if objects::is_all_imported(run, &listing).await? {
                run.report.note(&item, "MinIO no longer has it, so its copy is to be removed");
                plan.removed.push(listing);
            } else {
                run.report.note(&item, "only in Lakeport, and left as it is");
            }
        }
        if run.source.encrypts_all {
            run.report.block(
                "auto-encryption",
                "MinIO encrypts every new object. Each migrated bucket gets a default encryption, but one that you create later needs its own",
            );
        }
        if !run.args.verify_only {
            plan.check_master_keys(run).await?;
            plan.check_settings(run).await?;
            plan.print(run)?;
        }
        Ok(plan)
    }

    /// Blocks the run until the target has the keys of SSE-KMS. Its administrator creates them, and so knows to back them up.
    async fn check_master_keys(&self, run: &Migration) -> Result<(), ClientError> {
        let mut missing = BTreeSet::new();
        for bucket in &self.buckets {
            let of_objects = bucket.inventory.kms_keys.iter().map(String::as_str);
            for id in of_objects.chain([bucket.settings.kms_key()]).filter(|id| !id.is_empty()) {
                match lakeport_kms::key_name(id) {
                    Ok(name) => drop(missing.insert(name.to_owned())),
                    Err(error) => run.report.block(
                        &format!("bucket:{}", bucket.listing.bucket),
                        format!("KMS key '{id}': {error}"),
                    ),
                }
            }
        }
        if !missing.is_empty() {
            for key in run.target.api.get(&api::LIST_MASTER_KEYS, []).await?.keys {
                missing.remove(&key.name);
            }
        }
        for name in missing {
            let command = format!("lakeport admin kms create {} {name}", run.args.target);
            run.report.block_always(
                &format!("kms-key:{name}"),
                format!("Lakeport has no master key of this name for the copies; run `{command}`"),
            );
        }
        Ok(())
    }

    async fn check_settings(&self, run: &Migration) -> Result<(), ClientError> {
        let settings = run.target.api.get(&api::LIST_SETTINGS, []).await?.settings;
        let value =
            |key: &str| settings.iter().find(|setting| setting.key == key)?.value.as_deref();
        let blocks = value("s3.block_public_access")
            .map(|text| lakeport_settings::BLOCK_PUBLIC_ACCESS.parse(text));
        if matches!(blocks, Some(Ok(true))) {
            for bucket in self.buckets.iter().filter(|bucket| bucket.settings.is_public()) {
                let item = format!("bucket-policy:{}", bucket.listing.bucket);
                run.report.block(
                    &item,
                    "it is public, and Lakeport's setting s3.block_public_access is on",
                );
            }
        }
        if self.claim.is_none() {
            run.report.note("configuration", "MinIO's server configuration is not carried over: OpenID Connect providers, event targets, tiers and allowed origins (s3.cors_origins)");
        }
        Ok(())
    }

    fn print(&self, run: &Migration) -> Result<(), ClientError> {
        let describe = |bucket: &Bucket| {
            let mut row = json!(bucket.inventory);
            row["name"] = json!(bucket.listing.bucket);
            row["settings"] = json!(bucket.settings.names());
            row
        };
        let all = &self.identities;
        let users = all.users.len();
        let groups = all.groups.len();
        let keys = all.keys.len();
        let policies = all.policies.len();
        let object = json!({
            "buckets": self.buckets.iter().map(describe).collect::<Vec<_>>(),
            "users": users, "groups": groups, "accessKeys": keys, "policies": all.policies,
        });
        run.report.out.result("MigrationPlan", &object, || {
            let rows = self.buckets.iter().map(|Bucket { listing, settings, inventory }| {
                vec![
                    listing.bucket.clone(),
                    inventory.versions.to_string(),
                    human_bytes(inventory.bytes),
                    format!(
                        "{} ({})",
                        inventory.versions_to_copy,
                        human_bytes(inventory.bytes_to_copy)
                    ),
                    inventory.versions_to_remove.to_string(),
                    settings.names().join(", "),
                ]
            });
            let headings = ["BUCKET", "VERSIONS", "SIZE", "TO COPY", "TO REMOVE", "SETTINGS"];
            format!(
                "{}\nUsers: {users}, groups: {groups}, access keys: {keys}, policies: {policies}",
                table(&headings, rows)
            )
        })
    }
}
