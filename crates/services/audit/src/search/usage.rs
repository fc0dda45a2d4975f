//! The usage report. Every node uploads its last records, and then the node that was asked adds up their ledgers.

use super::NODES_AT_ONCE;
use super::archived::unreachable;
use super::filter::{Period, same};
use super::local::{Request, Response, SEARCH_TIME_MAX, gap_warnings, warning};
use crate::archive::{Manifest, Store, has_left};
use crate::audit::Audit;
use crate::journal::{Gap, Stream};
use crate::times;
use crate::usage::{DAY_MS, KEPT_DAYS, Key, Ledger, Sums, merge_gaps};
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt};
use lakeport_admin_api::{
    AuditWarning, AuditWarningKind as Kind, UsageInterval, UsageQuery, UsageRow,
};
use lakeport_metadata::control::{ControlView, Node, ReadError};
use lakeport_object::Error;
use lakeport_types::{ErrorClass, HasClass};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Rows of a report, about 50 MB.
pub const USAGE_ROWS_MAX: usize = 100_000;
/// How long a report reads the ledgers. Load balancers and the CLI wait five minutes.
const READ_TIME_MAX: Duration = Duration::from_mins(2);
/// How often a ledger is read if its node keeps replacing copies meanwhile.
const READS_MAX: u32 = 5;

/// Which usage a report has.
pub struct UsageFilter {
    period: Period,
    query: UsageQuery,
    /// Only the shares with these IDs; `None` for no such limit.
    pub share_ids: Option<BTreeSet<String>>,
    /// IDs of recipients and tokens that the query's `recipient` names now.
    pub recipient_ids: BTreeSet<String>,
}

impl UsageFilter {
    pub fn new(query: UsageQuery, now_ms: u64) -> Result<Self, String> {
        if let Some(UsageInterval::Other(interval)) = &query.interval {
            return Err(format!("unknown interval '{interval}': use day or month"));
        }
        let start = |name: &str, text: &str| {
            let ms = times::parse_date(text).or_else(|| times::parse_date(&format!("{text}-01")));
            ms.ok_or_else(|| {
                format!("{name}: usage is kept by UTC day, so write 2026-01-31 or 2026-01 instead of '{text}'")
            })
        };
        let today = times::date(now_ms);
        let tomorrow = times::date(now_ms + DAY_MS);
        let period = Period {
            since_ms: start("since", query.since.as_deref().unwrap_or(&today[..7]))?,
            until_ms: start("until", query.until.as_deref().unwrap_or(&tomorrow))?,
        };
        let filter = Self { period, query, share_ids: None, recipient_ids: BTreeSet::new() };
        if period.since_ms >= period.until_ms {
            let (since, until) = filter.dates();
            return Err(format!(
                "since ({since}) must be earlier than until ({until}), which is the first day that is left out"
            ));
        }
        Ok(filter)
    }

    /// The first day, and the first that is left out.
    pub fn dates(&self) -> (String, String) {
        (times::date(self.period.since_ms), times::date(self.period.until_ms))
    }

    fn matches(&self, key: &Key, sums: &Sums) -> bool {
        let is_recipient = |wanted: &str| {
            let token = sums.recipient.strip_prefix("token:");
            let names = [Some(sums.recipient.as_str()), token, sums.description.as_deref()];
            self.recipient_ids.contains(&key.recipient_id)
                || same(wanted, &key.recipient_id)
                || names.into_iter().flatten().any(|name| same(wanted, name))
        };
        let is_share = |wanted: &str| key.share.as_deref().is_some_and(|name| same(wanted, name));
        let is_visible =
            |ids: &BTreeSet<String>| key.share_id.as_ref().is_some_and(|id| ids.contains(id));
        self.query.recipient.as_deref().is_none_or(is_recipient)
            && self.query.share.as_deref().is_none_or(is_share)
            && self.share_ids.as_ref().is_none_or(is_visible)
    }
}

/// The usage that a filter matches.
#[derive(Default)]
pub struct FoundUsage {
    /// For each period, recipient and share, and with `byTable` for each table. The names are those of the records.
    pub rows: Vec<UsageRow>,
    /// Whether there are more than [`USAGE_ROWS_MAX`], so that some are left out.
    pub is_too_large: bool,
    pub warnings: Vec<AuditWarning>,
}

struct Report<'a> {
    filter: &'a UsageFilter,
    view: &'a ControlView,
    /// By the first day of the period.
    rows: BTreeMap<(u64, Key), Sums>,
    /// The last day that was added, and the first day of its period.
    period: Option<(u64, u64)>,
    is_too_large: bool,
    /// Until then, records that are not counted yet are read.
    deadline: Instant,
}

impl Report<'_> {
    fn add(&mut self, day: u64, mut key: Key, sums: Sums) {
        if key.share.is_none() {
            key.share = key.share_id.as_deref().and_then(|id| self.share_name(id));
        }
        if !self.filter.matches(&key, &sums) {
            return;
        }
        if !self.filter.query.by_table {
            key.schema = None;
            key.table = None;
        }
        let key = (self.first_day(day), key);
        if self.rows.len() >= USAGE_ROWS_MAX && !self.rows.contains_key(&key) {
            self.is_too_large = true;
            return;
        }
        self.rows.entry(key).or_default().add(sums);
    }

    fn share_name(&self, id: &str) -> Option<String> {
        Some(self.view.share_by_id(id.parse().ok()?).ok()??.name)
    }

    fn label(&self, day: u64) -> String {
        let mut date = times::date(day * DAY_MS);
        if self.filter.query.interval != Some(UsageInterval::Day) {
            date.truncate("2026-01".len());
        }
        date
    }

    fn first_day(&mut self, day: u64) -> u64 {
        if let Some((_, first)) = self.period.filter(|(last, _)| *last == day) {
            return first;
        }
        let month = times::parse_date(&format!("{}-01", self.label(day)));
        let first = month.map_or(day, |start_ms| start_ms / DAY_MS);
        self.period = Some((day, first));
        first
    }

    fn finish(mut self, warnings: Vec<AuditWarning>) -> FoundUsage {
        let row = |((day, key), sums): ((u64, Key), Sums), report: &Self| UsageRow {
            period: Some(report.label(day)),
            recipient_id: key.recipient_id,
            recipient: sums.recipient,
            description: sums.description,
            removed: false,
            share: key.share,
            schema: key.schema,
            table: key.table,
            counts: sums.counts,
        };
        let rows = std::mem::take(&mut self.rows);
        let rows = rows.into_iter().map(|entry| row(entry, &self)).collect();
        FoundUsage { rows, is_too_large: self.is_too_large, warnings }
    }
}

impl Audit {
    /// The usage of all nodes, with every request that has ended on those that respond.
    pub fn usage<'a>(
        &'a self,
        view: &'a ControlView,
        filter: &'a UsageFilter,
    ) -> BoxFuture<'a, Result<FoundUsage, ReadError>> {
        Box::pin(async move {
            let Some(map) = view.map()? else {
                return Ok(FoundUsage::default());
            };
            self.0.archive.note_departures(&map, self.now_ms());
            let period = filter.period;
            let ask = move |node: Node| async move {
                let response = self.ask(&node, Request::Usage(period)).await;
                (node, response)
            };
            let nodes: Vec<Node> = map.nodes.values().cloned().collect();
            // All nodes first: one that has rejoined uploads records of its former number.
            let responses: Vec<(Node, Result<Response, String>)> =
                stream::iter(nodes).map(ask).buffered(NODES_AT_ONCE).collect().await;
            let began = Instant::now();
            let _guard = timeout_at(began + SEARCH_TIME_MAX, self.0.searches.acquire()).await;
            let mut report = Report {
                filter,
                view,
                rows: BTreeMap::new(),
                period: None,
                is_too_large: false,
                deadline: Instant::now() + SEARCH_TIME_MAX,
            };
            let mut warnings = Vec::new();
            for (node, response) in responses {
                let added = self.add_node(&mut report, &node, response, &mut warnings);
                let why = match timeout_at(began + READ_TIME_MAX, added).await {
                    Ok(Ok(())) => continue,
                    Ok(Err(error)) => error.to_string(),
                    Err(_) => "the time ran out; ask for a shorter period".to_owned(),
                };
                let text = format!("has usage that can't be read now: {why}");
                warnings.push(warning(node.id.0, Kind::Unreadable, &text));
            }
            let oldest_ms = (self.now_ms() / DAY_MS).saturating_sub(KEPT_DAYS) * DAY_MS;
            if period.since_ms.max(map.cluster.bootstrapped.0) < oldest_ms {
                let oldest = times::date(oldest_ms);
                let message = format!(
                    "usage is kept for {KEPT_DAYS} days, so that before {oldest} is missing"
                );
                warnings.push(AuditWarning { node: None, kind: Kind::Expired, message });
            }
            Ok(report.finish(warnings))
        })
    }

    /// Adds a node's ledger to the report, and what it may lack to the warnings.
    async fn add_node(
        &self,
        report: &mut Report<'_>,
        node: &Node,
        response: Result<Response, String>,
        warnings: &mut Vec<AuditWarning>,
    ) -> Result<(), Error> {
        let id = node.id.0;
        let period = report.filter.period;
        let store = self.archive_store().await?;
        let mut manifest = match &store {
            Some(store) => store.manifest(id).await?,
            None => Manifest::default(),
        };
        let left_ms = manifest.left_ms.into_iter().chain(self.0.archive.left_ms(id)).min();
        manifest.left_ms = left_ms.filter(|_| has_left(node));
        let latest_gaps = match response {
            Ok(response) if !response.is_starting => {
                warnings.extend(response.warnings);
                response.gaps
            }
            response => {
                let why = response.err().unwrap_or_else(|| "it is starting: try again".to_owned());
                warnings.extend(unreachable(id, node.joined.0, &why, &manifest, period));
                manifest.gaps.clone()
            }
        };
        let mut gaps = match &store {
            Some(store) => read_ledger(report, store, id, &manifest, warnings).await?,
            None => Vec::new(),
        };
        merge_gaps(&mut gaps, &latest_gaps);
        for gap in &mut gaps {
            gap.to_ms = gap.to_ms.min(manifest.left_ms.unwrap_or(u64::MAX));
        }
        warnings.extend(gap_warnings(id, &gaps, period, true));
        Ok(())
    }

    /// This node's part of a report: it uploads its requests of the period, and says what they lack.
    pub(super) async fn settle_usage(&self, period: Period) -> Response {
        let journal = &self.0.journal;
        let segments = journal.segments(|s| period.overlaps(s.extent.min_ms, s.extent.max_ms));
        let mut warnings = Vec::from_iter(self.unwritten_warning());
        if !self.archive_now(segments).await.is_empty() {
            let text = "has requests that are not counted yet, because it could not copy their records into the store: \
                        try again, and check `lakeport admin cluster health`";
            warnings.push(warning(self.0.node.0, Kind::Pending, text));
        }
        Response { warnings, gaps: journal.state().usage_gaps(), ..Response::default() }
    }
}

/// Adds a ledger to the report, and returns its gaps.
async fn read_ledger(
    report: &mut Report<'_>,
    store: &Store,
    node: u64,
    manifest: &Manifest,
    warnings: &mut Vec<AuditWarning>,
) -> Result<Vec<Gap>, Error> {
    let ledger = Ledger { store, node };
    let period = report.filter.period;
    let deadline = report.deadline;
    let mut n_reads = 1;
    let missing = loop {
        match ledger.read(period, deadline, |day, key, sums| report.add(day, key, sums)).await {
            Err(error) if error.class() == ErrorClass::NotFound && n_reads < READS_MAX => {
                n_reads += 1;
            }
            missing => break missing?,
        }
    };
    if missing.is_cut_short {
        let text = "is still counting earlier requests: try again in a few minutes";
        warnings.push(warning(node, Kind::Pending, text));
    }
    let mut gaps = ledger.gaps(manifest.expired_ms[Stream::Requests as usize]).await?.content;
    merge_gaps(&mut gaps, &missing.gaps);
    Ok(gaps)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-11-20.
    const NOW: u64 = 1_795_132_800_000;

    fn dates(since: Option<&str>, until: Option<&str>) -> Option<String> {
        let query = UsageQuery {
            since: since.map(str::to_owned),
            until: until.map(str::to_owned),
            ..UsageQuery::default()
        };
        let (since, until) = UsageFilter::new(query, NOW).ok()?.dates();
        Some(format!("{since} {until}"))
    }

    #[test]
    fn periods_are_whole_days() {
        assert_eq!(dates(None, None).unwrap(), "2026-11-01 2026-11-21");
        assert_eq!(dates(Some("2026-02"), Some("2026-03")).unwrap(), "2026-02-01 2026-03-01");
        assert_eq!(dates(Some("2026-02-28"), None).unwrap(), "2026-02-28 2026-11-21");
        for wrong in ["7d", "2026-02-30", "2026-02-01T12:00:00Z", "2026", "2026-12"] {
            assert_eq!(dates(Some(wrong), None), None, "{wrong}");
        }
    }
}
