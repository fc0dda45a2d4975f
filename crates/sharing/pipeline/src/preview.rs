//! The first rows of a table as text, read as a rewrite would read them. Nothing is written to the cache.

mod export;
mod notes;

use crate::open::open_source;
use crate::table::Tables;
pub use export::{Export, ExportFormat};
use futures::future::BoxFuture;
use lakeport_diagnostics::Code;
use lakeport_fair_queue::FairQueue;
use lakeport_gateway::Attributes;
use lakeport_metadata::control::{TableOptions, TableSource};
use lakeport_sharing_files::{Context, Job, Plan, Resources, Sample, SourceFile, TextRow};
use lakeport_sharing_history::{ResolvedTable, Versions};
use lakeport_sharing_policy::{Arguments, Rules, binding, schema, today};
use lakeport_table_read::{At, Error, TableSnapshot};
pub use notes::{MaskedField, TableNotes};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A filter that few rows pass would otherwise read the whole table.
const TIME_MAX: Duration = Duration::from_secs(10);

/// Time limit for the first rows of one file.
const FILE_DEADLINE: Duration = Duration::from_secs(60);

/// Text of all values. Rows of thousands of columns reach it early.
const BYTES_MAX: usize = 4 << 20;

#[derive(Debug, Default)]
pub struct Preview {
    /// The version that they are of.
    pub version: u64,
    pub columns: Vec<String>,
    /// The columns' types, such as `long` or `struct<city: string>`.
    pub types: Vec<String>,
    /// `None` is null.
    pub rows: Vec<Vec<Option<String>>>,
    /// Whether these are all rows.
    pub is_complete: bool,
}

/// Takes the rows of a table until it is full.
trait Sink: Sized + Send + 'static {
    fn is_full(&self) -> bool;

    /// Adds the rows of one file.
    fn add(self, job: Arc<Job>) -> BoxFuture<'static, Result<Self, Error>>;
}

struct Rows {
    rows: Vec<TextRow>,
    /// What is left of the limits.
    room: Sample,
    deadline: Instant,
}

impl Sink for Rows {
    fn is_full(&self) -> bool {
        self.room.is_full() || Instant::now() >= self.deadline
    }

    fn add(mut self, job: Arc<Job>) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(async move {
            let time = self.deadline.saturating_duration_since(Instant::now());
            for row in job.sample(FILE_DEADLINE, Sample { time, ..self.room }).await? {
                self.room.count(&row);
                self.rows.push(row);
            }
            Ok(self)
        })
    }
}

/// Reads the rows of a table for people: previews, exports and notes.
pub struct Previews {
    pub(crate) resources: Arc<Resources>,
    pub(crate) versions: Arc<Versions>,
    pub(crate) tables: Arc<Tables>,
    /// The bytes of all exports that are being written or sent.
    export_memory: FairQueue,
}

impl Previews {
    pub(crate) fn new(
        resources: &Arc<Resources>,
        versions: &Arc<Versions>,
        tables: &Arc<Tables>,
    ) -> Self {
        Self {
            resources: Arc::clone(resources),
            versions: Arc::clone(versions),
            tables: Arc::clone(tables),
            export_memory: FairQueue::within("portal_export_bytes", export::MEMORY_BYTES),
        }
    }

    /// Returns up to `limit` rows of the latest version, with the column list and the filters of `options`.
    /// Fails with [`Error::InvalidView`] if the options don't fit the table, which may lack only the
    /// masked and excluded columns in `absent`.
    pub fn preview<'a>(
        &'a self,
        source: &'a TableSource,
        options: TableOptions,
        absent: &'a [String],
        recipient: Option<&'a Attributes>,
        limit: usize,
    ) -> BoxFuture<'a, Result<Preview, Error>> {
        Box::pin(async move {
            let mut rules = Rules::of_owner(
                &self.resources.cache.gateway,
                &TableOptions { rewrite: true, ..options },
            )?;
            rules.arguments =
                Arguments::new(&rules.options, recipient, today(&self.resources.cache.gateway))?;
            let (context, snapshot) =
                open_source(&self.versions, &self.resources, source, &rules, At::Latest).await?;
            let plan = Plan::unbound(&snapshot, &rules)?;
            binding::refuse_absent(&plan, absent)?;
            if rules.arguments.lacks_recipient {
                let advice = Code::RowsDependOnRecipient.advice();
                let what = format!("its rows depend on the recipient: see them {advice}");
                return Err(Error::InvalidView { what });
            }
            self.first_rows(&context, &snapshot, plan.for_preview(true), limit).await
        })
    }

    /// Returns up to `limit` rows that a recipient gets now.
    pub fn preview_as<'a>(
        &'a self,
        table: &'a ResolvedTable,
        limit: usize,
    ) -> BoxFuture<'a, Result<Preview, Error>> {
        Box::pin(async move {
            let (context, snapshot, plan) = self.plan_as(table).await?;
            self.first_rows(&context, &snapshot, plan, limit).await
        })
    }

    /// Returns the latest version that a recipient gets, with the plan for reading its rows.
    async fn plan_as(
        &self,
        table: &ResolvedTable,
    ) -> Result<(Arc<Context>, Arc<TableSnapshot>, Plan), Error> {
        let version =
            self.tables.open(table, At::Latest).await?.view(None).await?.snapshot().version;
        // Where the recipient's client would apply deletes and column mapping, the server has to.
        let mut rules = table.rules.clone();
        rules.options.rewrite = true;
        let (context, snapshot) = open_source(
            &self.versions,
            &self.resources,
            &table.source,
            &rules,
            At::Version(version),
        )
        .await?;
        let plan = context.plan(&snapshot).await?.for_preview(!table.rules.asks_for_plain());
        Ok((context, snapshot, plan))
    }

    async fn fill<S: Sink>(
        &self,
        context: &Arc<Context>,
        snapshot: &Arc<TableSnapshot>,
        plan: &Arc<Plan>,
        mut rows: S,
    ) -> Result<S, Error> {
        let mut files = self.resources.reader.files(snapshot).await?;
        while !rows.is_full()
            && let Some(batch) = files.next().await.transpose()?
        {
            let batch: Vec<SourceFile> = batch
                .rows()
                .filter(|row| plan.pruning.keeps(row))
                .map(|row| SourceFile::of(&row, None))
                .collect();
            for file in batch {
                if !rows.is_full() && plan.decide(&file)? != Some(false) {
                    rows = rows.add(Job::new(context, plan, file).await?).await?;
                }
            }
        }
        Ok(rows)
    }

    async fn first_rows(
        &self,
        context: &Arc<Context>,
        snapshot: &Arc<TableSnapshot>,
        plan: Plan,
        limit: usize,
    ) -> Result<Preview, Error> {
        let plan = Arc::new(plan);
        let _permit = self.resources.permits.rewrite().await;
        let room = Sample { n_rows: limit, n_bytes: BYTES_MAX, time: TIME_MAX };
        let rows = Rows { rows: Vec::new(), room, deadline: Instant::now() + TIME_MAX };
        let rows = self.fill(context, snapshot, &plan, rows).await?;
        Ok(Preview {
            version: plan.version,
            columns: plan
                .written
                .iter()
                .map(|at| plan.projection.fields[*at].name.clone())
                .collect(),
            types: plan
                .written
                .iter()
                .map(|at| match &plan.fields[*at] {
                    own if own.is("variant") || own.geo_type().is_some() => {
                        own.type_name().to_owned()
                    }
                    _ => schema::type_text(&plan.projection.fields[*at], plan.times),
                })
                .collect(),
            is_complete: !rows.is_full(),
            rows: rows.rows,
        })
    }
}
