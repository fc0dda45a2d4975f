//! `lakeport migrate minio`: adds all that a running MinIO has to a store, and proves it.
//!
//! A run plans, copies and compares. The plan only reads, and stops the run at anything that would not keep its
//! meaning. Each run derives its work from what both stores contain, so resuming is running again. The only state is a
//! [`claim::Claim`] in the target.
//!
//! **Invariants:** MinIO is never changed. In the target, only what the migration has brought is changed or removed.

mod claim;
mod grants;
mod identities;
mod inspect;
mod isolation;
mod minio;
mod mirrors;
mod objects;
mod pilot;
mod plan;
mod report;
mod rights;
mod settings;
mod target;

pub use minio::check_credentials as check_minio_credentials;

use crate::engine::Transfer;
use clap::{Args, Subcommand};
use lakeport_client::error::{optional, status_of};
use lakeport_client::words::parse_alias;
use lakeport_client::{ClientError, Context, Task, alias_of};
use lakeport_types::format_size as human_bytes;
use minio::Minio;
use plan::Plan;
use report::Report;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use target::Target;

/// Move from another object store
#[derive(Args)]
#[command(before_help = "Examples:\n  lakeport migrate minio old new --dry-run")]
pub struct MigrateArgs {
    #[command(subcommand)]
    source: Source,
}

#[derive(Subcommand)]
enum Source {
    /// Copy a running MinIO with its versions, settings and users, and compare both stores
    Minio(MinioArgs),
}

#[derive(Args)]
#[command(
    before_help = "Examples:
  lakeport migrate minio old new --dry-run
  lakeport migrate minio old new --skip bucket:scratch
  lakeport migrate minio old new --final",
    after_help = "Run it again to resume, or to follow changes and deletions in MinIO, which is only read.
The target keeps what it has, such as mirrored tables, shares and users.
Exit codes: 6 a copied bucket was written to, or the migration has ended; 7 the plan has blockers;
9 the stores differ."
)]
struct MinioArgs {
    /// Alias of MinIO, with its root credentials
    source: String,
    /// Alias of the Lakeport store, with its root credentials
    target: String,
    /// Print the plan and change nothing
    #[arg(long, conflicts_with_all = ["verify_only", "compare_content"])]
    dry_run: bool,
    /// Only compare the stores
    #[arg(long)]
    verify_only: bool,
    /// The last run: if nothing differs and no mirror is behind, set lifecycle rules and quotas, and end the migration
    #[arg(long = "final", conflicts_with = "verify_only")]
    is_final: bool,
    /// Also read every version from both stores, and compare the bytes
    #[arg(long)]
    compare_content: bool,
    /// Leave out an item that the plan names, or any bucket:NAME, object:BUCKET/KEY, user:NAME, key:ID or policy:NAME (repeatable)
    #[arg(long, value_name = "ITEM")]
    skip: Vec<String>,
    /// Objects to work on at a time
    #[arg(long, default_value_t = 16, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    parallel: u16,
}

/// What all steps of a run share.
struct Migration {
    args: MinioArgs,
    source: Minio,
    target: Target,
    transfer: Transfer,
    report: Report,
    /// Versions that the plan keeps in memory.
    n_remembered: Cell<usize>,
    /// Items in a row that got no response.
    n_unanswered: Cell<u32>,
    /// As items. The run does nothing more with them.
    failed_buckets: RefCell<BTreeSet<String>>,
}

pub fn run(args: MigrateArgs, context: &Context) -> Task<'_> {
    let Source::Minio(args) = args.source;
    Box::pin(async move {
        let source = alias_of(&parse_alias(&args.source)?)?;
        let target = alias_of(&parse_alias(&args.target)?)?;
        let source = Box::pin(Minio::connect(source, &context.trust)).await?;
        let target = Target::connect(target, &context.trust).await?;
        let migration = Migration {
            transfer: Transfer::new(source.s3.clone(), target.s3.clone(), args.parallel.into()),
            source,
            target,
            report: Report::new(context.out, &args.skip),
            n_remembered: Cell::default(),
            n_unanswered: Cell::default(),
            failed_buckets: RefCell::default(),
            args,
        };
        Box::pin(migration.run()).await
    })
}

impl Migration {
    fn parallel(&self) -> usize {
        self.args.parallel.into()
    }

    /// Whether a version that both stores list with the same attributes needs no request of its own.
    fn trusts_listings(&self) -> bool {
        !self.args.verify_only && !self.args.compare_content
    }

    async fn run(&self) -> Result<(), ClientError> {
        let plan = Box::pin(Plan::make(self)).await?;
        self.report.check_plan()?;
        if self.args.dry_run {
            self.report.out.note("Dry run: nothing was changed.");
            return Ok(());
        }
        if !self.args.verify_only {
            Box::pin(self.copy(&plan)).await?;
        }
        identities::compare(self, &plan.identities).await?;
        Box::pin(objects::compare(self, &plan)).await?;
        Box::pin(rights::compare(self, &plan)).await?;
        for bucket in &plan.buckets {
            self.in_bucket(
                &bucket.listing.bucket,
                "comparing its settings",
                bucket.settings.compare(self),
            )
            .await?;
        }
        if self.args.is_final || self.args.verify_only {
            Box::pin(mirrors::compare(self, &plan.mirrors)).await?;
        }
        if self.args.is_final && self.report.is_equal() {
            Box::pin(grants::apply(self, &plan.identities, &plan.mirrors)).await?;
        }
        let ends = self.args.is_final && self.report.is_equal();
        if ends || (self.args.verify_only && !plan.is_begun) {
            for bucket in &plan.buckets {
                if ends {
                    bucket.settings.apply_limits(self).await?;
                }
                bucket.settings.compare_limits(self).await?;
            }
        }
        if ends && self.report.is_equal() {
            mirrors::end(self, &plan.mirrors).await?;
            self.target.release().await?;
        }
        self.summarize()
    }

    async fn copy(&self, plan: &Plan) -> Result<(), ClientError> {
        let mut claim = plan.claim.clone();
        claim.items.extend(plan.identities.items());
        let mut extended = claim.clone();
        extended.items.extend(plan.former_items.iter().cloned());
        self.target.extend_claim(&extended).await?;
        let removed = identities::apply(self, &plan.identities).await?;
        claim.items.retain(|item| !removed.contains(item));
        if claim != extended {
            self.target.reduce_claim(&claim).await?;
        }
        for bucket in &plan.buckets {
            let apply = bucket.settings.apply(self, bucket.listing.is_in_target);
            self.in_bucket(&bucket.listing.bucket, "copying its settings", apply).await?;
        }
        objects::copy(self, plan).await
    }

    fn summarize(&self) -> Result<(), ClientError> {
        let totals = self.report.totals.borrow();
        self.report.out.result("MigrationResult", &*totals, || {
            format!(
                "Copied {} versions ({}), updated {}, removed {}.\nCompared {} versions, and {} requests of {} identities: {} differences.",
                totals.copied_versions, human_bytes(totals.copied_bytes), totals.updated_versions, totals.removed_versions,
                totals.compared_versions, totals.compared_requests, totals.compared_identities, totals.differences
            )
        })?;
        if totals.differences > 0 {
            return Err(ClientError::ChecksFailed(format!(
                "differences between the stores: {}; if MinIO was written to meanwhile, run the migration again; --skip ITEM goes on without an item",
                totals.differences
            )));
        }
        if !self.args.verify_only {
            self.report.out.note(if self.args.is_final {
"The migration is complete. Point your applications at Lakeport."
} else {
"To switch over, stop all writes to MinIO and run this again with --final, which sets lifecycle rules and quotas."
});
        }
        Ok(())
    }
}
