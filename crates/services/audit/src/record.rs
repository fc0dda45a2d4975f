//! Turns an event into a record: looks up names, and leaves out what may be a secret.

use crate::{changes, times};
use lakeport_admin_api::{AuditEvent, AuditOutcome, AuditPurpose, AuditRecord, ColumnExposure};
use lakeport_gateway::TOKEN_PREFIX;
use lakeport_gateway::audit::{
    Api, Columns, Event, Exposure, Kind, Listing, Purpose, Source, Through, decode_query_id,
    is_doctor_token,
};
use lakeport_iam::Action;
use lakeport_metadata::control::{ControlView, SharedTable};
use lakeport_types::RequestId;
use percent_encoding::percent_decode_str;
use quick_cache::sync::Cache;
use std::collections::HashMap;
use std::time::Duration;
use uuid::Uuid;

/// Names that are remembered for IDs whose rows are deleted before a request is recorded.
const NAMES_REMEMBERED: usize = 16_384;
/// Longest name that a client may put into a record.
const NAME_BYTES_MAX: usize = 256;
/// Longest other text.
const TEXT_BYTES_MAX: usize = 2_048;
/// Path parameters whose values may be secrets.
const SECRET_PARAMETERS: [&str; 4] = ["code", "token", "secret", "query"];
/// Text with the prefix of a bearer token and at least this length is taken for one that was pasted in the wrong place.
const TOKEN_BYTES_MIN: usize = 32;

/// What an ID stands for.
#[derive(Clone)]
enum Named {
    Share(String),
    Table {
        schema: String,
        name: String,
        source: Option<Source>,
        is_volume: bool,
    },
    /// Only a token of a share has a description here, since it has no other name.
    Token {
        recipient: Uuid,
        description: Option<String>,
    },
    Recipient(Option<String>),
}

/// The names that this node has seen.
pub(crate) struct Names(Cache<Uuid, Named>);

impl Names {
    pub(crate) fn new() -> Self {
        Self(Cache::new(NAMES_REMEMBERED))
    }
}

pub(crate) struct Builder<'a> {
    node: u64,
    /// Control state now, and when the batch began: a share may have been removed since. Empty while it is unavailable.
    views: Vec<&'a ControlView>,
    names: &'a Names,
    /// Each ID is looked up once in a batch.
    seen: HashMap<Uuid, Option<Named>>,
}

impl<'a> Builder<'a> {
    pub(crate) fn new(node: u64, views: Vec<&'a ControlView>, names: &'a Names) -> Self {
        Self { node, views, names, seen: HashMap::new() }
    }

    pub(crate) fn build(&mut self, kind: Kind, mut event: Event) -> AuditRecord {
        let outcome = outcome(kind, &event);
        let mut record = AuditRecord {
            id: id_of(&event),
            time: times::print(event.time_ms),
            node: self.node,
            event: event_of(kind),
            api: api_of(&event).to_owned(),
            action: action_of(&event).map(str::to_owned),
            http_status: event.status,
            method: cut(event.method.to_string(), NAME_BYTES_MAX),
            version: event.version,
            request_id: RequestId(event.request_id).to_string(),
            bytes: event.bytes,
            latency_ms: millis(event.latency),
            first_byte_ms: event.first_byte.map(millis),
            address: event.address.map(|address| address.to_string()),
            share: event.share.clone().map(|name| cut(name, NAME_BYTES_MAX)),
            ..AuditRecord::default()
        };
        describe_path(&event, &mut record);
        self.name_table(&event, &mut record);
        self.name_recipient(&event, &mut record);
        record.outcome = outcome.clone();
        // A request that failed gave access to nothing.
        let is_answered = event.status.is_none_or(|status| status < 400);
        if let Some(columns) = event.columns.take().filter(|_| is_answered) {
            set_columns(*columns, &mut record);
        }
        if is_answered {
            describe_read(&event, &mut record);
            describe_listing(&event, &mut record);
        }
        record.purpose = purpose_of(&event);
        self.name_key(&mut event, &mut record);
        changes::describe(&event, &mut record);
        if outcome != AuditOutcome::Success {
            record.reason = event.reason.map(|reason| cut(reason, TEXT_BYTES_MAX));
        }
        if let Some(denial) = event.denial.filter(|_| outcome == AuditOutcome::Denied) {
            record.reason = Some(format!("{}: {}", denial.action, denial.reason));
            record.resource = Some(cut(denial.resource, TEXT_BYTES_MAX));
        }
        record.principal = event.principal;
        record.access_key = event.access_key;
        record.user_agent = Some(event.user_agent).filter(|text| !text.is_empty());
        let details = record.detail.take().into_iter().chain([event.detail]);
        let detail = Vec::from_iter(details.filter(|text| !text.is_empty())).join("; ");
        record.detail = Some(cut(detail, TEXT_BYTES_MAX)).filter(|text| !text.is_empty());
        record
    }

    /// Names the owner of an access key with which a request was refused.
    fn name_key(&self, event: &mut Event, record: &mut AuditRecord) {
        if let Some((key, why)) = event.refused_key.take()
            && event.access_key.is_none()
            && record.outcome != AuditOutcome::Success
        {
            event.access_key = Some(key);
            record.detail = Some(why.to_owned());
        }
        if let (None, Some(key)) = (&event.principal, &event.access_key) {
            record.user = self.views.iter().find_map(|view| view.access_key(key).ok()??.user);
        }
    }

    fn look_up(&mut self, id: Uuid, find: impl Fn(&ControlView) -> Option<Named>) -> Option<Named> {
        let views = &self.views;
        let names = &self.names.0;
        let named = self.seen.entry(id).or_insert_with(|| {
            let found = views.iter().copied().find_map(find);
            let found = found.inspect(|named| names.insert(id, named.clone()));
            found.or_else(|| names.get(&id))
        });
        named.clone()
    }

    fn name_table(&mut self, event: &Event, record: &mut AuditRecord) {
        let Some(grant) = event.grant.filter(|_| matches!(event.api, Api::File | Api::S3)) else {
            self.correct_names(event, record);
            // A query counts for its share, even if that was removed before this record was made.
            if event.listing.is_some() && record.share_id.is_none() {
                record.share_id = event.share_id.map(|id| id.to_string());
            }
            return;
        };
        let share = grant.share_id;
        let table = grant.table_id;
        record.share_id = Some(share.to_string());
        let find = |view: &ControlView| Some(Named::Share(view.share_by_id(share).ok()??.name));
        if let Some(Named::Share(name)) = self.look_up(share, find) {
            record.share = Some(name);
        }
        let find = |view: &ControlView| {
            if let Some(at) = view.table_by_id(table).ok()? {
                return Some(named(view, view.table(share, &at.schema, &at.name).ok()??));
            }
            let at = view.volume_by_id(table).ok()??;
            let volume = view.volume(share, &at.schema, &at.name).ok()??;
            Some(Named::Table {
                source: Some(Source::folder(&volume.bucket, &volume.location)),
                schema: volume.schema,
                name: volume.name,
                is_volume: true,
            })
        };
        set_table(self.look_up(table, find), record);
        let (query, version) = decode_query_id(grant.query_id);
        record.query_id = Some(RequestId(query).to_string());
        record.version = version;
    }

    /// Replaces the names in a path, which may be in any case, by those that the share has.
    fn correct_names(&mut self, event: &Event, record: &mut AuditRecord) -> Option<()> {
        let requested = record.share.as_deref()?;
        let share = self.views.iter().find_map(|view| {
            let by_id = || view.share_by_id(requested.parse().ok()?).ok()?;
            let share = view.share(requested).ok()?.or_else(by_id)?;
            // Not a share that has taken the name since.
            let is_other =
                event.api != Api::Admin && event.share_id.is_some_and(|id| id != share.id);
            (!is_other).then_some(share)
        })?;
        self.names.0.insert(share.id, Named::Share(share.name.clone()));
        (record.share, record.share_id) = (Some(share.name), Some(share.id.to_string()));
        let schema = record.schema.as_deref()?;
        let name = record.table.as_deref()?;
        let find = |view: &&ControlView| view.table(share.id, schema, name).ok()?;
        let mut tables = self.views.iter().filter_map(find);
        let mut table = tables.next()?;
        if table.added.0 > event.time_ms {
            table = tables.next().unwrap_or(table);
        }
        // An Iceberg table may have been renamed since.
        let earliest = self.views.last().copied()?;
        let found = self.look_up(table.id, |_| Some(named(earliest, table.clone())));
        set_table(found, record);
        Some(())
    }

    fn name_recipient(&mut self, event: &Event, record: &mut AuditRecord) {
        let Some(token) = event.token_id.or(event.grant.map(|grant| grant.token_id)) else {
            return;
        };
        let find = |view: &ControlView| {
            let token = view.token(token).ok()??;
            let has_name = token.share.is_some() && !token.description.is_empty();
            let description = has_name.then(|| cut(token.description, NAME_BYTES_MAX));
            Some(Named::Token { recipient: token.recipient, description })
        };
        let recipient = match self.look_up(token, find) {
            Some(Named::Token { recipient, description }) => {
                record.token_description = description;
                Some(recipient)
            }
            _ => {
                let removed = |view: &&ControlView| view.removed_token(token.as_bytes()).ok()?;
                let removed = self.views.iter().find_map(removed);
                removed.map(|token| token.recipient).or(event.recipient_id)
            }
        };
        let name = recipient.and_then(|id| {
            let find = |view: &ControlView| {
                Some(Named::Recipient(match view.recipient(id).ok()? {
                    Some(recipient) => recipient.name,
                    None => view.removed_token(token.as_bytes()).ok()??.name,
                }))
            };
            match self.look_up(id, find)? {
                Named::Recipient(name) => name,
                _ => None,
            }
        });
        record.recipient = Some(name.unwrap_or_else(|| format!("token:{token}")));
        record.recipient_id = recipient.map(|id| id.to_string());
        record.token_id = Some(token.to_string());
    }
}

fn named(view: &ControlView, table: SharedTable) -> Named {
    Named::Table {
        source: Source::named(view, &table.source).ok(),
        schema: table.schema,
        name: table.name,
        is_volume: false,
    }
}

fn set_table(found: Option<Named>, record: &mut AuditRecord) {
    if let Some(Named::Table { schema, name, source, is_volume }) = found {
        (record.schema, record.table) = (Some(schema), Some(name));
        if let Some(source) = source {
            set_source(source, record);
        }
        // A volume may hold the files of a table.
        record.other_columns = is_volume.then_some(ColumnExposure::Visible);
    }
}

fn set_source(source: Source, record: &mut AuditRecord) {
    record.location = source.location.filter(|location| *location != source.name);
    record.source = Some(source.name);
    record.source_id = source.id;
}

fn set_columns(columns: Columns, record: &mut AuditRecord) {
    record.columns = columns.visible;
    record.masked_columns = columns.masked;
    record.withheld_columns = columns.withheld;
    record.other_columns = columns.others.map(|others| match others {
        Exposure::Visible => ColumnExposure::Visible,
        Exposure::Masked => ColumnExposure::Masked,
        Exposure::Withheld => ColumnExposure::Withheld,
    });
}

/// Describes a user's read. The user can get the stored files, which also have dropped and renamed columns.
fn describe_read(event: &Event, record: &mut AuditRecord) {
    let Some(read) = &event.table else { return };
    set_source(Source::clone(&read.source), record);
    record.through = Some(read.through.as_str().to_owned());
    record.other_columns = Some(ColumnExposure::Visible);
    if let (Through::Files, Some((bucket, key))) = (read.through, &event.object)
        && event.method == http::Method::PUT
    {
        record.action = Some(Action::GetObject.as_str().to_owned());
        record.detail = Some(format!("copied from {bucket}/{key}"));
    }
}

fn describe_listing(event: &Event, record: &mut AuditRecord) {
    let Some(listed) = event.listing.as_ref().map(Listing::sums) else { return };
    record.files_listed = Some(listed.n_files);
    record.bytes_listed = Some(listed.bytes);
    record.rows_listed = Some(listed.n_rows);
    record.files_without_row_count = Some(listed.n_files_without_rows);
}

fn purpose_of(event: &Event) -> Option<AuditPurpose> {
    let token = event.token_id.or(event.grant.map(|grant| grant.token_id));
    if token.is_some_and(is_doctor_token) {
        return Some(AuditPurpose::Doctor);
    }
    let is_preview = event.table.as_ref().is_some_and(|read| read.through == Through::Preview);
    let purpose = event.purpose.or(is_preview.then_some(Purpose::Preview))?;
    Some(match purpose {
        Purpose::Preview => AuditPurpose::Preview,
        Purpose::Pending => AuditPurpose::Pending,
        Purpose::NextPage => AuditPurpose::NextPage,
    })
}

/// The parts of an event from which the IDs of its records are made.
#[derive(Clone, Copy)]
pub(crate) struct EventId {
    pub(crate) time_ms: u64,
    pub(crate) request_id: u64,
    pub(crate) part: u32,
}

pub(crate) fn ids_of(event: &Event) -> EventId {
    EventId { time_ms: event.time_ms, request_id: event.request_id, part: event.part }
}

pub(crate) fn id_of(event: &Event) -> String {
    piece_id(ids_of(event), 0)
}

/// Request IDs are random, so with the time they don't repeat. A request's further records get the numbers below its own,
/// so that they are listed after it.
pub(crate) fn piece_id(id: EventId, piece: u32) -> String {
    let EventId { time_ms, request_id, part } = id;
    let number = match (u64::from(part) << 20) + u64::from(piece) {
        0 => request_id,
        offset => request_id.wrapping_sub(1 << 44).wrapping_add(offset),
    };
    format!("{time_ms:012x}{number:016x}")
}

fn event_of(kind: Kind) -> AuditEvent {
    match kind {
        Kind::Admin | Kind::Lock => AuditEvent::Admin,
        Kind::Lifecycle => AuditEvent::Lifecycle,
        Kind::Login => AuditEvent::Login,
        Kind::Query => AuditEvent::Query,
        Kind::Metadata => AuditEvent::Metadata,
        Kind::Read => AuditEvent::Read,
        Kind::Table => AuditEvent::Table,
        Kind::Access => AuditEvent::Access,
    }
}

fn api_of(event: &Event) -> &'static str {
    match event.api {
        Api::S3 if event.login.is_some() => "sts",
        Api::S3 => "s3",
        Api::File => "file",
        Api::Sharing => "sharing",
        Api::IcebergSharing => "iceberg-sharing",
        Api::Catalog if event.path.starts_with("/_unity") => "unity",
        Api::Catalog => "catalog",
        Api::Admin if event.login.is_some_and(|login| login.starts_with("console:")) => "console",
        Api::Admin if event.login.is_some() => "sharing",
        Api::Admin => "admin",
    }
}

fn action_of(event: &Event) -> Option<&'static str> {
    let of_file = (event.api == Api::File).then_some("sharing:GetFile");
    let action = event.action.map(|action| action.as_str());
    event.login.or(of_file).or(action)
}

fn outcome(kind: Kind, event: &Event) -> AuditOutcome {
    match (kind, event.status) {
        _ if event.is_denied() => AuditOutcome::Denied,
        (_, Some(429)) => AuditOutcome::Throttled,
        // An activation link that is wrong, used or expired.
        (Kind::Login, Some(404 | 410)) => AuditOutcome::Denied,
        (Kind::Lifecycle, _) => AuditOutcome::Success,
        (Kind::Admin | Kind::Lock, None | Some(500..)) => AuditOutcome::Unknown,
        (_, Some(400..)) => AuditOutcome::Failed,
        (_, Some(_)) if event.is_complete => AuditOutcome::Success,
        _ => AuditOutcome::Aborted,
    }
}

/// Sets the path, and the names in it. Outside S3 a path is recorded only as far as its route explains it: another one
/// may be a mistyped activation link.
fn describe_path(event: &Event, record: &mut AuditRecord) {
    if event.login.is_some() {
        return;
    }
    if matches!(event.api, Api::S3 | Api::File) {
        record.path = Some(match &event.host_bucket {
            Some(bucket) => format!("/{bucket}{}", event.path),
            None => event.path.clone(),
        });
        return;
    }
    let Some(route) = &event.route else { return };
    let is_about_shares = event.api != Api::Catalog;
    let is_iceberg = event.api == Api::IcebergSharing;
    let mut sent = event.path.split('/').filter(|part| !part.is_empty());
    let mut path = String::new();
    for part in route.split('/').skip(1) {
        let value = sent.next().unwrap_or(part);
        let parameter = part.strip_prefix('{').and_then(|p| p.strip_suffix('}'));
        let is_secret = |name: &&str| {
            name.starts_with('*')
                || SECRET_PARAMETERS.iter().any(|secret| name.starts_with(secret))
                || (value.starts_with(TOKEN_PREFIX)
                    && value.len() >= TOKEN_BYTES_MIN
                    && is_word(value))
        };
        let parameter = parameter.filter(|name| !is_secret(name));
        path.push('/');
        path.push_str(if parameter.is_some() { value } else { part });
        let field = match parameter.filter(|_| is_about_shares) {
            Some("share") => &mut record.share,
            Some("prefix") if is_iceberg => &mut record.share,
            Some("schema" | "namespace") => &mut record.schema,
            Some("table" | "volume") => &mut record.table,
            _ => continue,
        };
        let name = percent_decode_str(value).decode_utf8_lossy();
        *field = Some(cut(name.into_owned(), NAME_BYTES_MAX));
    }
    record.path = Some(path);
}

fn is_word(text: &str) -> bool {
    text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_' || b == b'-')
}

fn cut(mut text: String, bytes_max: usize) -> String {
    text.truncate(text.floor_char_boundary(bytes_max));
    text
}

fn millis(duration: Duration) -> f64 {
    duration.as_micros() as f64 / 1_000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(api: Api, route: Option<&str>, path: &str) -> AuditRecord {
        let event =
            Event { api, route: route.map(Into::into), path: path.to_owned(), ..Event::default() };
        Builder::new(1, Vec::new(), &Names::new()).build(Kind::Metadata, event)
    }

    #[test]
    fn names_come_from_the_route() {
        let route = "/d/shares/{share}/schemas/{schema}/tables/{table}/queries/{query}";
        let found =
            record(Api::Sharing, Some(route), "/d//shares/a%20b/schemas/s/tables/t/queries/xyz");
        assert_eq!(found.share.as_deref(), Some("a b"));
        assert_eq!((found.schema.as_deref(), found.table.as_deref()), (Some("s"), Some("t")));
        let path = "/d/shares/a%20b/schemas/s/tables/t/queries/{query}";
        assert_eq!(found.path.as_deref(), Some(path));
    }

    #[test]
    fn paths_that_may_hold_a_secret_are_left_out() {
        assert_eq!(record(Api::Sharing, None, "/d/activate/secret").path, None);
        let unknown = record(Api::Sharing, Some("/d/{*rest}"), "/d/activate/secret");
        assert_eq!(unknown.path.as_deref(), Some("/d/{*rest}"));
        let path = format!("/tokens/{TOKEN_PREFIX}{}", "a".repeat(40));
        let pasted = record(Api::Admin, Some("/tokens/{id}"), &path);
        assert_eq!(pasted.path.as_deref(), Some("/tokens/{id}"));
    }

    #[test]
    fn outcomes() {
        let of = |kind, status, is_complete| {
            let event = Event { status, is_complete, ..Event::default() };
            outcome(kind, &event).to_string()
        };
        assert_eq!(of(Kind::Admin, None, false), "unknown");
        assert_eq!(of(Kind::Admin, Some(503), true), "unknown");
        assert_eq!(of(Kind::Admin, Some(409), true), "failed");
        assert_eq!(of(Kind::Read, Some(503), true), "failed");
        assert_eq!(of(Kind::Read, Some(206), false), "aborted");
        assert_eq!(of(Kind::Read, Some(206), true), "success");
        assert_eq!(of(Kind::Read, Some(403), true), "denied");
        assert_eq!(of(Kind::Query, Some(429), true), "throttled");
        assert_eq!(of(Kind::Login, Some(404), true), "denied");
    }
}
