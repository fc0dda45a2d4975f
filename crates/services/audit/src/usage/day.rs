//! One node's usage on one day, and which records it has counted.

use super::{DAY_MS, counts_of};
use crate::journal::lines;
use crate::times;
use lakeport_admin_api::{AuditRecord, UsageCounts};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;

/// Rows of a day, about 20 MB. Beyond them, further tables of a recipient and share get one row together.
const TABLE_ROWS_MAX: usize = 50_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Key {
    /// The token's ID if the recipient could not be looked up.
    pub(crate) recipient_id: String,
    pub(crate) share_id: Option<String>,
    pub(crate) share: Option<String>,
    pub(crate) schema: Option<String>,
    pub(crate) table: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Sums {
    pub(crate) recipient: String,
    pub(crate) description: Option<String>,
    pub(crate) counts: UsageCounts,
}

impl Sums {
    /// Adds the counts. A record that was made while control state was unavailable lacks names, and replaces none.
    pub(crate) fn add(&mut self, later: Self) {
        self.counts += later.counts;
        if self.recipient.is_empty() || !later.recipient.starts_with("token:") {
            self.recipient = later.recipient;
        }
        self.description = later.description.or(self.description.take());
    }
}

/// The usage in one record.
pub(super) struct Use {
    /// The record's position in its segment, from 0.
    line: u64,
    key: Key,
    sums: Sums,
}

/// The usage in a segment's records.
#[derive(Default)]
pub(super) struct Uses {
    /// By the number of the day since the epoch.
    pub(super) days: BTreeMap<u64, Vec<Use>>,
    pub(super) n_damaged: u64,
}

impl Uses {
    pub(super) fn read(content: &[u8], n_skipped: u64) -> Self {
        let has_token = memchr::memmem::Finder::new(br#""tokenId":"#);
        let mut uses = Self::default();
        for (line, text) in (0u64..).zip(lines(content)) {
            if line >= n_skipped && has_token.find(text).is_some() {
                let added = uses.add(line, text);
                uses.n_damaged += u64::from(added.is_none());
            }
        }
        uses
    }

    /// `None` if the line is no record.
    fn add(&mut self, line: u64, text: &[u8]) -> Option<()> {
        let record: AuditRecord = serde_json::from_slice(text).ok()?;
        let counts = counts_of(&record);
        if counts == UsageCounts::default() {
            return Some(());
        }
        let day = times::parse(&record.time)? / DAY_MS;
        let key = Key {
            recipient_id: record.recipient_id.or(record.token_id)?,
            share_id: record.share_id,
            share: record.share,
            schema: record.schema,
            table: record.table,
        };
        let sums =
            Sums { recipient: record.recipient?, description: record.token_description, counts };
        self.days.entry(day).or_default().push(Use { line, key, sums });
        Some(())
    }
}

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Day {
    /// For each segment with usage of this day, the number of its first records that are counted.
    counted: BTreeMap<u64, u64>,
    #[serde(serialize_with = "to_pairs", deserialize_with = "from_pairs")]
    pub(super) rows: BTreeMap<Key, Sums>,
}

fn to_pairs<S: Serializer>(rows: &BTreeMap<Key, Sums>, out: S) -> Result<S::Ok, S::Error> {
    out.collect_seq(rows)
}

fn from_pairs<'de, D: Deserializer<'de>>(input: D) -> Result<BTreeMap<Key, Sums>, D::Error> {
    Vec::<(Key, Sums)>::deserialize(input).map(BTreeMap::from_iter)
}

impl Day {
    /// Adds the uses of a segment that it has not counted yet, and returns whether there were any.
    pub(super) fn add(&mut self, segment: u64, uses: Vec<Use>) -> bool {
        let n_counted = self.counted.entry(segment).or_default();
        let mut has_changed = false;
        for Use { line, mut key, sums } in uses {
            if line < *n_counted {
                continue;
            }
            if self.rows.len() >= TABLE_ROWS_MAX && !self.rows.contains_key(&key) {
                key.schema = None;
                key.table = None;
            }
            self.rows.entry(key).or_default().add(sums);
            *n_counted = line + 1;
            has_changed = true;
        }
        has_changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_admin_api::AuditEvent;

    fn download(day: u64, table: usize, bytes: u64) -> String {
        let text = |text: &str| Some(text.to_owned());
        let record = AuditRecord {
            time: times::print(day * DAY_MS + DAY_MS - 1),
            event: AuditEvent::Read,
            http_status: Some(206),
            recipient: text("acme"),
            recipient_id: text("r"),
            token_id: text("t"),
            share: text("sales"),
            share_id: text("s"),
            schema: text("eu"),
            table: Some(format!("t{table}")),
            bytes,
            ..AuditRecord::default()
        };
        format!("{}\n", serde_json::json!(record))
    }

    fn count(days: &mut BTreeMap<u64, Day>, segment: u64, lines: &[String], n_skipped: u64) {
        for (day, uses) in Uses::read(lines.concat().as_bytes(), n_skipped).days {
            days.entry(day).or_default().add(segment, uses);
        }
    }

    fn bytes(day: &Day) -> u64 {
        day.rows.values().map(|sums| sums.counts.bytes_downloaded).sum()
    }

    #[test]
    fn records_count_once_however_often_they_are_read() {
        let lines = [download(1, 0, 1), download(2, 0, 2), download(1, 0, 4), download(2, 0, 8)];
        let mut days = BTreeMap::new();
        for (n_records, n_skipped) in [(2, 0), (3, 0), (1, 0), (4, 3), (4, 0)] {
            count(&mut days, 7, &lines[..n_records], n_skipped);
        }
        assert_eq!(days.values().map(bytes).collect::<Vec<_>>(), [5, 10]);
        // An older segment appears when its drive returns.
        count(&mut days, 3, &lines[..1], 0);
        assert_eq!(bytes(&days[&1]), 6);
    }

    #[test]
    fn a_full_day_keeps_its_totals() {
        let mut day = Day::default();
        let counts = UsageCounts { bytes_downloaded: 1, ..UsageCounts::default() };
        let n_tables = TABLE_ROWS_MAX as u64 + 10;
        let uses = (0..n_tables).map(|line| Use {
            line,
            key: Key { table: Some(line.to_string()), ..Key::default() },
            sums: Sums { counts, ..Sums::default() },
        });
        assert!(day.add(1, uses.collect()));
        assert_eq!((day.rows.len(), bytes(&day)), (TABLE_ROWS_MAX + 1, n_tables));
    }

    #[test]
    fn days_of_format_1() {
        let golden = include_str!("../../tests/data/usage-v1/day.json").trim_end();
        let mut days = BTreeMap::new();
        count(&mut days, 1_795_132_800_001, &[download(1, 0, 9)], 0);
        assert_eq!(serde_json::from_str::<Day>(golden).unwrap(), days[&1]);
        assert_eq!(serde_json::to_string(&days[&1]).unwrap(), golden);
    }
}
