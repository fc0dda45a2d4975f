//! The first rows of a table as text, read as a rewrite would read them. Nothing is written to the cache.

mod export;
mod notes;

use crate::open::open_source;
use crate::table::Tables;
use arrow::array::{Array, RecordBatch};
use arrow::util::display::{ArrayFormatter, FormatOptions};
pub use export::{Export, ExportFormat};
use futures::future::BoxFuture;
use lakeport_diagnostics::Code;
use lakeport_gateway::Attributes;
use lakeport_metadata::control::{TableOptions, TableSource};
use lakeport_sharing_files::{Context, Job, Plan, Resources, SourceFile};
use lakeport_sharing_history::{ResolvedTable, Versions};
use lakeport_sharing_policy::{Arguments, Rules, binding, internal, schema, today};
use lakeport_table_read::delta_schema::LocalTimes;
use lakeport_table_read::{At, Error, TableSnapshot};
pub use notes::{MaskedField, TableNotes};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A filter that few rows pass would otherwise read the whole table.
const TIME_MAX: Duration = Duration::from_secs(10);

/// Time limit for the first rows of one file.
const FILE_DEADLINE: Duration = Duration::from_secs(60);

/// Bytes after which a value is cut.
const VALUE_BYTES_MAX: usize = 1_000;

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
trait Sink: Send + 'static {
    fn is_full(&self) -> bool;

    /// Returns whether there is room for more.
    fn add(&mut self, batch: &RecordBatch) -> Result<bool, Error>;
}

struct Rows {
    rows: Vec<Vec<Option<String>>>,
    bytes: usize,
    limit: usize,
    deadline: Instant,
}

impl Sink for Rows {
    fn is_full(&self) -> bool {
        self.rows.len() >= self.limit || self.bytes >= BYTES_MAX || Instant::now() >= self.deadline
    }

    fn add(&mut self, batch: &RecordBatch) -> Result<bool, Error> {
        let options = FormatOptions::new().with_null("null");
        let formats =
            batch.columns().iter().map(|column| ArrayFormatter::try_new(column, &options));
        let formats: Vec<_> = formats.collect::<Result<_, _>>().map_err(internal)?;
        for row in 0..batch.num_rows() {
            if self.is_full() {
                break;
            }
            let values = batch.columns().iter().zip(&formats);
            let values = values.map(|(column, format)| {
                column.is_valid(row).then(|| cut(format.value(row).to_string()))
            });
            let values: Vec<_> = values.collect();
            self.bytes += values.iter().flatten().map(String::len).sum::<usize>();
            self.rows.push(values);
        }
        Ok(!self.is_full())
    }
}

fn cut(text: String) -> String {
    if text.len() > VALUE_BYTES_MAX {
        format!("{}…", &text[..text.floor_char_boundary(VALUE_BYTES_MAX)])
    } else {
        text
    }
}

/// Reads the rows of a table for people: previews, exports and notes.
pub struct Previews {
    pub(crate) resources: Arc<Resources>,
    pub(crate) versions: Arc<Versions>,
    pub(crate) tables: Arc<Tables>,
}

impl Previews {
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
            let mut plan = Plan::unbound(&snapshot, &rules)?;
            binding::refuse_absent(&plan, absent)?;
            if rules.arguments.lacks_recipient {
                let advice = Code::RowsDependOnRecipient.advice();
                let what = format!("its rows depend on the recipient: see them {advice}");
                return Err(Error::InvalidView { what });
            }
            plan.times = LocalTimes::Kept;
            self.first_rows(&context, &snapshot, plan, limit).await
        })
    }

    /// Returns up to `limit` rows that a recipient gets now.
    pub fn preview_as<'a>(
        &'a self,
        table: &'a ResolvedTable,
        limit: usize,
    ) -> BoxFuture<'a, Result<Preview, Error>> {
        Box::pin(async move {
            // Recipients can ask for it, and it takes the memory of a rewrite.
            let _permit = self.resources.workers.rewrites.acquire().await.map_err(internal)?;
            let (context, snapshot, plan) = self.plan_as(table).await?;
            self.first_rows(&context, &snapshot, plan, limit).await
        })
    }

    /// The latest version that a recipient gets, with the plan for reading its rows.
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
        let mut plan = context.plan(&snapshot).await?;
        if !table.rules.asks_for_plain() {
            plan.times = LocalTimes::Kept;
        }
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
                    rows = Job::new(context, plan, file)
                        .await?
                        .fold(FILE_DEADLINE, rows, S::add)
                        .await?;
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
        let plan = Arc::new(plan.for_preview());
        let rows = Rows { rows: Vec::new(), bytes: 0, limit, deadline: Instant::now() + TIME_MAX };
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
