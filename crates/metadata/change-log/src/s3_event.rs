//! S3's names of events, and its message format.

use lakeport_proto::index::{Change, ChangeKind};
use lakeport_types::RequestId;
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
        let wanted = match wanted {
            "s3:ObjectCreated:PutTagging" => name_of(ChangeKind::PutTags),
            "s3:ObjectCreated:DeleteTagging" => name_of(ChangeKind::DeleteTags),
            other => other,
        };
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

/// What a record says beside the change.
#[derive(Clone, Copy, Debug, Default)]
pub struct Context<'a> {
    pub rule_id: &'a str,
    pub region: &'a str,
    pub bucket_owner: &'a str,
}

/// The address of the server's own changes, and of those that were logged without one. Parsers require an address.
const OWN_ADDRESS: &str = "127.0.0.1";

/// An element of `Records` as S3 writes it, with the fields that MinIO adds.
pub fn record(change: &Change, context: Context<'_>) -> Value {
    let source = change.source.clone().unwrap_or_default();
    let address = if source.address.is_empty() { OWN_ADDRESS } else { &source.address };
    json!({
        "eventVersion": "2.1",
        "eventSource": "aws:s3",
        "awsRegion": context.region,
        "eventTime": print_time(change.stamp_ms),
        "eventName": name_of(change.kind()).trim_start_matches("s3:"),
        "userIdentity": { "principalId": change.principal },
        "requestParameters": {
            "sourceIPAddress": address,
            "principalId": change.principal,
            "region": context.region,
        },
        "responseElements": {
            "x-amz-request-id": RequestId(source.id).to_string(),
            "x-amz-id-2": source.node.to_string(),
        },
        "s3": {
            "s3SchemaVersion": "1.0",
            "configurationId": context.rule_id,
            "bucket": {
                "name": change.bucket,
                "ownerIdentity": { "principalId": context.bucket_owner },
                "arn": format!("arn:aws:s3:::{}", change.bucket),
            },
            "object": object(change),
        },
        "source": { "host": address, "port": "", "userAgent": source.user_agent },
    })
}

fn object(change: &Change) -> Value {
    let key = encoded(&change.key).replace("%2F", "/");
    let mut object = json!({ "key": key, "sequencer": format!("{:016X}", change.order) });
    let is_described = change.source.is_some() && change.kind().leaves_an_object();
    if is_described || change.kind().is_creation() {
        (object["size"], object["eTag"]) = (change.size.into(), change.etag.as_str().into());
    }
    if !change.version_id.is_empty() {
        object["versionId"] = change.version_id.as_str().into();
    }
    if is_described {
        let mut metadata = json!({ "content-type": "binary/octet-stream" });
        for header in &change.headers {
            metadata[&header.name] = header.value.as_str().into();
        }
        for entry in &change.user_metadata {
            metadata[format!("X-Amz-Meta-{}", capitalised(&entry.name))] =
                entry.value.as_str().into();
        }
        object["contentType"] = metadata["content-type"].clone();
        object["userMetadata"] = metadata;
    }
    object
}

/// Gives a record MinIO's values where they differ from S3's.
pub fn to_minio(record: &mut Value, change: &Change) {
    record["eventVersion"] = "2.0".into();
    record["eventSource"] = "minio:s3".into();
    record["eventName"] = match change.kind() {
        ChangeKind::PutTags => "s3:ObjectCreated:PutTagging",
        ChangeKind::DeleteTags => "s3:ObjectCreated:DeleteTagging",
        ChangeKind::Expired => name_of(ChangeKind::Delete),
        ChangeKind::ExpiredMarker => name_of(ChangeKind::Marker),
        kind => name_of(kind),
    }
    .into();
    record["s3"]["object"]["key"] =
        encoded(&change.key).replace('*', "%2A").replace("%7E", "~").into();
}

fn encoded(key: &str) -> String {
    url::form_urlencoded::byte_serialize(key.as_bytes()).collect()
}

/// A header's name as Go writes it.
fn capitalised(name: &str) -> String {
    let before = std::iter::once('-').chain(name.chars());
    name.chars()
        .zip(before)
        .map(|(c, before)| if before == '-' { c.to_ascii_uppercase() } else { c })
        .collect()
}
