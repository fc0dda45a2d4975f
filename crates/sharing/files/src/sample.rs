//! Reads the rows of a copy for people, without writing it: as text for samples, and as batches for exports.

use crate::job::Job;
use crate::located::Located;
use crate::output;
use crate::selection::Selection;
use crate::tasks::Operation;
use arrow::array::{Array, RecordBatch, UInt64Array};
use arrow::compute::take_record_batch;
use arrow::util::display::{ArrayFormatter, FormatOptions, ValueFormatter};
use lakeport_sharing_policy::internal;
use lakeport_table_read::Error;
use lakeport_table_read::low_level::Cancel;
use lakeport_table_read::worker::Host;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Bytes after which a value of a sample is cut.
const VALUE_BYTES_MAX: usize = 1_000;

/// A larger batch is sent to the node in parts.
const BATCH_BYTES_MAX: usize = 16 << 20;

/// The largest row that is sent to the node.
const ROW_BYTES_MAX: usize = 64 << 20;

/// The values of a row as text. `None` is null.
pub type TextRow = Vec<Option<String>>;

/// The limits of a sample. It ends with the row that reaches one of them.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Sample {
    pub n_rows: usize,
    /// Bytes of all values.
    pub n_bytes: usize,
    pub time: Duration,
}

impl Sample {
    /// Whether there is no room for another row.
    pub fn is_full(&self) -> bool {
        self.n_rows == 0 || self.n_bytes == 0 || self.time.is_zero()
    }

    /// Takes a row off the limits.
    pub fn count(&mut self, row: &TextRow) {
        self.n_rows = self.n_rows.saturating_sub(1);
        self.n_bytes = self.n_bytes.saturating_sub(row.iter().flatten().map(String::len).sum());
    }

    fn add(&mut self, batch: &RecordBatch, rows: &mut Vec<TextRow>) -> Result<(), Error> {
        let options = FormatOptions::new().with_null("null");
        let formats =
            batch.columns().iter().map(|column| ArrayFormatter::try_new(column, &options));
        let formats: Vec<_> = formats.collect::<Result<_, _>>().map_err(internal)?;
        for at in 0..batch.num_rows() {
            if self.is_full() {
                break;
            }
            let values = batch.columns().iter().zip(&formats);
            let row = values
                .map(|(column, format)| column.is_valid(at).then(|| cut(&format.value(at))))
                .collect();
            self.count(&row);
            rows.push(row);
        }
        Ok(())
    }
}

impl Operation for Sample {
    const NAME: &'static str = "sample";
    type Output = Vec<TextRow>;

    fn run(
        mut self,
        source: &Located<'_>,
        selection: &Selection,
        _: &Host,
    ) -> Result<Vec<TextRow>, Error> {
        let deadline = Instant::now() + self.time;
        let mut rows = Vec::new();
        let read = output::read(source, selection, &mut |batch| {
            self.add(&batch, &mut rows)?;
            self.time = deadline.saturating_duration_since(Instant::now());
            if self.is_full() { Err(Error::Cancelled) } else { Ok(()) }
        });
        if self.is_full() { Ok(rows) } else { read.map(|()| rows) }
    }
}

/// The beginning of a text, which refuses what follows [`VALUE_BYTES_MAX`].
#[derive(Default)]
struct Beginning {
    text: String,
    is_cut: bool,
}

impl fmt::Write for Beginning {
    fn write_str(&mut self, more: &str) -> fmt::Result {
        if !self.is_cut {
            let len = more.floor_char_boundary(VALUE_BYTES_MAX - self.text.len());
            self.text.push_str(&more[..len]);
            self.is_cut = len < more.len();
        }
        if self.is_cut { Err(fmt::Error) } else { Ok(()) }
    }
}

/// Formats the beginning of a value. The rest of a long text or list is never formatted.
fn cut(value: &ValueFormatter<'_>) -> String {
    let mut beginning = Beginning::default();
    // The formatter writes its own errors as text, so only the cut fails.
    if fmt::write(&mut beginning, format_args!("{value}")).is_err() {
        beginning.text.push('…');
    }
    beginning.text
}

/// Sends all rows to the node.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReadRows;

impl Operation for ReadRows {
    const NAME: &'static str = "export";
    type Output = ();

    fn run(self, source: &Located<'_>, selection: &Selection, host: &Host) -> Result<(), Error> {
        output::read(source, selection, &mut |batch| send_in_parts(&batch, host))
    }
}

fn send_in_parts(batch: &RecordBatch, host: &Host) -> Result<(), Error> {
    let n_rows = batch.num_rows() as u64;
    let n_bytes = batch.get_array_memory_size();
    match n_rows {
        0 => Ok(()),
        1 if n_bytes > ROW_BYTES_MAX => Err(Error::Unsupported {
            what: format!(
                "a row takes more than {} MiB, so read the table with a client",
                ROW_BYTES_MAX >> 20
            ),
        }),
        2.. if n_bytes > BATCH_BYTES_MAX => {
            // A slice would keep the size of the whole batch.
            [0..n_rows / 2, n_rows / 2..n_rows].into_iter().try_for_each(|half| {
                let half = take_record_batch(batch, &UInt64Array::from_iter_values(half));
                send_in_parts(&half.map_err(internal)?, host)
            })
        }
        _ => host.send_batch(batch),
    }
}

impl Job {
    /// Returns the first rows of the copy as text, with long values cut.
    pub async fn sample(&self, deadline: Duration, limits: Sample) -> Result<Vec<TextRow>, Error> {
        self.on_file(limits).run(deadline).await
    }

    /// Passes the rows of the copy to `add`, on a thread of the table reader, for as long as that returns true.
    pub async fn fold<T: Send + 'static>(
        self: Arc<Self>,
        deadline: Duration,
        mut state: T,
        add: impl Fn(&mut T, &RecordBatch) -> Result<bool, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let work = self.on_file(ReadRows);
        let read = move |cancel: &Cancel| {
            let mut wants_more = true;
            let read = work.serve(cancel, |message| {
                wants_more = add(&mut state, &message.batch()?)?;
                wants_more.then_some(()).ok_or(Error::Cancelled)
            });
            if wants_more { read.map(|()| state) } else { Ok(state) }
        };
        self.context.reader.run_blocking(deadline, read).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::StringArray;

    #[test]
    fn a_value_is_cut_between_characters_and_only_if_it_is_too_long() {
        let texts = ["a".repeat(1_000), "a".repeat(1_001), "€".repeat(400)];
        let texts = StringArray::from_iter_values(texts);
        let options = FormatOptions::new();
        let format = ArrayFormatter::try_new(&texts, &options).unwrap();
        assert_eq!(cut(&format.value(0)), "a".repeat(1_000));
        assert_eq!(cut(&format.value(1)), "a".repeat(1_000) + "…");
        assert_eq!(cut(&format.value(2)), "€".repeat(333) + "…");
    }
}
