//! GetObject and HeadObject of a shared table's files that are no objects: metadata, manifests and copies.

use crate::access::S3Caller;
use crate::api::Operations;
use crate::convert::body::Exclusive;
use crate::convert::{etag, signed, timestamp};
use crate::error::from_engine;
use http::HeaderMap;
use http::header::USER_AGENT;
use lakeport_checksum::s3::Md5;
use lakeport_gateway::{GeneratedFile, Grant, Principal, split_generated};
use lakeport_object::{Error, RangeSpec};
use lakeport_types::{ByteRange, ErrorClass, TimestampMs};
use s3s::dto::{GetObjectOutput, HeadObjectOutput, StreamingBlob};
use s3s::{S3Error, S3Result, s3_error};

/// The requested part of a generated file.
pub(super) struct Generated {
    file: GeneratedFile,
    range: ByteRange,
    grant: Grant,
    head: HeadObjectOutput,
}

/// `None` unless a recipient asks for such a file.
pub(super) async fn find(
    api: &Operations,
    s3_caller: &S3Caller,
    key: &str,
    range: Option<RangeSpec>,
    headers: &HeaderMap,
) -> S3Result<Option<Generated>> {
    let (Principal::TableReader(grant), Some(_)) = (&s3_caller.principal, split_generated(key))
    else {
        return Ok(None);
    };
    let agent = headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok());
    let generated = api.gateway.generated_file(grant, key, agent.unwrap_or_default()).await;
    let file = generated.map_err(refusal)?;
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
    let range = range.map(|range| range.resolve(size)).transpose().map_err(from_engine)?;
    head.content_range =
        range.map(|range| format!("bytes {}-{}/{size}", range.start, range.end - 1));
    let range = range.unwrap_or(ByteRange::all(size));
    head.content_length = Some(signed(range.len()));
    let grant = Grant { client: s3_caller.context.source_ip, ..*grant };
    Ok(Some(Generated { file, range, grant, head }))
}

fn refusal(class: ErrorClass) -> S3Error {
    match class {
        ErrorClass::Forbidden | ErrorClass::Unauthenticated => {
            s3_error!(AccessDenied, "The file is not part of the shared table.")
        }
        ErrorClass::NotFound => s3_error!(
            NoSuchKey,
            "This file of the shared table can no longer be generated. Load the table again."
        ),
        ErrorClass::InvalidInput => s3_error!(
            InvalidRequest,
            "Clients built on iceberg-rust, such as DataFusion, would read the partition columns of this Delta table as \
             nulls. Use Delta Sharing, or another Iceberg client such as PyIceberg, DuckDB or ClickHouse."
        ),
        _ => from_engine(Error::Unavailable {
            what: "the shared table can't be read now".to_owned(),
        }),
    }
}

impl Generated {
    pub(super) fn into_head(self) -> HeadObjectOutput {
        self.head
    }

    pub(super) async fn into_get(self, api: &Operations) -> S3Result<GetObjectOutput> {
        let Self { file, range, grant, head } = self;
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
                StreamingBlob::wrap(Exclusive::new(
                    api.gateway.watch_shared_file(body, grant, bucket, key),
                ))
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
