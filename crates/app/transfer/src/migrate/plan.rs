//! Reads both stores, and says what a run will do. Nothing is changed.

use super::Migration;
use super::claim::Claim;
use super::identities::{Directory, Identities};
use super::mirrors::{self, Mirror};
use super::objects::{Inventory, Listing};
use super::pilot::Pilot;
use super::settings::Settings;
use super::target::{Contents, bucket_names, ended};
use lakeport_admin_api as api;
use lakeport_client::ClientError;
use lakeport_client::output::table;
use lakeport_types::BucketName;
use lakeport_types::format_size as human_bytes;
use serde_json::json;
use std::collections::BTreeSet;

pub(super) struct Plan {
    /// Whether the target had a claim.
    pub(super) is_begun: bool,
    /// The claim with the buckets and settings of this run.
    pub(super) claim: Claim,
    /// The items that the target's claim had.
    pub(super) former_items: BTreeSet<String>,
    pub(super) identities: Identities,
    pub(super) buckets: Vec<Bucket>,
    /// Buckets with copies of an earlier run, which MinIO no longer has. One with a pilot loses only the copies.
    pub(super) removed: Vec<Listing>,
    pub(super) mirrors: Vec<Mirror>,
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
            is_begun: contents.claim().is_some(),
            claim: claim_on(run, &contents),
            former_items: contents.claim().map(|claim| claim.items).unwrap_or_default(),
            identities: Identities::plan(run, &contents, Directory::plan(run).await?),
            buckets: Vec::new(),
            removed: Vec::new(),
            mirrors: Vec::new(),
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
                run.in_bucket(name, "reading", plan.add_bucket(run, listing)).await?;
            } else {
                run.in_bucket(name, "reading", plan.add_bucket_of_target(run, listing)).await?;
            }
        }
        Box::pin(mirrors::plan(run, &mut plan.mirrors, &plan.buckets)).await?;
        plan.mirrors.extend(Box::pin(mirrors::registered(run, &plan.buckets)).await?);
        if run.source.encrypts_all {
            run.report.block(
                "auto-encryption",
                "MinIO encrypts every new object. Each migrated bucket gets a default encryption, but one that you create later needs its own",
            );
        }
        if !run.args.verify_only {
            plan.check_master_keys(run).await?;
            plan.check_settings(run).await?;
            if !plan.is_begun && !(contents.buckets.is_empty() && contents.users.is_empty()) {
                let what = "a policy that names every bucket, such as readwrite, covers those of both stores afterwards, and consoleAdmin also covers shares";
                run.report.note("policies", what);
            }
            plan.print(run)?;
        }
        Ok(plan)
    }

    /// Whether the migration has created a bucket of the target.
    fn has_created(&self, bucket: &str) -> bool {
        self.claim.items.contains(&format!("bucket:{bucket}"))
    }

    /// Whether the copies in a bucket of the target are this migration's.
    fn has_copied(&self, bucket: &str) -> bool {
        self.claim.items.contains(&format!("objects:{bucket}"))
    }

    async fn add_bucket(
        &mut self,
        run: &Migration,
        mut listing: Listing,
    ) -> Result<(), ClientError> {
        let name = &listing.bucket.clone();
        let is_bare_comparison = run.args.verify_only && !self.is_begun;
        let mut is_created = !listing.is_in_target || self.has_created(name);
        let mut settings = Settings::read(run, name).await?;
        if !is_created {
            let pilot = Pilot::find(run, name).await?;
            if pilot.has_copies && !self.has_copied(name) && !run.args.verify_only {
                return Err(ended(&format!("an object in the bucket '{name}'")));
            }
            // Without a list of the buckets that were created, their contents tell.
            is_created = (self.claim.is_v1 && !pilot.has_own)
                || (is_bare_comparison && pilot.has_copies && !pilot.has_tables());
            if !is_created {
                settings.keep_own(run, &self.claim.items).await?;
                listing.pilot = Some(pilot);
            }
        }
        let reach = settings.reach();
        let inventory = match Inventory::take(run, &listing, &reach).await {
            // Tables may be mirrored or registered in a bucket that the migration has created.
            Err(error) if error.code() == "TargetInUse" && listing.pilot.is_none() => {
                let pilot = Pilot::find(run, name).await?;
                if pilot.mirrors.is_empty() && !pilot.has_records {
                    return Err(error);
                }
                listing.pilot = Some(pilot);
                Inventory::take(run, &listing, &reach).await?
            }
            inventory => inventory?,
        };
        for (folder, has_log) in listing.pilot.iter().flat_map(|pilot| &pilot.mirrors) {
            self.mirrors.push(Mirror::new(name, folder, *has_log, inventory.in_mirror(folder)));
        }
        self.claim.items.insert(format!("objects:{name}"));
        if is_created {
            self.claim.items.insert(format!("bucket:{name}"));
        } else {
            self.claim.items.extend(settings.items(run.args.is_final));
        }
        self.buckets.push(Bucket { listing, settings, inventory });
        Ok(())
    }

    /// Plans a bucket that MinIO does not have.
    async fn add_bucket_of_target(
        &mut self,
        run: &Migration,
        mut listing: Listing,
    ) -> Result<(), ClientError> {
        let name = &listing.bucket.clone();
        let item = format!("bucket:{name}");
        let pilot = Pilot::find(run, name).await?;
        for (folder, has_log) in &pilot.mirrors {
            self.mirrors.push(Mirror::new(name, folder, *has_log, Default::default()));
        }
        let is_bare_comparison = run.args.verify_only && !self.is_begun;
        let has_copies = pilot.has_copies && (self.has_copied(name) || is_bare_comparison);
        let is_created =
            self.has_created(name) || (has_copies && (self.claim.is_v1 || is_bare_comparison));
        if is_created && !pilot.has_own {
            run.report.note(&item, "MinIO no longer has it, so its copy is to be removed");
            self.claim.items.insert(item);
            self.removed.push(listing);
        } else if has_copies {
            run.report.note(&item, "MinIO no longer has it, so the copies in it are to be removed");
            listing.pilot = Some(pilot);
            self.removed.push(listing);
        } else {
            run.report.note(&item, "only in Lakeport, and left as it is");
        }
        Ok(())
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
        if !self.is_begun {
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
            "mirroredTables": self.mirrors.iter().map(Mirror::path).collect::<Vec<_>>(),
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

/// The target's claim without the buckets that are gone, whose names others may take. A new one if it has none.
fn claim_on(run: &Migration, contents: &Contents) -> Claim {
    let deployment = run.source.deployment.clone();
    let mut claim = contents.claim().unwrap_or(Claim { deployment, ..Claim::default() });
    claim.items.retain(|item| match item.split_once(':') {
        Some(("bucket" | "objects" | "setting", path)) => {
            contents.buckets.contains(path.split('/').next().unwrap_or_default())
        }
        _ => true,
    });
    if claim.is_v1 {
        claim.items.extend(contents.buckets.iter().map(|name| format!("objects:{name}")));
    }
    claim
}
