//! Which records a search wants.

use super::columns;
use crate::journal::{Extent, Stream};
use crate::source::SourceFilter;
use crate::table_reads::HOUR_MS;
use crate::times;
use crate::usage::DAY_MS;
use lakeport_admin_api::{
    AUDIT_PAGE_MAX, AccessObject, AuditEvent, AuditOutcome, AuditQuery, AuditRecord, ColumnExposure,
};
use lakeport_gateway::audit::Source;
use lakeport_types::parse_duration;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::IpAddr;

const PAGE_DEFAULT: u32 = 100;

/// From `since_ms` up to, and without, `until_ms`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Period {
    /// Start, in milliseconds since the epoch.
    pub(crate) since_ms: u64,
    pub(crate) until_ms: u64,
}

impl Period {
    pub(crate) const ALL: Self = Self { since_ms: 0, until_ms: u64::MAX };

    /// Its start and end as RFC 3339.
    pub fn texts(&self) -> (String, String) {
        (times::print(self.since_ms), times::print(self.until_ms))
    }

    /// Whether it has the start of a day, which is counted from the epoch.
    pub(crate) fn has_day(&self, day: u64) -> bool {
        self.overlaps(day * DAY_MS, day * DAY_MS)
    }

    pub(crate) fn overlaps(&self, from_ms: u64, to_ms: u64) -> bool {
        from_ms < self.until_ms && to_ms >= self.since_ms
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Filter {
    pub period: Period,
    /// Only records of shares with these IDs; `None` for no such limit.
    pub share_ids: Option<BTreeSet<String>>,
    /// Only records that name a share.
    pub needs_share: bool,
    /// The query's `source`, looked up.
    #[serde(default)]
    pub source: Option<SourceFilter>,
    /// IDs of recipients and tokens that the query's `recipient` names now.
    #[serde(default)]
    pub recipient_ids: BTreeSet<String>,
    /// The start of the period as it was asked for, if [`Self::include_users_hour`] has moved it.
    #[serde(default)]
    asked_since: Option<String>,
    /// The query without its times and paging. A node refuses one with a field that its release lacks.
    query: AuditQuery,
}

/// A part of the records that match, newest first.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Page {
    pub(super) limit: usize,
    /// Only records with a lower ID. IDs begin with the time.
    pub(super) before: Option<String>,
}

impl Page {
    pub fn new(limit: Option<u32>, token: Option<String>) -> Result<Self, String> {
        let limit = limit.unwrap_or(PAGE_DEFAULT);
        if !(1..=AUDIT_PAGE_MAX).contains(&limit) {
            return Err(format!("limit must be between 1 and {AUDIT_PAGE_MAX}"));
        }
        if token.as_deref().is_some_and(|token| time_of_id(token).is_none()) {
            return Err("pageToken is not the nextPageToken of a response".to_owned());
        }
        Ok(Self { limit: limit as usize, before: token })
    }
}

/// The time in a record's ID: 12 hexadecimal digits, followed by 16 of the request ID.
pub(super) fn time_of_id(id: &str) -> Option<u64> {
    let is_id = id.len() == 28 && id.bytes().all(|b| b.is_ascii_hexdigit());
    is_id.then(|| u64::from_str_radix(&id[..12], 16).ok())?
}

impl Filter {
    /// Validates a query. Its paging is ignored.
    pub fn new(mut query: AuditQuery, now_ms: u64) -> Result<Self, String> {
        let moment = |name: &str, text: Option<String>| {
            text.map(|text| parse_time(name, &text, now_ms)).transpose()
        };
        let period = Period {
            since_ms: moment("since", query.since.take())?.unwrap_or(0),
            // Another node's clock may be a little ahead.
            until_ms: moment("until", query.until.take())?.unwrap_or(now_ms + 60_000),
        };
        if period.since_ms >= period.until_ms {
            let (since, until) = period.texts();
            return Err(format!("since ({since}) must be earlier than until ({until})"));
        }
        if let Some(event) = query.events.iter().find(|e| matches!(e, AuditEvent::Other(_))) {
            return Err(format!(
                "unknown event '{event}': use admin, login, query, metadata, read, table, access or lifecycle"
            ));
        }
        if let Some(AuditOutcome::Other(outcome)) = &query.outcome {
            return Err(format!(
                "unknown outcome '{outcome}': use success, denied, throttled, failed, aborted or unknown"
            ));
        }
        if let Some(address) = &mut query.address {
            let parsed = address
                .parse::<IpAddr>()
                .map_err(|_| format!("'{address}' is not an IP address"))?;
            *address = parsed.to_canonical().to_string();
        }
        if let Some(column) = &query.column {
            if column.is_empty() {
                return Err(
                    "column is empty: name a column, such as salary or address.zip".to_owned()
                );
            }
            if query.source.is_none() && query.table.is_none() && query.share.is_none() {
                return Err("column needs a table: also give source, table or share".to_owned());
            }
        }
        query.text = query.text.map(|text| text.to_lowercase());
        // Earlier releases would find nothing by such a name, so they get a field that makes them refuse.
        if query.table.as_ref().is_some_and(|table| table.matches(['.', '/']).count() > 1) {
            query.text.get_or_insert_default();
        }
        (query.limit, query.page_token) = (None, None);
        Ok(Self { period, query, ..Self::default() })
    }

    /// Also matches users' reads from earlier in the hour in which the period starts, since they stand for that whole hour.
    pub fn include_users_hour(&mut self) {
        self.asked_since = Some(times::print(self.period.since_ms));
        self.period.since_ms -= self.period.since_ms % HOUR_MS;
    }

    /// Whether the result is wrong without the reads of users.
    pub(super) fn needs_users_reads(&self) -> bool {
        self.asked_since.is_some() || self.query.events.contains(&AuditEvent::Table)
    }

    /// What a record gave of the query's column; `None` if the query has none.
    pub(super) fn exposure(&self, record: &AuditRecord) -> Option<ColumnExposure> {
        self.query.column.as_ref().map(|column| columns::exposure(record, column))
    }

    pub(super) fn lists_column(&self, record: &AuditRecord) -> bool {
        self.query.column.as_ref().is_some_and(|column| columns::is_listed(record, column))
    }

    /// Whether a read gave, or may have given, the query's column. A download is left to the query that issued its URL,
    /// unless that was for a volume or for another table.
    pub(super) fn has_column(&self, record: &AuditRecord) -> bool {
        let Some(exposure) = self.exposure(record) else {
            return true;
        };
        let has_query = record.event == AuditEvent::Read
            && record.other_columns.is_none()
            && self.source.as_ref().is_none_or(|source| source.is_source_of(record));
        is_read(record) && !has_query && exposure != ColumnExposure::Withheld
    }

    /// Whether admin changes can match, and whether other records can.
    pub(super) fn wants(&self) -> (bool, bool) {
        let events = &self.query.events;
        let wants = |is_admin| {
            events.is_empty() || events.iter().any(|e| (*e == AuditEvent::Admin) == is_admin)
        };
        (wants(true), wants(false))
    }

    pub(super) fn wants_stream(&self, stream: Stream) -> bool {
        stream != Stream::Changes || self.wants().0
    }

    /// Whether a segment has to be read.
    pub(super) fn may_match(&self, stream: Stream, extent: Extent) -> bool {
        self.wants_stream(stream) && self.period.overlaps(extent.min_ms, extent.max_ms)
    }

    /// Whether a record of the period matches, apart from [`Self::has_column`].
    pub(super) fn matches(&self, record: &AuditRecord) -> bool {
        let query = &self.query;
        let r = record;
        let any = |wanted: &Option<String>, fields: &[&Option<String>]| {
            let Some(wanted) = wanted else { return true };
            fields.iter().any(|field| field.as_deref().is_some_and(|field| same(wanted, field)))
        };
        let is_visible =
            |ids: &BTreeSet<String>| r.share_id.as_ref().is_some_and(|id| ids.contains(id));
        let is_request =
            |id: &String| same(id, &r.request_id) || any(&query.request_id, &[&r.query_id]);
        let changes = |objects: &[AccessObject], is_meant: &dyn Fn(&str) -> bool| {
            let mut changes = r.changes.iter();
            changes.any(|change| objects.contains(&change.object) && is_meant(&change.name))
        };
        let grants = |share: &str| changes(&[AccessObject::Grant], &|name: &str| same(share, name));
        let changes_table = |wanted: &str| {
            changes(&[AccessObject::Table, AccessObject::Volume], &|name: &str| {
                let parts = name.split_once('.');
                same(wanted, name)
                    || parts.is_some_and(|(schema, table)| is_named(wanted, schema, table))
            })
        };
        let is_recipient = || {
            let token = r.token_id.as_deref();
            // Lists show a token by the start of its ID.
            let short = token.and_then(|id| id.get(..8));
            let wanted = query.recipient.as_deref().and_then(|name| name.strip_prefix("token:"));
            any(
                &query.recipient,
                &[&r.recipient, &r.recipient_id, &r.token_id, &r.token_description],
            ) || token.is_some_and(|id| self.recipient_ids.contains(id))
                || (wanted.is_some() && wanted == short)
        };
        let who = if r.principal.is_some() { &r.principal } else { &r.user };
        (query.events.is_empty() || query.events.contains(&r.event))
            && query.outcome.as_ref().is_none_or(|outcome| *outcome == r.outcome)
            && (!self.needs_share || r.share_id.is_some())
            && self.share_ids.as_ref().is_none_or(is_visible)
            && (any(&query.share, &[&r.share]) || query.share.as_deref().is_some_and(grants))
            && self.source.as_ref().is_none_or(|source| source.matches(r))
            && is_recipient()
            && any(&query.principal, &[who, &r.access_key])
            && query.text.as_deref().is_none_or(|text| has_text(r, text))
            && self.asked_since.as_ref().is_none_or(|since| r.time >= *since || stands_for_hour(r))
            && any(&query.action, &[&r.action])
            && any(&query.address, &[&r.address])
            && query.request_id.as_ref().is_none_or(is_request)
            && query
                .table
                .as_deref()
                .is_none_or(|wanted| is_table(wanted, r) || changes_table(wanted))
    }
}

fn is_table(wanted: &str, record: &AuditRecord) -> bool {
    let names = record.schema.as_deref().zip(record.table.as_deref());
    let in_share = |(schema, table)| {
        let share = record.share.as_deref().unwrap_or_default();
        is_qualified(wanted, share, schema, table)
    };
    names.is_some_and(in_share) || is_source(wanted, record)
}

/// The table of a share is matched by its source only if that is given in full.
fn is_source(wanted: &str, record: &AuditRecord) -> bool {
    let full = Source::normalised(wanted);
    let Some(source) = &record.source else {
        return false;
    };
    if source.starts_with("s3://") || full.starts_with("s3://") {
        return *source == full || record.location == Some(full);
    }
    match source.splitn(3, '/').collect::<Vec<_>>()[..] {
        [warehouse, namespace, table] => {
            is_qualified(wanted, warehouse, namespace, table)
                && (record.share.is_none() || !is_named(wanted, namespace, table))
        }
        _ => false,
    }
}

/// As [`is_named`], also with a share or a warehouse in front.
fn is_qualified(wanted: &str, outer: &str, schema: &str, table: &str) -> bool {
    let mut separators = wanted.match_indices(['.', '/']);
    let is_rest = |rest: &str| !same(rest, table) && is_named(rest, schema, table);
    is_named(wanted, schema, table)
        || separators.any(|(at, _)| same(&wanted[..at], outer) && is_rest(&wanted[at + 1..]))
}

/// Whether a user or a recipient got a table's rows, files or credentials.
pub(super) fn is_read(record: &AuditRecord) -> bool {
    let is_of_recipient = matches!(record.event, AuditEvent::Query | AuditEvent::Read)
        && record.recipient.is_some()
        && record.method != "HEAD"
        && record.http_status.is_some_and(|status| status < 400);
    is_of_recipient || record.through.is_some()
}

fn stands_for_hour(record: &AuditRecord) -> bool {
    record.through.as_ref().is_some_and(|through| through != "preview")
}

/// `text` is in lower case.
fn has_text(record: &AuditRecord, text: &str) -> bool {
    let r = record;
    let has = |field: &str| field.to_lowercase().contains(text);
    let fields = [&r.detail, &r.reason, &r.action, &r.path, &r.resource, &r.source, &r.user];
    text.is_empty()
        || fields.into_iter().flatten().any(|field| has(field))
        || r.changes.iter().any(|change| has_value(&serde_json::json!(change), &has))
}

fn has_value(json: &serde_json::Value, has: &dyn Fn(&str) -> bool) -> bool {
    match json {
        serde_json::Value::String(text) => has(text),
        serde_json::Value::Array(items) => items.iter().any(|item| has_value(item, has)),
        // The keys of masks and properties are users' names.
        serde_json::Value::Object(fields) => {
            fields.iter().any(|(name, value)| has(name) || has_value(value, has))
        }
        _ => false,
    }
}

fn is_named(wanted: &str, schema: &str, table: &str) -> bool {
    let mut separators = wanted.match_indices(['.', '/']);
    same(wanted, table)
        || separators.any(|(at, _)| same(&wanted[..at], schema) && same(&wanted[at + 1..], table))
}

pub(super) fn same(a: &str, b: &str) -> bool {
    if a.is_ascii() && b.is_ascii() {
        a.eq_ignore_ascii_case(b)
    } else {
        a.to_lowercase() == b.to_lowercase()
    }
}

fn parse_time(name: &str, text: &str, now_ms: u64) -> Result<u64, String> {
    let date = || times::parse_date(text);
    let ago = || Some(now_ms.saturating_sub(times::millis(parse_duration(text).ok()?)));
    times::parse(text).or_else(date).or_else(ago).ok_or_else(|| {
        format!("{name}: '{text}' is not a time: write 2026-01-31T09:00:00Z, 2026-01-31, or a duration before now such as 7d")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_795_132_800_000;

    #[test]
    fn times_are_absolute_or_relative() {
        assert_eq!(parse_time("since", "2026-11-20", 0), Ok(NOW));
        assert_eq!(parse_time("since", "2026-11-20T01:00:00+01:00", 0), Ok(NOW));
        assert_eq!(parse_time("since", "1h", NOW), Ok(NOW - 3_600_000));
        assert!(parse_time("since", "last week", NOW).is_err());
    }

    #[test]
    fn tables_match_with_or_without_their_schema() {
        let record = AuditRecord {
            schema: Some("Sales".to_owned()),
            table: Some("a.b".to_owned()),
            ..AuditRecord::default()
        };
        for wanted in ["A.B", "sales.a.b", "sales/a.b"] {
            assert!(is_table(wanted, &record), "{wanted}");
        }
        for other in ["b", "sales", "hr.a.b", ""] {
            assert!(!is_table(other, &record), "{other}");
        }
    }

    #[test]
    fn tables_match_by_the_names_that_lists_show() {
        let text = |text: &str| Some(text.to_owned());
        let of_user = AuditRecord {
            source: text("lake/hr.eu/pay"),
            location: text("s3://lake/1"),
            ..AuditRecord::default()
        };
        let of_recipient = AuditRecord {
            share: text("my.share"),
            schema: text("s"),
            table: text("t"),
            ..of_user.clone()
        };
        for (wanted, expected) in [
            ("lake/hr.eu/pay", (true, true)),
            ("lake.hr.eu.pay", (true, true)),
            ("s3a://lake/1/", (true, true)),
            ("hr.eu.pay", (true, false)),
            ("pay", (true, false)),
            ("my.share.s.t", (false, true)),
            ("my.share.t", (false, false)),
            ("other.s.t", (false, false)),
        ] {
            let found = (is_table(wanted, &of_user), is_table(wanted, &of_recipient));
            assert_eq!(found, expected, "{wanted}");
        }
    }
}
