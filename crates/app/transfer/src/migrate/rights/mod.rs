//! Compares what each access key, and an anonymous client, may do: both stores get the same requests.
//!
//! No model of either store takes part, so this also checks the translation of policies. The requests go to the places
//! that the key's policies name, and to some that they don't.

mod probes;

use super::identities::VERSION_LISTING;
use super::plan::{Bucket, Plan};
use super::{Migration, status_of};
use futures::future::try_join;
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_client::ClientError;
use lakeport_client::s3::S3;
use lakeport_iam::minio;
use probes::{Probe, Probes};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// Buckets that are tried for one pattern, and of those that no pattern names. All users on all buckets would take days.
const BUCKETS_PER_PATTERN: usize = 3;
/// Within this time every node of the target applies a change of permissions.
const PROPAGATION: Duration = Duration::from_secs(1);

struct Comparison<'a> {
    run: &'a Migration,
    plan: &'a Plan,
    probes: Probes,
    propagated: Instant,
}

pub(super) async fn compare(run: &Migration, plan: &Plan) -> Result<(), ClientError> {
    let probes = Probes::new(run, plan.buckets.first()).await?;
    let comparison = Comparison { run, plan, probes, propagated: Instant::now() + PROPAGATION };
    let keys = &plan.identities.keys;
    for (done, (id, key)) in (0..).zip(keys).filter(|(_, (_, key))| key.is_compared) {
        run.report.progress("comparing rights", done, Some(keys.len() as u64));
        let mut probes = probes::of_server();
        if plan.identities.is_enabled(key) {
            probes.extend(comparison.of_user(&key.user, &key.paths)?);
        }
        comparison.send(id, &key.secret, probes).await?;
        run.report.totals.borrow_mut().compared_identities += 1;
    }
    for bucket in plan.buckets.iter().filter(|bucket| !bucket.settings.skips_policy) {
        let paths = bucket.settings.policy.iter().flat_map(minio::named_paths);
        let patterns = paths.filter_map(|path| Some(path.split_once('/')?.1.to_owned()));
        comparison.send("", "", comparison.probes.of_bucket(bucket, patterns.collect())?).await?;
    }
    run.report.totals.borrow_mut().compared_identities += 1;
    Ok(())
}

impl Comparison<'_> {
    fn of_user(&self, user: &str, paths: &BTreeSet<String>) -> Result<Vec<Probe>, ClientError> {
        let paths: Vec<String> =
            paths.iter().map(|path| path.replace("${aws:username}", user)).collect();
        let paths: Vec<(&str, &str)> =
            paths.iter().map(|path| path.split_once('/').unwrap_or((path, "*"))).collect();
        let first = |selects: &dyn Fn(&Bucket) -> bool| -> Vec<usize> {
            let all = self.plan.buckets.iter().enumerate();
            all.filter(|(_, bucket)| selects(bucket))
                .map(|(at, _)| at)
                .take(BUCKETS_PER_PATTERN)
                .collect()
        };
        let matches =
            |pattern: &str, bucket: &Bucket| minio::matches(pattern, &bucket.listing.bucket);
        let mut chosen = BTreeSet::from_iter(first(&|bucket| bucket.settings.policy.is_some()));
        chosen.extend(first(&|bucket| !paths.iter().any(|(pattern, _)| matches(pattern, bucket))));
        chosen.extend(
            paths.iter().flat_map(|(pattern, _)| first(&|bucket| matches(pattern, bucket))),
        );
        let mut probes = Vec::new();
        for bucket in chosen.into_iter().map(|at| &self.plan.buckets[at]) {
            let named = paths.iter().filter(|(pattern, _)| matches(pattern, bucket));
            probes.extend(
                self.probes.of_bucket(bucket, named.map(|(_, key)| (*key).to_owned()).collect())?,
            );
        }
        Ok(probes)
    }

    /// Without an `id` the requests are anonymous.
    async fn send(&self, id: &str, secret: &str, probes: Vec<Probe>) -> Result<(), ClientError> {
        let Migration { source, target, report, .. } = self.run;
        let [source, target] =
            &[&source.s3, &target.s3].map(|s3| S3::new(s3.store().with_credentials(id, secret)));
        let item = &format!("rights:{}", if id.is_empty() { "anonymous" } else { id });
        let compare = |probe: Probe| async move {
            let (wanted, mut found) =
                try_join(allows(source, &probe), allows(target, &probe)).await?;
            if wanted != found {
                tokio::time::sleep_until(self.propagated).await;
                found = allows(target, &probe).await?;
            }
            report.totals.borrow_mut().compared_requests += 1;
            let (allowing, denying) = match (wanted, found, probe.operation) {
                (true, false, probes::LIST_VERSIONS) if report.skips(VERSION_LISTING) => {
                    return Ok(());
                }
                // MinIO denies the request where Lakeport returns an empty list.
                (false, true, probes::LIST_BUCKETS) if target.buckets(None).await?.0.is_empty() => {
                    return Ok(());
                }
                // MinIO looks the object up before it authorises this, and it may have been deleted since the plan.
                (true, false, probes::GET_TAGS) if source.fetch(&probe.request).await.is_err() => {
                    return Ok(());
                }
                (true, false, _) => ("MinIO", "Lakeport"),
                (false, true, _) => ("Lakeport", "MinIO"),
                _ => return Ok(()),
            };
            report.difference(
                item,
                format!(
                    "{} on /{}: {allowing} allows it, {denying} denies it",
                    probe.operation, probe.location
                ),
            );
            Ok(())
        };
        stream::iter(probes).map(Ok).try_for_each_concurrent(self.run.parallel(), compare).await
    }
}

/// Whether a request gets past authorisation. Most probes fail after that.
async fn allows(s3: &S3, probe: &Probe) -> Result<bool, ClientError> {
    let Err(error) = s3.fetch(&probe.request).await else {
        return Ok(true);
    };
    match status_of(&error) {
        Some(401 | 403) => Ok(false),
        Some(400 | 404 | 405 | 409 | 412 | 501) => Ok(true),
        _ => Err(error),
    }
}
