//! Compares every version in both stores.
//!
//! Tags and locks change without a new version. So this is where a copying run follows such changes: it reads each version
//! whose attributes the listings don't show to be equal, updates the copy, and compares it again.

use super::attributes::{self, Attributes};
use super::copy::Copier;
use super::listing::History;
use super::{Object, settle};
use crate::migrate::Migration;
use crate::migrate::plan::{Bucket, Plan};
use crate::migrate::target::bucket_names;
use futures::TryStreamExt;
use futures::future::try_join;
use lakeport_client::ClientError;
use lakeport_client::s3::S3;
use reqwest::Method;

pub(in crate::migrate) async fn compare(run: &Migration, plan: &Plan) -> Result<(), ClientError> {
    let report = &run.report;
    let (mut of_source, of_target) =
        try_join(bucket_names(&run.source.s3), bucket_names(&run.target.s3)).await?;
    let total: u64 = plan.buckets.iter().map(|bucket| bucket.inventory.versions).sum();
    let copier = &Copier::new(run, None);
    for Bucket { listing, inventory, .. } in &plan.buckets {
        if !of_target.contains(&listing.bucket) {
            continue;
        }
        of_source.remove(&listing.bucket);
        if inventory.is_settled {
            report.totals.borrow_mut().compared_versions += inventory.versions;
            continue;
        }
        let compare = |history: History| async move {
            let path = listing.path(&history.key);
            if let Some(why) = listing.obstacle(&history) {
                run.leave(&format!("object:{path}"), why);
                return Ok(());
            }
            let result = Box::pin(compare_key(run, copier, &path, &history)).await;
            report.totals.borrow_mut().compared_versions += history.source.len() as u64;
            report.progress(
                "comparing versions",
                report.totals.borrow().compared_versions,
                Some(total),
            );
            settle(run, &path, "comparing", result).await
        };
        let all = listing.histories(run).try_for_each_concurrent(run.parallel(), compare);
        run.in_bucket(&listing.bucket, "comparing", all).await?;
    }
    let removed = plan.removed.iter().filter(|one| one.pilot.is_none() || run.args.verify_only);
    let left = removed.map(|listing| &listing.bucket).filter(|name| of_target.contains(*name));
    for item in of_source.iter().chain(left).map(|name| format!("bucket:{name}")) {
        if !report.skips(&item) && !run.failed_buckets.borrow().contains(&item) {
            report.difference(&item, "only one store has it");
        }
    }
    Ok(())
}

async fn compare_key(
    run: &Migration,
    copier: &Copier<'_>,
    path: &str,
    history: &History,
) -> Result<(), ClientError> {
    let item = format!("object:{path}");
    if let Some(difference) = history.difference() {
        run.report.difference(&item, difference);
        return Ok(());
    }
    for (at, version) in
        history.source.iter().enumerate().filter(|(at, _)| !history.is_settled(run, *at))
    {
        let object = Object { path, version };
        let read = |s3| State::read(s3, object, run.args.compare_content);
        let (wanted, mut found) =
            Box::pin(try_join(read(&run.source.s3), read(&run.target.s3))).await?;
        if !run.args.verify_only && wanted.difference(&found).is_some() {
            if wanted.fixed_difference(&found).is_some() {
                let newer = &history.source[at..];
                Box::pin(copier.replace(path, &Vec::from_iter(newer), newer, false)).await?;
            } else {
                for (name, document) in wanted.attributes.updates(&found.attributes) {
                    attributes::update(&run.target.s3, object, name, document).await?;
                }
                run.report.totals.borrow_mut().updated_versions += 1;
            }
            found = read(&run.target.s3).await?;
        }
        if let Some(what) = wanted.difference(&found) {
            run.report.difference(&item, format!("version {} differs in its {what}", version.id));
        }
    }
    Ok(())
}

/// A version as one store serves it.
struct State {
    attributes: Attributes,
    content: Option<blake3::Hash>,
}

impl State {
    async fn read(s3: &S3, object: Object<'_>, with_content: bool) -> Result<Self, ClientError> {
        if !with_content {
            return Ok(Self { attributes: Attributes::read(s3, object).await?, content: None });
        }
        let mut download = s3.download(&object.read(Method::GET)?, None).await?;
        let mut hasher = Box::new(blake3::Hasher::new());
        while let Some(piece) = download.body.try_next().await? {
            hasher.update(&piece);
        }
        let attributes = Attributes::of(s3, object, &download.headers).await?;
        Ok(Self { attributes, content: Some(hasher.finalize()) })
    }

    fn fixed_difference(&self, copy: &Self) -> Option<String> {
        let content = (self.content != copy.content).then(|| "content".to_owned());
        content.or_else(|| self.attributes.fixed_difference(&copy.attributes))
    }

    fn difference(&self, copy: &Self) -> Option<String> {
        let update = || self.attributes.updates(&copy.attributes).pop();
        self.fixed_difference(copy).or_else(|| Some(update()?.0.to_owned()))
    }
}
