//! Adds up records by table, recipient and interval, without those of the doctor. Sums of several nodes can be added again.

use lakeport_admin_api::{
    ActivityRow, AuditEvent, AuditOutcome, AuditRecord, ColumnExposure, Latency,
};
use lakeport_gateway::audit::SHORT_READ;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

use crate::times;
use crate::usage::{counts_of, is_doctors};

/// Rows of a summary: about 20 MB.
pub(super) const ROWS_MAX: usize = 20_000;
const ADDRESSES_MAX: usize = 8;
/// Hashes that a row keeps to count its files. With more files, the standard error is 6 %.
const HASHES_MAX: usize = 256;
/// Buckets of latency for each doubling: one is 19 % wide.
const BUCKETS_PER_DOUBLING: f64 = 4.0;
/// Spark 4.1 makes about 250 for each megabyte.
const SHORT_READS_MAX: u64 = 100;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Key {
    start_ms: Option<u64>,
    share: String,
    schema: Option<String>,
    table: Option<String>,
    recipient: Option<String>,
    #[serde(default)]
    recipient_id: Option<String>,
    #[serde(default)]
    column: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Sums {
    queries: Histogram,
    reads: Histogram,
    #[serde(default)]
    files: Distinct,
    #[serde(default)]
    short_reads: u64,
    metadata_requests: u64,
    denied: u64,
    throttled: u64,
    failed: u64,
    bytes: u64,
    versions: Option<(u64, u64)>,
    times_ms: Option<(u64, u64)>,
    addresses: BTreeSet<String>,
    /// The time of the last request that has a source, its name and its ID.
    #[serde(default)]
    source: Option<(u64, String, Option<String>)>,
    /// The time of the last request whose token had a description, and that description.
    #[serde(default)]
    description: Option<(u64, String)>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Histogram {
    counts: BTreeMap<u8, u64>,
    sum_ms: f64,
    max_ms: f64,
}

/// Counts different texts by their lowest hashes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Distinct(BTreeSet<u32>);

impl Distinct {
    fn add(&mut self, text: &str) {
        let [a, b, c, d, ..] = *blake3::hash(text.as_bytes()).as_bytes();
        self.merge([u32::from_le_bytes([a, b, c, d])]);
    }

    fn merge(&mut self, hashes: impl IntoIterator<Item = u32>) {
        for hash in hashes {
            if self.0.insert(hash) && self.0.len() > HASHES_MAX {
                self.0.pop_last();
            }
        }
    }

    fn count(&self) -> u64 {
        let n = self.0.len() as u64;
        let highest = self.0.last().filter(|_| self.0.len() == HASHES_MAX);
        highest.map_or(n, |highest| (((n - 1) << 32) / u64::from(*highest)).max(n))
    }
}

#[derive(Default)]
pub(super) struct Summary {
    pub(super) rows: BTreeMap<Key, Sums>,
    /// Whether rows were left out.
    pub(super) is_truncated: bool,
}

impl Summary {
    pub(super) fn add(
        &mut self,
        record: AuditRecord,
        time_ms: u64,
        interval_ms: Option<u64>,
        column: Option<ColumnExposure>,
    ) {
        if is_doctors(&record) {
            return;
        }
        let counts = counts_of(&record);
        let is_success = record.outcome == AuditOutcome::Success;
        let Some(share) = record.share.filter(|_| record.table.is_some() || !is_success) else {
            return;
        };
        // Strangers could fill the summary with invented names.
        let is_known = record.recipient.is_some();
        let key = Key {
            start_ms: interval_ms.map(|interval| time_ms - time_ms % interval.max(1)),
            share,
            schema: record.schema.filter(|_| is_known),
            table: record.table.filter(|_| is_known),
            recipient: record.recipient,
            recipient_id: record.recipient_id,
            column: column.map(String::from),
        };
        let Some(sums) = self.row(key) else { return };
        let is_answered = record.http_status.is_some_and(|status| status < 400);
        match (&record.outcome, &record.event) {
            (AuditOutcome::Denied, _) => sums.denied += 1,
            (AuditOutcome::Throttled, _) => sums.throttled += 1,
            _ if !is_answered => sums.failed += 1,
            _ if counts.queries > 0 => sums.queries.add(record.latency_ms),
            (_, AuditEvent::Read) => {
                sums.reads.add(record.latency_ms);
                if let (Some(path), None) = (&record.path, interval_ms) {
                    sums.files.add(path);
                    sums.short_reads += u64::from(record.detail.as_deref() == Some(SHORT_READ));
                }
            }
            _ => sums.metadata_requests += 1,
        }
        sums.bytes += counts.bytes_downloaded;
        let description = record.token_description.map(|text| (time_ms, text));
        sums.description = sums.description.take().max(description);
        let version =
            record.version.filter(|_| is_answered && record.event != AuditEvent::Metadata);
        widen(&mut sums.versions, version.map(|version| (version, version)));
        widen(&mut sums.times_ms, Some((time_ms, time_ms)));
        sums.add_addresses(record.address);
        let source = record.source.filter(|_| is_known);
        let source = source.map(|name| (time_ms, name, record.source_id));
        sums.source = sums.source.take().max(source);
    }

    pub(super) fn merge(&mut self, key: Key, other: Sums) {
        let Some(sums) = self.row(key) else { return };
        sums.queries.merge(other.queries);
        sums.reads.merge(other.reads);
        sums.files.merge(other.files.0);
        sums.short_reads += other.short_reads;
        sums.metadata_requests += other.metadata_requests;
        sums.denied += other.denied;
        sums.throttled += other.throttled;
        sums.failed += other.failed;
        sums.bytes += other.bytes;
        widen(&mut sums.versions, other.versions);
        widen(&mut sums.times_ms, other.times_ms);
        sums.add_addresses(other.addresses);
        sums.source = sums.source.take().max(other.source);
        sums.description = sums.description.take().max(other.description);
    }

    fn row(&mut self, key: Key) -> Option<&mut Sums> {
        if self.rows.len() >= ROWS_MAX && !self.rows.contains_key(&key) {
            self.is_truncated = true;
            return None;
        }
        Some(self.rows.entry(key).or_default())
    }

    pub(super) fn into_rows(self) -> Vec<ActivityRow> {
        let row = |(key, sums): (Key, Sums)| {
            let (first_ms, last_ms) = sums.times_ms.unwrap_or_default();
            let advice = sums.advice(&key);
            let (source, source_id) = sums.source.map(|(_, name, id)| (name, id)).unzip();
            let buckets = |of: &Histogram| key.start_ms.map(|_| of.buckets()).unwrap_or_default();
            ActivityRow {
                files: key.start_ms.is_none().then(|| sums.files.count()),
                query_histogram: buckets(&sums.queries),
                read_histogram: buckets(&sums.reads),
                source,
                source_id: source_id.flatten(),
                start: key.start_ms.map(times::print),
                share: key.share,
                schema: key.schema,
                table: key.table,
                recipient: key.recipient,
                recipient_id: key.recipient_id,
                recipient_removed: false,
                column: key.column.map(ColumnExposure::from),
                description: sums.description.map(|(_, text)| text),
                advice,
                queries: sums.queries.count(),
                reads: sums.reads.count(),
                metadata_requests: sums.metadata_requests,
                denied: sums.denied,
                throttled: sums.throttled,
                failed: sums.failed,
                bytes: sums.bytes,
                min_version: sums.versions.map(|(min, _)| min),
                max_version: sums.versions.map(|(_, max)| max),
                first_at: times::print(first_ms),
                last_at: times::print(last_ms),
                addresses: sums.addresses.into_iter().collect(),
                query_latency: sums.queries.latency(),
                read_latency: sums.reads.latency(),
            }
        };
        self.rows.into_iter().map(row).collect()
    }
}

impl Sums {
    fn advice(&self, key: &Key) -> Option<String> {
        let n = self.short_reads;
        let recipient = key.recipient.as_ref()?;
        let share = &key.share;
        let schema = key.schema.as_ref()?;
        let table = key.table.as_ref()?;
        (n > SHORT_READS_MAX).then(|| {
            format!(
                "recipient '{recipient}' has abandoned {n} downloads of {share}.{schema}.{table} after 8 KiB, as Spark 4.1 does \
                 by default, which makes its reads slow. Ask it to set spark.hadoop.parquet.hadoop.vectored.io.enabled=false"
            )
        })
    }

    fn add_addresses(&mut self, addresses: impl IntoIterator<Item = String>) {
        for address in addresses {
            if self.addresses.len() < ADDRESSES_MAX {
                self.addresses.insert(address);
            }
        }
    }
}

fn widen(range: &mut Option<(u64, u64)>, other: Option<(u64, u64)>) {
    let both = range.zip(other).map(|(a, b)| (a.0.min(b.0), a.1.max(b.1)));
    *range = both.or(*range).or(other);
}

impl Histogram {
    fn add(&mut self, ms: f64) {
        #[expect(clippy::cast_possible_truncation, reason = "saturates, at far more than a year")]
        let bucket = ((ms * 1_000.0).max(1.0).log2() * BUCKETS_PER_DOUBLING).ceil() as u8;
        *self.counts.entry(bucket).or_default() += 1;
        self.sum_ms += ms;
        self.max_ms = self.max_ms.max(ms);
    }

    fn merge(&mut self, other: Self) {
        for (bucket, count) in other.counts {
            *self.counts.entry(bucket).or_default() += count;
        }
        self.sum_ms += other.sum_ms;
        self.max_ms = self.max_ms.max(other.max_ms);
    }

    fn count(&self) -> u64 {
        self.counts.values().sum()
    }

    fn buckets(&self) -> BTreeMap<String, u64> {
        let upper_us =
            |bucket: u8| format!("{:.1}", (f64::from(bucket) / BUCKETS_PER_DOUBLING).exp2());
        self.counts.iter().map(|(bucket, n)| (upper_us(*bucket), *n)).collect()
    }

    fn latency(&self) -> Latency {
        let count = self.count();
        let percentile = |percent: u64| {
            let mut seen = 0;
            let reached = self.counts.iter().find(|(_, n)| {
                seen += **n;
                seen * 100 >= count * percent
            });
            let upper_us = reached
                .map_or(0.0, |(bucket, _)| (f64::from(*bucket) / BUCKETS_PER_DOUBLING).exp2());
            (upper_us.round() / 1_000.0).min(self.max_ms)
        };
        Latency {
            mean_ms: (self.sum_ms * 1_000.0 / count.max(1) as f64).round() / 1_000.0,
            p50_ms: percentile(50),
            p99_ms: percentile(99),
            max_ms: self.max_ms,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_count_once_over_requests_and_nodes() {
        for (n, expected) in [(3, 3..=3), (255, 255..=255), (10_000, 8_500..=11_500)] {
            let mut nodes = [Distinct::default(), Distinct::default()];
            for request in 0..3 * n {
                nodes[request % 2].add(&format!("/b/{}", request / 3));
            }
            let [mut all, other] = nodes;
            all.merge(other.0);
            assert!(expected.contains(&all.count()), "{n}: {}", all.count());
        }
    }

    #[test]
    fn percentiles_are_close_after_merging() {
        let mut odd = Histogram::default();
        let mut even = Histogram::default();
        for ms in 1..=1_000 {
            (if ms % 2 == 0 { &mut even } else { &mut odd }).add(f64::from(ms));
        }
        odd.merge(even);
        let latency = odd.latency();
        assert_eq!((odd.count(), latency.mean_ms, latency.max_ms), (1_000, 500.5, 1_000.0));
        assert!((500.0..=595.0).contains(&latency.p50_ms), "{latency:?}");
        assert!((990.0..=1_000.0).contains(&latency.p99_ms), "{latency:?}");
        assert_eq!(Histogram::default().latency(), Latency::default());
    }
}
