//! Tells the store how its mirrored tables are doing, and that this process is alive. No failure here stops a copy.

use super::MirrorArgs;
use super::skipped::is_skip;
use lakeport_admin_api::{
    LIST_MIRRORED_TABLES, MIRROR_HEARTBEAT_MAX, MIRROR_REPORT_TABLES_MAX, MirrorError,
    MirrorProgress, MirrorQuery, MirrorReceipt, MirrorReport, MirrorTableReport, MirroredTable,
    REPORT_MIRROR,
};
use lakeport_client::api::Api;
use lakeport_client::{Advice, ClientError, Output};
use lakeport_diagnostics::counted;
use lakeport_env::{Randomness, SystemRandom};
use lakeport_table_read::{TableKind, TableRef};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// All tables are sent again so often, in case the store was restored from a backup.
const RESEND_EVERY: Duration = Duration::from_secs(600);
/// The pause after a refusal by a store that has never taken a report.
const PAUSE_AFTER_REFUSAL: Duration = Duration::from_secs(60);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// The store keeps no more bytes of a text.
const TEXT_MAX: usize = 1_000;

/// The state of a table. Its times are those of this machine's clock.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Record {
    format: &'static str,
    source: String,
    progress: MirrorProgress,
    pub(super) error: Option<MirrorError>,
    pub(super) is_copied: bool,
    pub(super) behind_since_ms: Option<u64>,
    pub(super) version: Option<u64>,
    pub(super) vacuumed_ms: Option<u64>,
}

pub(super) struct Reporter {
    api: Api,
    out: Output,
    bucket: String,
    /// What every report has.
    heartbeat: MirrorReport,
    /// What the store knew of the tables in the target when this process began, by folder.
    earlier: BTreeMap<String, MirroredTable>,
    began_ms: u64,
    records: RefCell<BTreeMap<String, Record>>,
    /// The folders whose records the store has not confirmed.
    unsent: RefCell<BTreeSet<String>>,
    /// The folders of `earlier` whose records this process has removed.
    forgotten: RefCell<BTreeSet<String>>,
    /// The folders whose refusal was printed.
    refused: RefCell<BTreeSet<String>>,
    /// `None` until the store has taken a report.
    epoch: Cell<Option<u64>>,
    ending: Notify,
}

fn cut(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(TEXT_MAX));
    text
}

impl Record {
    pub(super) fn new(kind: TableKind, source: String, progress: MirrorProgress) -> Self {
        let format = match kind {
            TableKind::Delta => "delta",
            TableKind::Iceberg => "iceberg",
            TableKind::Hudi => "hudi",
            TableKind::Paimon => "paimon",
            TableKind::SparkStream => "parquet",
        };
        Self {
            format,
            source: cut(source),
            progress,
            error: None,
            is_copied: false,
            behind_since_ms: None,
            version: None,
            vacuumed_ms: None,
        }
    }

    pub(super) fn with_error(self, error: Option<&ClientError>) -> Self {
        let error = error.map(|error| MirrorError {
            code: error.code().to_owned(),
            message: cut(error.to_string()),
            remedy: cut(error.remedy()),
        });
        Self { error, ..self }
    }

    fn finished() -> Self {
        Self::new(TableKind::Delta, String::new(), MirrorProgress::Finished)
    }

    fn report(&self, folder: &str, now_ms: u64) -> MirrorTableReport {
        let age = |since_ms: u64| now_ms.saturating_sub(since_ms);
        MirrorTableReport {
            folder: folder.to_owned(),
            format: self.format.to_owned(),
            source: self.source.clone(),
            progress: self.progress.clone(),
            copied: self.is_copied,
            lag_ms: self.behind_since_ms.map(age),
            version: self.version,
            vacuum_age_ms: self.vacuumed_ms.map(age),
            error: self.error.clone(),
        }
    }
}

/// Whether a store is too old to know its mirrors.
fn is_unsupported(error: &ClientError) -> bool {
    match error {
        ClientError::Foreign { status, .. } => matches!(status, 400 | 404 | 405 | 501),
        ClientError::Refused { status: 404, code, .. } => code != "NoSuchBucket",
        ClientError::Refused { status, .. } => matches!(status, 405 | 501),
        _ => false,
    }
}

async fn in_time<T>(
    request: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ClientError> {
    let late = |_| Err(ClientError::refused(504, "Timeout", "the store did not respond in time"));
    tokio::time::timeout(REQUEST_TIMEOUT, request).await.unwrap_or_else(late)
}

/// Lists the mirrored tables at and below a folder. If that fails, the mirror only lists more files than it needs to.
async fn list(api: &Api, to: &TableRef) -> BTreeMap<String, MirroredTable> {
    let mut all = BTreeMap::new();
    let mut query = MirrorQuery {
        bucket: Some(to.bucket.clone()),
        folder: Some(to.prefix.clone()).filter(|prefix| !prefix.is_empty()),
        ..MirrorQuery::default()
    };
    while let Ok(page) = in_time(Box::pin(api.call(&LIST_MIRRORED_TABLES, [], &query))).await {
        all.extend(page.tables.into_iter().map(|table| (table.folder.clone(), table)));
        query.page_token = page.next_page_token;
        if query.page_token.is_none() {
            break;
        }
    }
    all
}

impl Reporter {
    pub(super) async fn open(
        api: Api,
        to: &TableRef,
        args: &MirrorArgs,
        out: Output,
        now_ms: u64,
    ) -> Self {
        let heartbeat = MirrorReport {
            run: format!("{:032x}", u128::from_be_bytes(SystemRandom.uuid_bytes())),
            host: rustix::system::uname().nodename().to_string_lossy().into_owned(),
            follow: args.follow,
            interval_ms: args.interval.as_millis().try_into().unwrap_or(u64::MAX),
            ..MirrorReport::default()
        };
        Self {
            earlier: list(&api, to).await,
            api,
            out,
            bucket: to.bucket.clone(),
            heartbeat,
            began_ms: now_ms,
            records: RefCell::default(),
            unsent: RefCell::default(),
            forgotten: RefCell::default(),
            refused: RefCell::default(),
            epoch: Cell::default(),
            ending: Notify::new(),
        }
    }

    /// Returns what the store knew of a table when this process began.
    pub(super) fn earlier(&self, folder: &str) -> Option<&MirroredTable> {
        self.earlier.get(folder)
    }

    /// The same for the tables whose folders begin with `prefix`, and for the table at it.
    pub(super) fn earlier_below(&self, prefix: &str) -> impl Iterator<Item = &MirroredTable> {
        below(&self.earlier, prefix).map(|(_, table)| table)
    }

    /// Converts an age in [`Self::earlier`] to a time.
    pub(super) fn time_of_age(&self, seconds: u64) -> u64 {
        self.began_ms.saturating_sub(seconds.saturating_mul(1_000))
    }

    /// Returns the folders at and below `prefix` whose records pass a test.
    pub(super) fn folders_with(&self, prefix: &str, test: impl Fn(&Record) -> bool) -> Vec<String> {
        let records = self.records.borrow();
        let passing = below(&records, prefix).filter(|(_, record)| test(record));
        passing.map(|(folder, _)| folder.clone()).collect()
    }

    /// Replaces the record of a folder. The next heartbeat carries it, if it has changed.
    pub(super) fn set(&self, folder: &str, record: Record) {
        let mut records = self.records.borrow_mut();
        if records.get(folder) != Some(&record) {
            records.insert(folder.to_owned(), record);
            self.unsent.borrow_mut().insert(folder.to_owned());
        }
    }

    /// Ends the monitoring of a folder.
    pub(super) fn forget(&self, folder: &str) {
        self.set(folder, Record::finished());
    }

    /// Removes the record that says that a table is skipped, unless the table's own has replaced it.
    pub(super) fn forget_skip(&self, folder: &str) {
        let is_new = self.forgotten.borrow_mut().insert(folder.to_owned());
        let own = self.records.borrow().get(folder).map(|record| is_skip(record.error.as_ref()));
        if own.unwrap_or(is_new) {
            self.forget(folder);
        }
    }

    /// Ends the monitoring of all tables of this process. Returns how many others the store knew in the target.
    pub(super) fn forget_all(&self) -> usize {
        let folders = self.folders_with("", |_| true);
        folders.iter().for_each(|folder| self.forget(folder));
        let records = self.records.borrow();
        let forgotten = self.forgotten.borrow();
        let is_other =
            |folder: &&String| !records.contains_key(*folder) && !forgotten.contains(*folder);
        self.earlier.keys().filter(is_other).count()
    }

    /// Makes [`Self::run`] send its last report.
    pub(super) fn end(&self) {
        self.ending.notify_one();
    }

    /// Sends reports until [`Self::end`] is called. Returns whether the store has taken the last one.
    pub(super) async fn run(&self, now_ms: &dyn Fn() -> u64) -> bool {
        let period = Duration::from_millis(self.heartbeat.interval_ms).min(MIRROR_HEARTBEAT_MAX);
        let mut pause = if self.heartbeat.follow { Duration::from_secs(1) } else { period };
        let mut resent_at = Instant::now();
        let mut is_failing = false;
        loop {
            let is_last = tokio::time::timeout(pause, self.ending.notified()).await.is_ok();
            if resent_at.elapsed() >= RESEND_EVERY {
                resent_at = Instant::now();
                self.resend_all();
            }
            let sent = Box::pin(self.flush(is_last, now_ms)).await;
            pause = period;
            if let Err(error) = &sent {
                if !is_failing {
                    self.warn(error, is_last);
                }
                if self.epoch.get().is_none() && (is_unsupported(error) || error.is_rejection()) {
                    pause = PAUSE_AFTER_REFUSAL;
                }
            }
            is_failing = sent.is_err();
            if is_last {
                return !is_failing;
            }
        }
    }

    fn resend_all(&self) {
        self.unsent.borrow_mut().extend(self.records.borrow().keys().cloned());
    }

    /// Sends the unsent records, or a mere heartbeat.
    async fn flush(&self, is_last: bool, now_ms: &dyn Fn() -> u64) -> Result<(), ClientError> {
        if self.epoch.get().is_none() && self.unsent.borrow().is_empty() {
            return Ok(());
        }
        let mut folders = Vec::from_iter(self.unsent.take());
        loop {
            let start = folders.len().saturating_sub(MIRROR_REPORT_TABLES_MAX);
            let report = MirrorReport {
                exiting: is_last && start == 0,
                tables: self.reports_of(&folders[start..], now_ms()),
                ..self.heartbeat.clone()
            };
            match in_time(self.api.call(&REPORT_MIRROR, [self.bucket.as_str()], &report)).await {
                Ok(receipt) => self.accept(&report, &receipt),
                Err(error) => {
                    self.unsent.borrow_mut().extend(folders);
                    return Err(error);
                }
            }
            folders.truncate(start);
            if folders.is_empty() {
                return Ok(());
            }
        }
    }

    fn reports_of(&self, folders: &[String], now_ms: u64) -> Vec<MirrorTableReport> {
        let records = self.records.borrow();
        folders
            .iter()
            .filter_map(|folder| Some(records.get(folder)?.report(folder, now_ms)))
            .collect()
    }

    fn accept(&self, report: &MirrorReport, receipt: &MirrorReceipt) {
        // An ended monitoring is sent once: another mirror may take the folder later.
        for table in report.tables.iter().filter(|table| table.progress == MirrorProgress::Finished)
        {
            if !self.unsent.borrow().contains(&table.folder) {
                self.records.borrow_mut().remove(&table.folder);
            }
        }
        let before = self.epoch.replace(Some(receipt.epoch));
        if before.is_some_and(|before| before != 0 && before != receipt.epoch) {
            self.resend_all();
        }
        let mut printed = self.refused.borrow_mut();
        let new: Vec<_> =
            receipt.refused.iter().filter(|one| printed.insert(one.folder.clone())).collect();
        if let Some(first) = new.first() {
            let tables = counted(new.len() as u64, "table");
            let place = TableRef::new(&self.bucket, &first.folder);
            let message =
                format!("the store does not monitor {tables}; for {place}: {}", first.reason);
            self.out.warn(Advice::PartialResult, message);
        }
    }

    fn warn(&self, error: &ClientError, is_last: bool) {
        if is_unsupported(error) {
            let message = "the store is too old to monitor mirrors: the tables are copied, but nothing alerts until you upgrade it";
            self.out.warn(Advice::PartialResult, message);
            return;
        }
        let is_retried = !is_last && !error.is_rejection();
        let code = if is_retried { Advice::WillRetry } else { Advice::PartialResult };
        let mut message =
            format!("the tables are copied, but the store can't be told their state: {error}");
        if !error.remedy().is_empty() {
            message = format!("{message} ({})", error.remedy());
        }
        self.out.warn(code, message);
    }
}

/// Returns the entries whose folders are at or below `prefix`, which is empty or ends with a slash.
fn below<'a, T>(
    all: &'a BTreeMap<String, T>,
    prefix: &str,
) -> impl Iterator<Item = (&'a String, &'a T)> + use<'a, T> {
    let at = prefix.strip_suffix('/').and_then(|folder| all.get_key_value(folder));
    let prefix = prefix.to_owned();
    let inside =
        all.range(prefix.clone()..).take_while(move |(folder, _)| folder.starts_with(&prefix));
    at.into_iter().chain(inside)
}
