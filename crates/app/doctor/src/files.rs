//! A data file, read as Parquet readers do: its size by HEAD, then its end by a range.

use crate::api::Session;
use crate::http::{self, Failure, send};
use crate::{Check, Run, network};
use lakeport_admin_api::Finding;
use lakeport_diagnostics::{Advice, Code};
use lakeport_http::is_holder_host;
use reqwest::StatusCode;
use reqwest::header::{CONTENT_LENGTH, RANGE};
use std::collections::HashMap;
use url::{Origin, Url};

/// The last bytes of a Parquet file, with a plain and with an encrypted footer.
const MAGIC: [&[u8]; 2] = [b"PAR1", b"PARE"];
const FORWARD_RANGES: &str = "have the proxy forward HEAD requests and the Range header, and turn its cache and compression off: \
                              compare with `lakeport admin lb-config haproxy|nginx ALIAS`";

/// The hosts that were checked, and whether each can be reached. File URLs may name other hosts than the endpoint.
pub(crate) struct Hosts(HashMap<Origin, bool>);

impl Hosts {
    pub(crate) fn new(endpoint: &Url) -> Self {
        Self([(endpoint.origin(), true)].into())
    }
}

/// The kinds of file that Delta Sharing clients download. A proxy may treat them differently, since their paths differ.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Stored,
    Rewritten,
    StoredVector,
    GeneratedVector,
}

impl Kind {
    pub(crate) fn of(url: &str, is_vector: bool) -> Self {
        match (is_vector, url.contains("/_lakeport/")) {
            (false, false) => Self::Stored,
            (false, true) => Self::Rewritten,
            (true, false) => Self::StoredVector,
            (true, true) => Self::GeneratedVector,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Stored => "a data file",
            Self::Rewritten => "a rewritten data file",
            Self::StoredVector => "a deletion vector",
            Self::GeneratedVector => "a generated deletion vector",
        }
    }
}

/// Returns whether files can be requested from the host of a URL.
pub(crate) async fn check_origin(
    session: &Session<'_>,
    check: Check<'_>,
    url: &Url,
    hosts: &mut Hosts,
    run: &mut Run<'_>,
) -> bool {
    if (session.profile.endpoint.scheme(), url.scheme()) == ("https", "http") {
        let message = format!(
            "file URLs use plain HTTP ({}), although the endpoint has TLS",
            url.origin().ascii_serialization()
        );
        let endpoint = &session.profile.endpoint.origin().ascii_serialization();
        let remedy = format!(
            "tell the store its address: lakeport admin config set ALIAS delta_sharing.endpoint {endpoint}. With \
             delta_sharing.urls set to direct, the nodes need TLS too"
        );
        run.add(check.failed(message, remedy).with_code(Code::PlainHttpFileUrls { endpoint }));
        return false;
    }
    let is_reachable = match hosts.0.get(&url.origin()) {
        Some(known) => *known,
        None => network::check_host(url, run).await,
    };
    hosts.0.insert(url.origin(), is_reachable);
    let origin = url.origin().ascii_serialization();
    if !is_reachable {
        let remedy = if url.domain().is_some_and(is_holder_host) {
            "publish that name in DNS and allow it in firewalls; or keep this recipient at one host with `lakeport recipient \
             update ALIAS/RECIPIENT --endpoint URL`"
        } else {
            "make that host reachable, set delta_sharing.endpoint to the profile's address, or set delta_sharing.urls to \
             balanced, with `lakeport admin config set ALIAS NAME VALUE`"
        };
        let finding = check.failed(format!("file URLs name {origin}, which can't be used"), remedy);
        run.add(finding.with_code(Code::FileHostUnreachable));
        return false;
    }
    true
}

pub(crate) async fn check_read(
    session: &Session<'_>,
    check: Check<'_>,
    kind: Kind,
    url: &str,
    size: u64,
    hosts: &mut Hosts,
    run: &mut Run<'_>,
) {
    let url = Url::parse(url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let Some(url) = url else {
        let finding = check.failed("a file's URL is not an HTTP URL", network::SET_ENDPOINT);
        run.add(finding.with_code(Code::InvalidFileUrl));
        return;
    };
    if !check_origin(session, check, &url, hosts, run).await {
        return;
    }
    let origin = url.origin().ascii_serialization();
    let finding = read(session, check, kind, &url, size).await;
    run.add(finding.unwrap_or_else(|failure| {
        let remedy = match (failure.status(), failure.is_from_server()) {
            (Some(403), true) => {
                "the signature covers the host, path and query, so the proxy must not change them (nginx: \
                 `proxy_set_header Host $http_host;`, and no path in `proxy_pass`)"
            }
            (Some(404), true) => {
                "the table lists a file that was deleted: restore the file, or drop it from the table (FSCK REPAIR TABLE in \
                 Spark). --delete-protection on prevents this"
            }
            (Some(416), true) => "the file is shorter than the table says: restore it",
            _ => failure.remedy(),
        };
        let message = format!("{} at {origin} can't be read: {failure}", kind.name());
        failure.classify(check.failed(message, remedy))
    }));
}

async fn read(
    session: &Session<'_>,
    check: Check<'_>,
    kind: Kind,
    url: &Url,
    size: u64,
) -> Result<Finding, Failure> {
    let range = format!("bytes={}-{}", size.saturating_sub(4), size.saturating_sub(1));
    let response = send(session.client.get(url.clone()).header(RANGE, range)).await?;
    if response.status() != StatusCode::PARTIAL_CONTENT {
        return Ok(check.failed(
            "a ranged GET returned the whole file, which Parquet readers can't use",
            FORWARD_RANGES,
        ));
    }
    if matches!(kind, Kind::StoredVector | Kind::GeneratedVector) {
        http::body(response).await?;
        return Ok(check.ok(format!("a ranged GET of {} works", kind.name())));
    }
    if !MAGIC.contains(&&http::body(response).await?[..]) {
        let remedy = "restore the file if it was overwritten, which --delete-protection on prevents; else turn the proxy's cache off";
        return Ok(
            check.failed("a data file does not end as a Parquet file of its listed size", remedy)
        );
    }
    let head = send(session.client.head(url.clone())).await.ok();
    let length = head
        .and_then(|head| head.headers().get(CONTENT_LENGTH)?.to_str().ok()?.parse::<u64>().ok());
    Ok(if length == Some(size) {
        check.ok(format!("HEAD and a ranged GET of {} work", kind.name()))
    } else {
        check.warning(
            Advice::ClientCannotRead,
            "a HEAD request does not return a data file's size",
            FORWARD_RANGES,
        )
    })
}
