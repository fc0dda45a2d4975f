//! How far something long is: a bar on a terminal, else a line now and then.

use crate::Output;
use indicatif::{ProgressBar, ProgressStyle};
use lakeport_types::format_size as human_bytes;
use parking_lot::Mutex;
use serde_json::json;
use std::io::IsTerminal;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Between two lines.
const PRINT_INTERVAL: Duration = Duration::from_secs(10);

/// Bytes on their way.
pub struct Progress {
    out: Output,
    /// What is being done; empty where it is an upload.
    doing: &'static str,
    total: u64,
    done: AtomicU64,
    bar: Option<ProgressBar>,
    last_printed: Mutex<Instant>,
}

impl Progress {
    pub fn new(total: u64, out: Output) -> Self {
        let has_bar = !out.json && !out.quiet && std::io::stderr().is_terminal();
        // It has to fit a line of 80 characters to be drawn over.
        let style = "{msg}{bar:16} {bytes} of {total_bytes}, {bytes_per_sec}, {eta} left";
        let bar = has_bar.then(|| {
            let style = ProgressStyle::with_template(style);
            let bar = ProgressBar::new(total);
            bar.with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
        });
        Self {
            out,
            doing: "",
            total,
            done: AtomicU64::new(0),
            bar,
            last_printed: Mutex::new(Instant::now()),
        }
    }

    /// Says what is being done, in a word.
    #[must_use]
    pub fn doing(mut self, what: &'static str) -> Self {
        if let Some(bar) = &self.bar {
            bar.set_message(format!("{what} "));
        }
        self.doing = what;
        self
    }

    pub fn add(&self, bytes: u64) {
        // A file that is read again with another encoding or quoting counts twice.
        let done = self.total.min(self.done.fetch_add(bytes, Ordering::Relaxed) + bytes);
        if let Some(bar) = &self.bar {
            bar.set_position(done);
            return;
        }
        let mut last_printed = self.last_printed.lock();
        if last_printed.elapsed() >= PRINT_INTERVAL {
            *last_printed = Instant::now();
            let doing = self.doing;
            let total = self.total;
            let mut line = json!({ "bytes": done, "totalBytes": total });
            if !doing.is_empty() {
                line["doing"] = doing.into();
            }
            let text = || format!("{doing} {} of {}", human_bytes(done), human_bytes(total));
            if self.out.json {
                // A closed output is reported when the result is printed.
                let _ = self.out.result("Progress", &line, text);
            } else {
                self.out.note(text().trim_start());
            }
        }
    }
}

impl Drop for Progress {
    /// Takes the bar away.
    fn drop(&mut self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

impl lakeport_table_import::Progress for Progress {
    fn add(&self, bytes: u64) {
        Self::add(self, bytes);
    }
}
