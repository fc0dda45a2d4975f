//! `lakeport admin speedtest`: measures a store with a bucket and a share of its own, and removes both.

mod clients;
mod load;
mod nodes;
mod report;

use crate::api::{Api, Basis, json_body};
use crate::error::optional;
use crate::s3::S3;
use crate::store::{Store, chain};
use crate::{ClientError, Context, alias_of};
use clap::Args;
use clients::Board;
use lakeport_admin_api as api;
use lakeport_diagnostics::Advice;
use lakeport_env::{Randomness, SystemRandom};
use lakeport_settings::parse;
use load::{Operation, Task, Work};
use nodes::Nodes;
use report::{Phase, Report};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

const BUCKET_PREFIX: &str = "lakeport-speedtest-";
/// The objects of a test, which its clients and one Delta commit hold in memory.
const OBJECTS_MAX: u64 = 50_000;
const OBJECT_BYTES_MAX: u64 = 1 << 30;
/// It uploads at most this part of the drives' free space.
const FREE_SPACE_PART: u64 = 10;
/// Uploads that were cut off can still arrive while the bucket is emptied.
const CLEANUPS_MAX: usize = 5;

#[derive(Args)]
#[command(
    before_help = "Examples:
  lakeport admin speedtest here
  lakeport admin speedtest here --size 1MiB --concurrency 64 --json > report.json
  lakeport admin speedtest here --clients 3",
    after_help = "It competes with the store's other users. Its bucket and its share are removed at the end, also after Ctrl-C."
)]
pub(crate) struct SpeedtestArgs {
    /// Alias of the store
    alias: String,
    /// For how long at most each phase starts requests
    #[arg(long, default_value = "10s", value_parser = |text: &str| parse::duration(text, "1s", "1h"))]
    duration: Duration,
    /// Size of each object
    #[arg(long, default_value = "64MiB", value_parser = parse::size)]
    size: u64,
    /// Requests at a time on each client
    #[arg(long, default_value_t = 16, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1024))]
    concurrency: u16,
    /// Most bytes to upload, and never more than a tenth of the free space
    #[arg(long, default_value = "64GiB", value_name = "SIZE", value_parser = parse::size)]
    max_space: u64,
    /// Machines that send requests. The command prints what to run on the others
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=64))]
    clients: u8,
    /// Be a further client of the test that has this bucket
    #[arg(long, value_name = "BUCKET", conflicts_with_all = ["duration", "size", "concurrency", "max_space", "clients"])]
    join: Option<String>,
}

struct Test<'a> {
    args: &'a SpeedtestArgs,
    context: &'a Context,
    api: Api,
    board: Board,
}

pub(super) fn run(args: &SpeedtestArgs, context: &Context) -> Result<(), ClientError> {
    crate::block_on_all_cpus(async || {
        let alias = alias_of(&crate::target::parse_alias(&args.alias)?)?;
        let bucket = args
            .join
            .clone()
            .unwrap_or_else(|| format!("{BUCKET_PREFIX}{:016x}", SystemRandom.next_u64()));
        if !bucket.starts_with(BUCKET_PREFIX) {
            return Err(ClientError::usage(
                format!("'{bucket}' is no bucket of a speed test"),
                "copy the command that --clients prints",
            ));
        }
        let board = Board { s3: S3::new(Store::new(alias.clone(), &context.trust)?), bucket };
        let test = Test { args, context, api: Api::new(alias, &context.trust)?, board };
        let nodes = until_signal(Nodes::find(&test.api, test.board.s3.store(), context)).await?;
        if args.join.is_some() {
            return until_signal(test.board.join(&nodes, context.out)).await;
        }
        let space = args.max_space.min(nodes.free_bytes() / FREE_SPACE_PART);
        if !(1..=space.min(OBJECT_BYTES_MAX)).contains(&args.size) {
            let message = format!(
                "--size must be from 1 byte to {}",
                super::human_bytes(space.min(OBJECT_BYTES_MAX))
            );
            return Err(ClientError::usage(
                message,
                "lower it, raise --max-space, or free some space",
            ));
        }
        let measured =
            until_signal(Box::pin(test.measure(&nodes, (space / args.size).min(OBJECTS_MAX))))
                .await;
        if let Err(error) = until_signal(test.clean_up()).await {
            let path = format!("{}/{}", args.alias, test.board.bucket);
            context.out.warn(Advice::CleanUpFailed, format!("the clean-up failed ({error}): run `lakeport share remove {path}` and `lakeport rb --force {path}`"));
        }
        let report = measured?;
        context.out.result("Speedtest", &report, || report.text())?;
        report.first_error().map_or(Ok(()), |error| {
            Err(ClientError::ChecksFailed(format!("some requests failed: {error}")))
        })
    })
}

async fn until_signal<T>(
    work: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ClientError> {
    let listen = |kind| signal(kind).map_err(|error| ClientError::local("signals", error));
    let mut terminated = listen(SignalKind::terminate())?;
    let mut hung_up = listen(SignalKind::hangup())?;
    tokio::select! {
        done = work => return done,
        _ = tokio::signal::ctrl_c() => {}
        _ = terminated.recv() => {}
        _ = hung_up.recv() => {}
    }
    Err(ClientError::Interrupted)
}

impl Test<'_> {
    async fn measure(&self, nodes: &Nodes, n_objects: u64) -> Result<Report, ClientError> {
        let args = self.args;
        let bucket = self.board.bucket.as_str();
        self.board.s3.create_bucket(bucket).await?;
        // Otherwise it would get the default window of shared buckets, and keep the objects.
        self.api
            .call(&api::PUT_RECOVERY_WINDOW, [bucket], &api::RecoveryWindowSpec { seconds: 0 })
            .await?;
        self.board.gather(args.clients, self.context.out).await?;
        let ids = nodes.all.iter().map(|node| node.id).cycle();
        let tasks = (0..n_objects)
            .zip(ids)
            .map(|(n, node)| Task { node, url: format!("/{bucket}/t/{n}.parquet") });
        let mut phases = Vec::new();
        let first = nodes.sample().await;
        let mut run = async |operation: Operation, tasks: Vec<Task>| {
            self.context.out.note(&format!("Measuring: {operation}"));
            let work = Work {
                operation,
                tasks,
                size: args.size,
                concurrency: args.concurrency,
                duration: args.duration,
            };
            let before = nodes.sample().await;
            let outcomes = self.board.run(&work, args.clients, nodes).await?;
            phases.push(Phase::new(
                &work,
                &outcomes,
                nodes.sample().await.since(&before).cpu_seconds,
            ));
            Ok::<Vec<Task>, ClientError>(
                outcomes.into_iter().flat_map(|outcome| outcome.done).collect(),
            )
        };
        let uploaded = run(Operation::Put, tasks.collect()).await?;
        run(Operation::Get, uploaded.clone()).await?;
        let mut files = self.share(&uploaded).await?;
        for operation in
            [Operation::FirstSharedRead, Operation::SecondSharedRead, Operation::LaterSharedReads]
        {
            nodes.wait_for_copies(args.duration).await;
            files = run(operation, files).await?;
        }
        Ok(Report::new(args, nodes, phases, &nodes.sample().await.since(&first)))
    }

    /// Shares objects as the files of a Delta table, and returns their URLs with their holders.
    async fn share(&self, objects: &[Task]) -> Result<Vec<Task>, ClientError> {
        let Board { s3, bucket } = &self.board;
        let size = self.args.size;
        let schema = json!({ "type": "struct", "fields": [{ "name": "n", "type": "long", "nullable": true, "metadata": {} }] });
        let metadata = json!({ "id": bucket, "format": { "provider": "parquet", "options": {} }, "schemaString": schema.to_string(),
                               "partitionColumns": [], "configuration": {} });
        let head = [
            json!({ "protocol": { "minReaderVersion": 1, "minWriterVersion": 2 } }),
            json!({ "metaData": metadata }),
        ];
        let add = |object: &Task| {
            let path = object.url.rsplit('/').next();
            json!({ "add": { "path": path, "size": size, "partitionValues": {}, "modificationTime": 1, "dataChange": true } })
        };
        let commit: String = head
            .into_iter()
            .chain(objects.iter().map(add))
            .map(|action| action.to_string() + "\n")
            .collect();
        s3.put(
            bucket,
            &format!("t/{}", lakeport_table_read::commit_path(0)),
            commit.into(),
            object_store::PutMode::Create,
        )
        .await?;
        let table =
            json!({ "name": "t", "sourceType": "delta", "bucket": bucket, "location": "t" });
        let share = json!({ "name": bucket, "schemas": [{ "name": "s", "tables": [table] }] });
        self.api.call_raw(&api::CREATE_SHARE, [], json_body(&share)?, Basis::Any).await?;
        let token = self
            .api
            .call_raw(
                &api::CREATE_TOKEN,
                [bucket],
                json_body(&json!({ "expires": "1d" }))?,
                Basis::Any,
            )
            .await?
            .token;
        let store = s3.store();
        let url = s3.store().url();
        let query = store
            .client()
            .post(format!("{url}_delta-sharing/v1/shares/{bucket}/schemas/s/tables/t/query"));
        let response = query
            .bearer_auth(token)
            .json(&json!({}))
            .send()
            .await
            .and_then(reqwest::Response::error_for_status);
        let lines = store
            .body(response.map_err(|error| ClientError::Network {
                url: url.to_string(),
                cause: chain(&error),
            })?)
            .await?;
        let task = |line: Value| {
            let url = url::Url::parse(line["file"]["url"].as_str()?).ok()?;
            let holder = url
                .query_pairs()
                .find(|(name, _)| name == "lp_holder")
                .and_then(|(_, node)| node.parse().ok());
            Some(Task { node: holder.unwrap_or_default(), url: url.into() })
        };
        Ok(serde_json::Deserializer::from_slice(&lines)
            .into_iter()
            .map_while(Result::ok)
            .filter_map(task)
            .collect())
    }

    async fn clean_up(&self) -> Result<(), ClientError> {
        let Board { s3, bucket } = &self.board;
        let unshared = optional(self.api.get(&api::DELETE_SHARE, [bucket]).await).map(drop);
        let remove = async || {
            let keys: Vec<_> =
                s3.list_all(bucket, "", "").await?.into_iter().map(|object| object.key).collect();
            for some in keys.chunks(lakeport_table_read::DELETE_KEYS_MAX) {
                s3.delete_all(bucket, some).await?;
            }
            s3.delete_bucket(bucket).await
        };
        for _ in 1..CLEANUPS_MAX {
            if optional(remove().await).is_ok() {
                return unshared;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        remove().await.and(unshared)
    }
}
