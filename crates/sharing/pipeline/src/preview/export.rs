//! All rows that a recipient gets, as one CSV or Parquet file.
//!
//! The file is completed in memory, so a table beyond the limits is refused before a byte is sent.

use super::{FILE_DEADLINE, Previews, Sink};
use arrow::array::{Array, AsArray, RecordBatch};
use arrow::datatypes::{DataType, Fields, Schema};
use arrow::error::ArrowError;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use bytes::Bytes;
use futures::future::BoxFuture;
use lakeport_fair_queue::{Party, Permit};
use lakeport_sharing_files::Job;
use lakeport_sharing_history::ResolvedTable;
use lakeport_sharing_policy::internal;
use lakeport_table_read::{Error, TableMetadata};
use lakeport_table_write::{FileWriter, WriteSpec};
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// A worksheet has room for little more.
const ROWS_MAX: usize = 1_000_000;

/// The server and the browser each hold the whole file.
const BYTES_MAX: usize = 64 << 20;

/// Time limits for waiting and reading. Together they are less than the minute that load balancers wait for a response.
const WAITING_MAX: Duration = Duration::from_secs(10);

const READING_MAX: Duration = Duration::from_secs(45);

/// What ends a cell or a row in a spreadsheet whose list separator is not the comma. It then ignores the quotes around a field.
const CELL_ENDS: [char; 5] = [';', '\t', '|', '\r', '\n'];

const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];

/// Memory for all files that a node is writing or sending.
pub(super) const MEMORY_BYTES: usize = 4 * BYTES_MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExportFormat {
    Csv,
    Parquet,
}

pub enum Export {
    File {
        version: u64,
        n_rows: usize,
        content: Bytes,
    },
    /// The limit that the table exceeds, in words.
    TooLarge(String),
    /// Other exports and rewrites leave no room now.
    Busy,
}

/// A file that counts against [`MEMORY_BYTES`] until it has been sent.
struct Reserved {
    content: Vec<u8>,
    _memory: Permit,
}

impl AsRef<[u8]> for Reserved {
    fn as_ref(&self) -> &[u8] {
        &self.content
    }
}

enum Encoder {
    Csv(String),
    Parquet(Box<FileWriter<Vec<u8>>>),
}

struct File {
    encoder: Encoder,
    n_rows: usize,
}

impl File {
    fn new(format: ExportFormat, fields: Fields) -> Result<Self, Error> {
        let encoder = match format {
            ExportFormat::Csv => {
                let names: Vec<_> = fields.iter().map(|field| text_field(field.name())).collect();
                // Excel needs the byte order mark to read UTF-8.
                Encoder::Csv(format!("\u{feff}{}\r\n", names.join(",")))
            }
            ExportFormat::Parquet => {
                let spec = WriteSpec::shared_copy(&TableMetadata::default(), &[], None);
                let schema = Arc::new(Schema::new(fields));
                let writer = FileWriter::new(&spec, &schema, None, Vec::new());
                Encoder::Parquet(Box::new(writer.map_err(internal)?))
            }
        };
        Ok(Self { encoder, n_rows: 0 })
    }

    /// Returns whether there is room for more.
    fn write(&mut self, batch: &RecordBatch) -> Result<bool, Error> {
        self.n_rows += batch.num_rows();
        match &mut self.encoder {
            Encoder::Csv(text) => add_lines(text, batch).map_err(|error| Error::Unsupported {
                what: format!("a value can't be written as CSV, so download Parquet: {error}"),
            })?,
            Encoder::Parquet(writer) => writer.write(batch).map_err(internal)?,
        }
        Ok(!self.is_full())
    }

    fn finish(self, version: u64, mut memory: Permit) -> Result<Export, Error> {
        if self.n_rows > ROWS_MAX {
            return Ok(Export::TooLarge(format!("{ROWS_MAX} rows")));
        }
        let mut content = match self.encoder {
            Encoder::Csv(text) => text.into_bytes(),
            Encoder::Parquet(mut writer) => {
                writer.finish().map_err(internal)?;
                std::mem::take(writer.sink())
            }
        };
        if content.len() > BYTES_MAX {
            return Ok(Export::TooLarge(format!("{} MiB", BYTES_MAX >> 20)));
        }
        content.shrink_to_fit();
        memory.shrink_to(content.len());
        let content = Bytes::from_owner(Reserved { _memory: memory, content });
        Ok(Export::File { version, n_rows: self.n_rows, content })
    }
}

impl Sink for File {
    fn is_full(&self) -> bool {
        let bytes = match &self.encoder {
            Encoder::Csv(text) => text.len(),
            Encoder::Parquet(writer) => usize::try_from(writer.size()).unwrap_or(usize::MAX),
        };
        self.n_rows > ROWS_MAX || bytes > BYTES_MAX
    }

    fn add(self, job: Arc<Job>) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(job.fold(FILE_DEADLINE, self, Self::write))
    }
}

/// Quotes a text, and puts an apostrophe wherever a spreadsheet could begin a cell with a formula. The console's `csv` does the same.
fn text_field(text: &str) -> String {
    let mut field = String::from('"');
    if text.starts_with(['\t', '\r']) {
        field.push('\'');
    }
    for cell in text.split_inclusive(CELL_ENDS) {
        let content = cell.trim_start_matches(|c: char| c.is_whitespace() || c == '"');
        if content.starts_with(FORMULA_STARTS) {
            field.push('\'');
        }
        field.push_str(&cell.replace('"', "\"\""));
    }
    field.push('"');
    field
}

/// Null is an empty field without quotes.
fn add_lines(text: &mut String, batch: &RecordBatch) -> Result<(), ArrowError> {
    let options = FormatOptions::new();
    let formats = batch.columns().iter().map(|column| ArrayFormatter::try_new(column, &options));
    let formats: Vec<_> = formats.collect::<Result<_, _>>()?;
    for row in 0..batch.num_rows() {
        let start = text.len();
        if start > BYTES_MAX {
            break;
        }
        for (at, (column, format)) in batch.columns().iter().zip(&formats).enumerate() {
            text.push_str(if at > 0 { "," } else { "" });
            match column.data_type() {
                _ if column.is_null(row) => {}
                kind if kind.is_nested() => text.push_str(&text_field(&json(column, row)?)),
                kind if kind.is_numeric() || matches!(kind, DataType::Boolean | DataType::Null) => {
                    format.value(row).write(text)?;
                }
                kind => {
                    let value = format.value(row).try_to_string()?;
                    // A year outside 0 to 9999 has a sign.
                    let is_bare = kind.is_temporal() && !value.starts_with(FORMULA_STARTS);
                    text.push_str(&if is_bare { value } else { text_field(&value) });
                }
            }
        }
        // Readers skip an empty line.
        text.push_str(if text.len() == start { "\"\"\r\n" } else { "\r\n" });
    }
    Ok(())
}

/// A value as JSON, with all digits of its numbers. A map is a list of its entries.
fn json(array: &dyn Array, row: usize) -> Result<String, ArrowError> {
    let list = |items: &dyn Array| {
        let all: Result<Vec<_>, _> = (0..items.len()).map(|at| json(items, at)).collect();
        all.map(|all| format!("[{}]", all.join(",")))
    };
    match array.data_type() {
        kind if kind.is_null() || array.is_null(row) => Ok("null".to_owned()),
        DataType::List(_) => list(&array.as_list::<i32>().value(row)),
        DataType::Map(..) => list(&array.as_map().value(row)),
        DataType::Struct(fields) => {
            let mut members = Vec::new();
            for (field, values) in fields.iter().zip(array.as_struct().columns()) {
                let name = Value::from(field.name().as_str());
                members.push(format!("{name}:{}", json(values, row)?));
            }
            Ok(format!("{{{}}}", members.join(",")))
        }
        kind => {
            let options = FormatOptions::new();
            let text = ArrayFormatter::try_new(array, &options)?.value(row).try_to_string()?;
            let is_finite = kind.is_numeric() && text.ends_with(|c: char| c.is_ascii_digit());
            let is_bare = is_finite || *kind == DataType::Boolean;
            Ok(if is_bare { text } else { Value::from(text).to_string() })
        }
    }
}

impl Previews {
    /// Returns the latest version that a recipient gets, whole or not at all.
    pub fn export<'a>(
        &'a self,
        table: &'a ResolvedTable,
        format: ExportFormat,
    ) -> BoxFuture<'a, Result<Export, Error>> {
        Box::pin(async move {
            let began = Instant::now();
            let turn = async {
                let memory = self.export_memory.acquire(&Party::current(), BYTES_MAX).await;
                (memory, self.resources.permits.rewrite().await)
            };
            // Opening the table may take rewrites of its own, so it comes before the permit.
            let planned = timeout_at(began + READING_MAX, self.plan_as(table)).await;
            let (context, snapshot, plan) = planned.map_err(|_| Error::Deadline)??;
            let Ok((memory, _rewrite)) = timeout_at(Instant::now() + WAITING_MAX, turn).await
            else {
                return Ok(Export::Busy);
            };
            let deadline = (Instant::now() + READING_MAX).min(began + WAITING_MAX + READING_MAX);
            let read = async {
                let plan = Arc::new(plan);
                let column = |at: &usize| plan.projection.fields[*at].to_arrow(plan.times);
                let fields = plan.written.iter().map(column).collect::<Result<Fields, _>>()?;
                let file =
                    self.fill(&context, &snapshot, &plan, File::new(format, fields)?).await?;
                let version = plan.version;
                self.resources
                    .reader
                    .run_blocking(READING_MAX, move |_| file.finish(version, memory))
                    .await
            };
            timeout_at(deadline, read).await.unwrap_or_else(|_| {
                Ok(Export::TooLarge(format!("{} seconds of reading", READING_MAX.as_secs())))
            })
        })
    }
}
