//! `lakeport table mirror`: copies tables from another store, and keeps them current.
//!
//! Each table has its own loop of rounds, which derive their work from what both stores contain. So resuming is running again.
//!
//! **Invariants:** the source is only read. A commit is written after its files and after the commit before it. No object is
//! replaced or deleted that the mirror of that table has not written.

mod delta;
mod folder;
mod iceberg;
mod rounds;

use crate::catalogs::connection::SourceArgs;
use crate::catalogs::selection::{Selection, SelectionArgs};
use clap::Args;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use lakeport_client::s3::{Request, S3, Transfer};
use lakeport_client::store::{REGION, Store};
use lakeport_client::{Advice, ClientError, Context, alias_of};
use lakeport_settings::parse;
use lakeport_table_read::TableRef;
use rounds::{Table, follow};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::Semaphore;

/// New tables are looked for once in so many intervals.
const INTERVALS_PER_DISCOVERY: u32 = 6;
const FORM: &str = "table mirror SOURCE/BUCKET[/PREFIX] ALIAS/BUCKET[/PREFIX], or table mirror SOURCE ALIAS/WAREHOUSE --source-uri URL";

#[derive(Args)]
#[command(
    before_help = "Examples:
  lakeport table mirror old/analytics/sales here/trial/sales
  lakeport table mirror old/analytics here/trial --follow
  lakeport table mirror old here/lake --source-uri https://catalog.example.com/iceberg --namespaces sales --follow",
    after_help = "The source is only read. Run the command again to resume. If a table can't be brought up to date, the others go on, \
                  and the exit code is 9.",
    mut_arg("uri", |uri| uri.required(false))
)]
pub struct MirrorArgs {
    /// ALIAS/BUCKET[/PREFIX] with Delta tables; with --source-uri, the alias of the store with the Iceberg tables' files
    source: String,
    /// ALIAS/BUCKET[/PREFIX]; with --source-uri, ALIAS/WAREHOUSE, which must have the name of the source's bucket
    target: String,
    /// Keep the tables current, and add new ones, until the command is stopped
    #[arg(long)]
    follow: bool,
    /// Pause between two rounds of a table
    #[arg(long, default_value = "10s", value_name = "DURATION", value_parser = |text: &str| parse::duration(text, "1s", "1d"))]
    interval: Duration,
    /// How often a table's files are listed, to delete those that the source has vacuumed
    #[arg(long, default_value = "1h", value_name = "DURATION", value_parser = |text: &str| parse::duration(text, "1s", "30d"))]
    vacuum_interval: Duration,
    /// Neither list nor delete files
    #[arg(long, conflicts_with = "vacuum_interval")]
    no_vacuum: bool,
    /// Copy files that the source encrypts into a bucket that has no default encryption
    #[arg(long)]
    allow_unencrypted: bool,
    /// Files, and tables, to work on at a time
    #[arg(long, default_value_t = 16, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    parallel: u16,
    /// Region of the source's bucket
    #[arg(long, default_value = REGION, value_name = "NAME", value_parser = parse_region)]
    source_region: String,
    #[command(flatten)]
    catalog: Option<SourceArgs>,
    #[command(flatten)]
    selection: SelectionArgs,
}

/// What all tables share.
struct Mirror<'a> {
    args: &'a MirrorArgs,
    context: &'a Context,
    transfer: Transfer,
    rounds: Semaphore,
    files: Semaphore,
    /// The folders and namespaces whose tables can't be mirrored. Each is reported once.
    left_out: RefCell<BTreeSet<String>>,
    /// Whether files that the source encrypts are known to be acceptable in the target.
    accepts_encrypted: Cell<bool>,
}

/// Tables with their names.
type Found<'a> = Vec<(String, Box<dyn Table + 'a>)>;

fn parse_region(text: &str) -> Result<String, &'static str> {
    text.bytes()
        .all(|byte| byte.is_ascii_graphic())
        .then(|| text.to_owned())
        .ok_or("expected a name such as eu-west-1")
}

fn parse_place(word: &str) -> (&str, TableRef) {
    let (alias, path) = word.split_once('/').unwrap_or((word, ""));
    let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
    (alias, TableRef::new(bucket, prefix))
}

pub fn run(args: &MirrorArgs, context: &Context) -> Result<(), ClientError> {
    lakeport_client::block_on_all_cpus(async || {
        tokio::select! {
            done = Box::pin(start(args, context)) => done,
            _ = tokio::signal::ctrl_c() => Err(ClientError::Interrupted),
        }
    })
}

async fn start(args: &MirrorArgs, context: &Context) -> Result<(), ClientError> {
    let (source_alias, from) = parse_place(&args.source);
    let (alias, to) = parse_place(&args.target);
    let selection = Selection::new(&args.selection)?;
    let fits = match args.catalog {
        Some(_) => from.bucket.is_empty() && to.prefix.is_empty(),
        None => !from.bucket.is_empty() && selection.is_everything(),
    };
    if !fits || to.bucket.is_empty() {
        return Err(ClientError::wrong_form(
            "the arguments fit neither Delta nor Iceberg tables",
            FORM,
        ));
    }
    let source =
        Store::new(alias_of(source_alias)?, &context.trust)?.in_region(&args.source_region);
    let target = Store::new(alias_of(alias)?, &context.trust)?;
    if source.url() == target.url() && (from.bucket == to.bucket || args.catalog.is_some()) {
        return Err(ClientError::usage(
            "the source and the target are one bucket",
            "mirror into another bucket or store",
        ));
    }
    let transfer = Transfer::new(S3::new(source), S3::new(target));
    let [rounds, files] = [(); 2].map(|()| Semaphore::new(args.parallel.into()));
    let mirror = Mirror {
        args,
        context,
        transfer,
        rounds,
        files,
        left_out: RefCell::default(),
        accepts_encrypted: Cell::new(args.allow_unencrypted),
    };
    // With the arguments exchanged, it would write to the other store.
    if let Err(error @ ClientError::Foreign { .. }) =
        context.api(alias)?.get(&lakeport_admin_api::GET_INFO, []).await
    {
        return Err(error);
    }
    if let Some(catalog) = &args.catalog {
        let catalogs = iceberg::Catalogs::open(catalog, context, alias, to.bucket).await?;
        return mirror
            .run(async |is_first| catalogs.discover(&mirror, &selection, is_first).await)
            .await;
    }
    let probe = Request::new(reqwest::Method::GET, &to.bucket)
        .query("prefix", &to.key(""))
        .query("max-keys", "1");
    mirror.transfer.target.send(&probe).await?;
    let readers = delta::readers(&mirror.transfer)?;
    mirror.run(async |_| delta::discover(&mirror, &readers, &from, &to).await).await
}

impl Mirror<'_> {
    /// `discover` is told whether it is called for the first time.
    async fn run<'a>(
        &self,
        discover: impl AsyncFn(bool) -> Result<Found<'a>, ClientError>,
    ) -> Result<(), ClientError> {
        let mut known = BTreeSet::new();
        let mut running = FuturesUnordered::new();
        let mut n_failed = 0;
        let later = async || {
            tokio::time::sleep(self.args.interval * INTERVALS_PER_DISCOVERY).await;
            let warn = |error: &ClientError| {
                self.context
                    .out
                    .warn(Advice::WillRetry, format!("can't look for new tables: {error}"))
            };
            discover(false).await.inspect_err(warn).unwrap_or_default()
        };
        let mut found = discover(true).await?;
        let mut looking = Box::pin(later());
        if found.is_empty() {
            let error = ClientError::refused(404, "NotFound", "the source has no such table");
            return Err(error.with_remedy("check the path, and what the source's keys may list; Iceberg tables need --source-uri"));
        }
        loop {
            let new = found.drain(..).filter(|(name, _)| known.insert(name.clone()));
            running.extend(new.map(|(name, table)| follow(self, name, table)));
            tokio::select! {
                ended = running.next() => match ended.transpose()? {
                    Some(is_current) => n_failed += usize::from(!is_current),
                    None => return self.outcome(n_failed, known.len()),
                },
                more = &mut looking, if self.args.follow => (found, looking) = (more, Box::pin(later())),
            }
        }
    }

    fn outcome(&self, n_failed: usize, n_tables: usize) -> Result<(), ClientError> {
        let n_left_out = self.left_out.borrow().len();
        let message = match (n_failed, n_left_out) {
            (0, 0) => return Ok(()),
            (0, _) => format!("{n_left_out} folders or namespaces were left out"),
            _ => format!("{n_failed} of {n_tables} tables are not current"),
        };
        Err(ClientError::ChecksFailed(message))
    }

    /// Fails unless the target's bucket encrypts what is written to it, or the user does without that.
    async fn check_encryption(&self, bucket: &str) -> Result<(), ClientError> {
        if self.accepts_encrypted.get() {
            return Ok(());
        }
        let request = Request::new(reqwest::Method::GET, bucket).query("encryption", "");
        let problem = match self.transfer.target.fetch_xml(&request).await {
            Ok(found) if found.find("Rule/ApplyServerSideEncryptionByDefault").is_some() => {
                self.accepts_encrypted.set(true);
                return Ok(());
            }
            Ok(_) | Err(ClientError::Refused { status: 404, .. }) => "has no default encryption",
            Err(ClientError::Refused { status: 403, .. }) => {
                "may not: you lack s3:GetEncryptionConfiguration"
            }
            Err(error) => return Err(error),
        };
        let message = format!("the source encrypts its files, and the bucket '{bucket}' {problem}");
        Err(ClientError::refused(409, "TargetUnencrypted", &message).with_remedy(
            "give the bucket a default encryption, as with `mc encrypt set sse-s3`, or pass --allow-unencrypted",
        ))
    }
}
