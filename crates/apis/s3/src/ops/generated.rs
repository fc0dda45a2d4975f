//! GetObject and HeadObject of the files that are no objects: the metadata, manifests and copies of a shared table, and of a Delta
//! table that the catalog serves as an Iceberg table.

use crate::access::S3Caller;
use crate::api::Operations;
use crate::convert::body::Exclusive;
use crate::convert::{etag, names, signed, timestamp};
use crate::error::from_engine;
use futures::StreamExt;
use http::HeaderMap;
use http::header::USER_AGENT;
use lakeport_checksum::s3::Md5;
use lakeport_gateway::{
    EntryFile, GeneratedFile, Grant, Principal, split_entry_file, split_generated,
};
use lakeport_iam::Action;
use lakeport_object::{Error, GetRequest};
use lakeport_types::{ByteRange, ErrorClass, TimestampMs};
use s3s::dto::{GetObjectOutput, HeadObjectOutput, StreamingBlob};
use s3s::{S3Error, S3Result, s3_error};

/// The requested part of a generated file.
pub(super) struct Generated {
    file: GeneratedFile,
    range: ByteRange,
    head: HeadObjectOutput,
}

/// Returns `None` unless `key` is that of such a file. If it stands for an object, `request` gets that object's key.
pub(super) async fn find(
    api: &Operations,
    s3_caller: &S3Caller,
    key: &str,
    request: &mut GetRequest<'_>,
    headers: &HeaderMap,
) -> S3Result<Option<Generated>> {
    let agent = || headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok()).unwrap_or("");
    let S3Caller { principal, context } = s3_caller;
    let file = if let Principal::TableReader(grant) = principal {
        if split_generated(key).is_none() {
            return Ok(None);
        }
        api.gateway.generated_file(grant, key, agent()).await.map_err(refusal)?
    } else if split_entry_file(key).is_some() && request.version_id.is_none() {
        let bucket = request.bucket.name.as_str();
        let found = api.gateway.entry_file(principal, context, bucket, key, agent()).await;
        match found.map_err(refusal_for_users)? {
            Some(EntryFile::Generated(file)) => file,
            Some(EntryFile::Stored(key)) => {
                request.key = names::key(&key)?;
                return Ok(None);
            }
            None => return Ok(None),
        }
    } else {
        return Ok(None);
    };
    let (size, tag) = match &file {
        GeneratedFile::Metadata(bytes) => (bytes.len() as u64, etag(&Md5::digest(bytes).to_hex())),
        GeneratedFile::Copy { file, etag: tag } => (file.size(), etag(tag)),
    };
    let mut head = HeadObjectOutput {
        accept_ranges: Some("bytes".to_owned()),
        content_type: Some("binary/octet-stream".to_owned()),
        e_tag: Some(tag),
        // The same on every node.
        last_modified: Some(timestamp(TimestampMs(0))),
        ..HeadObjectOutput::default()
    };
    let range = request.range.map(|range| range.resolve(size)).transpose().map_err(from_engine)?;
    head.content_range =
        range.map(|range| format!("bytes {}-{}/{size}", range.start, range.end - 1));
    let range = range.unwrap_or(ByteRange::all(size));
    head.content_length = Some(signed(range.len()));
    Ok(Some(Generated { file, range, head }))
}

fn refusal_for_users(class: ErrorClass) -> S3Error {
    if class == ErrorClass::Forbidden {
        return s3_error!(
            AccessDenied,
            "Reading a Delta table as an Iceberg table needs permission to read all its files."
        );
    }
    refusal(class)
}

fn refusal(class: ErrorClass) -> S3Error {
    match class {
        ErrorClass::Forbidden | ErrorClass::Unauthenticated => {
            s3_error!(AccessDenied, "The file is not part of the shared table.")
        }
        ErrorClass::NotFound => s3_error!(
            NoSuchKey,
            "This file of the table can no longer be generated. Load the table again."
        ),
        ErrorClass::InvalidInput => s3_error!(
            InvalidRequest,
            "Clients built on iceberg-rust, such as DataFusion, would read the partition columns of this Delta table as \
             nulls. Use a Delta client, or another Iceberg client such as PyIceberg, DuckDB or ClickHouse."
        ),
        _ => from_engine(Error::Unavailable { what: "the table can't be read now".to_owned() }),
    }
}

impl Generated {
    pub(super) fn into_head(self) -> HeadObjectOutput {
        self.head
    }

    pub(super) async fn into_get(
        self,
        api: &Operations,
        s3_caller: &S3Caller,
    ) -> S3Result<GetObjectOutput> {
        let Self { file, range, head } = self;
        metrics::counter!("lakeport_s3_bytes_total", "direction" => "out").increment(range.len());
        let body = match file {
            GeneratedFile::Metadata(bytes) => {
                let at = |n: u64| usize::try_from(n).unwrap_or(usize::MAX);
                let part = Ok::<_, std::io::Error>(bytes.slice(at(range.start)..at(range.end)));
                StreamingBlob::wrap(Exclusive::new(futures::stream::iter([part])))
            }
            GeneratedFile::Copy { file, .. } => {
                let body = file.download(range, true).await;
                let body = body.map_err(|class| match class {
                    ErrorClass::InvalidInput => refusal(ErrorClass::NotFound),
                    class => refusal(class),
                })?;
                let (bucket, key) = file.source();
                StreamingBlob::wrap(Exclusive::new(match &s3_caller.principal {
                    Principal::TableReader(grant) => {
                        let grant = Grant { client: s3_caller.context.source_ip, ..*grant };
                        api.gateway.watch_shared_file(body, grant, bucket, key).left_stream()
                    }
                    _ => {
                        let allowed = s3_caller.allowed(Action::GetObject, bucket, key);
                        api.gateway.watch_request(body, allowed).right_stream()
                    }
                }))
            }
        };
        Ok(GetObjectOutput {
            body: Some(body),
            accept_ranges: head.accept_ranges,
            content_length: head.content_length,
            content_range: head.content_range,
            content_type: head.content_type,
            e_tag: head.e_tag,
            last_modified: head.last_modified,
            ..GetObjectOutput::default()
        })
    }
}
