//! S3's names of events, and its message format.

use lakeport_proto::index::{Change, ChangeKind};
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::macros::format_description;

/// The last two are MinIO's, and no wildcard includes them: S3 has no event for a lock.
const NAMES: [(ChangeKind, &str); 11] = [
    (ChangeKind::Put, "s3:ObjectCreated:Put"),
    (ChangeKind::Copy, "s3:ObjectCreated:Copy"),
    (ChangeKind::Complete, "s3:ObjectCreated:CompleteMultipartUpload"),
    (ChangeKind::Delete, "s3:ObjectRemoved:Delete"),
    (ChangeKind::Marker, "s3:ObjectRemoved:DeleteMarkerCreated"),
    (ChangeKind::Expired, "s3:LifecycleExpiration:Delete"),
    (ChangeKind::ExpiredMarker, "s3:LifecycleExpiration:DeleteMarkerCreated"),
    (ChangeKind::PutTags, "s3:ObjectTagging:Put"),
    (ChangeKind::DeleteTags, "s3:ObjectTagging:Delete"),
    (ChangeKind::Retention, "s3:ObjectCreated:PutRetention"),
    (ChangeKind::LegalHold, "s3:ObjectCreated:PutLegalHold"),
];
const LOCKS: u32 = ChangeKind::Retention.bit() | ChangeKind::LegalHold.bit();

/// Events that never occur here, and that clients ask for by default beside others. A form's upload is a `Put`.
const SILENT: [&str; 2] = ["s3:ObjectAccessed:", "s3:ObjectCreated:Post"];

/// The bits of the kinds that these names stand for. Fails if a name is unknown, or none of the
/// events can occur.
pub fn parse_kinds<'a>(names: impl IntoIterator<Item = &'a str>) -> Result<u32, String> {
    let advice = "use s3:ObjectCreated:*, s3:ObjectRemoved:*, s3:ObjectTagging:* or s3:LifecycleExpiration:*";
    let mut kinds = 0;
    for wanted in names {
        let found = NAMES.iter().filter(|(kind, name)| match wanted.strip_suffix(":*") {
            Some(family) => {
                name.rsplit_once(':').is_some_and(|(own, _)| own == family)
                    && kind.bit() & LOCKS == 0
            }
            None => *name == wanted,
        });
        match found.fold(0, |bits, (kind, _)| bits | kind.bit()) {
            0 if !SILENT.iter().any(|silent| wanted.starts_with(silent)) => {
                return Err(format!("The event '{wanted}' is not supported: {advice}."));
            }
            bits => kinds |= bits,
        }
    }
    match kinds {
        0 => {
            Err(format!("None of these events can occur, since reads are not reported: {advice}."))
        }
        _ => Ok(kinds),
    }
}

/// The name with its `s3:`; empty if the change is no event.
pub fn name_of(kind: ChangeKind) -> &'static str {
    NAMES.iter().find(|(known, _)| *known == kind).map_or("", |(_, name)| name)
}

/// UTC with milliseconds.
pub fn print_time(ms: u64) -> String {
    let form =
        format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:3]Z");
    let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(ms) * 1_000_000);
    time.ok().and_then(|time| time.format(form).ok()).unwrap_or_default()
}

/// An element of `Records`, as S3 writes it.
pub fn record(change: &Change, rule_id: &str, region: &str) -> Value {
    let key: String = url::form_urlencoded::byte_serialize(change.key.as_bytes()).collect();
    let mut object =
        json!({ "key": key.replace("%2F", "/"), "sequencer": format!("{:016X}", change.order) });
    if change.kind().is_creation() {
        (object["size"], object["eTag"]) = (change.size.into(), change.etag.as_str().into());
    }
    if !change.version_id.is_empty() {
        object["versionId"] = change.version_id.as_str().into();
    }
    json!({
        "eventVersion": "2.1",
        "eventSource": "aws:s3",
        "awsRegion": region,
        "eventTime": print_time(change.stamp_ms),
        "eventName": name_of(change.kind()).trim_start_matches("s3:"),
        "userIdentity": { "principalId": change.principal },
        "requestParameters": {},
        "responseElements": {},
        "s3": {
            "s3SchemaVersion": "1.0",
            "configurationId": rule_id,
            "bucket": { "name": change.bucket, "arn": format!("arn:aws:s3:::{}", change.bucket) },
            "object": object,
        },
    })
}
