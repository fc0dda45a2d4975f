//! Verifies a download against the checksum or the ETag that its store states.
//!
//! A checksum, and the ETag of an unencrypted object of one part, must match. Other ETags are MD5s in some stores only: those
//! of SSE-S3 and of multipart uploads. If one of these does not match, two downloads must agree with each other.

use super::Head;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_checksum::s3::{Algorithm, Hasher, Md5, Md5Digest};
use lakeport_client::ClientError;
use lakeport_client::s3::{PARTS_MAX, Request, S3};
use reqwest::Method;
use std::collections::VecDeque;

/// How often an object is downloaded that does not match.
const DOWNLOADS_MAX: u32 = 3;
/// A larger body is hashed on another thread, so that the other copies go on.
const INLINE_BYTES_MAX: usize = 256 << 10;
/// Requests for the sizes of parts in flight.
const HEADS_AT_ONCE: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Etag,
    Checksum(Algorithm),
}

/// The checksum that a response states for its object.
#[derive(Debug, PartialEq)]
struct Stated {
    kind: Kind,
    digest: Vec<u8>,
    /// The number of parts, if it is a digest of their digests.
    n_parts: Option<u64>,
    /// Whether it has this meaning in every store.
    is_certain: bool,
}

/// How the downloads of one object are verified.
pub(super) struct Check {
    /// `None` if the store states nothing that can be verified.
    stated: Option<Stated>,
    /// Empty unless the digest is one of parts.
    part_sizes: Vec<u64>,
}

enum State {
    Md5(Md5),
    Checksum(Box<Hasher>),
}

/// The digest of a download so far.
pub(super) struct Digest {
    /// The running checksum of the current part, or of all bytes.
    state: Option<State>,
    /// The bytes that each unfinished part still lacks.
    parts_left: VecDeque<u64>,
    /// The digests of the finished parts, one after the other.
    of_parts: Vec<u8>,
}

/// The downloads of one object.
pub(super) struct Attempts {
    name: String,
    digests: Vec<Vec<u8>>,
}

/// Splits `DIGEST` or `DIGEST-PARTS`.
fn split_parts(text: &str) -> Option<(&str, Option<u64>)> {
    let Some((digest, count)) = text.split_once('-') else {
        return Some((text, None));
    };
    let count = count.parse().ok().filter(|count| (1..=PARTS_MAX).contains(count))?;
    Some((digest, Some(count)))
}

impl Stated {
    fn checksum(head: &Head) -> Option<Self> {
        let n_uploaded = split_parts(head.header("etag").trim_matches('"')).and_then(|(_, n)| n);
        Algorithm::ALL.into_iter().find_map(|algorithm| {
            let (digest, n_parts) = split_parts(head.header(algorithm.header()))?;
            let digest = algorithm.parse_base64(digest).ok()?;
            let scope = head.header("x-amz-checksum-type");
            // Some stores leave the number of parts out.
            let is_certain = n_parts.is_some() || n_uploaded.is_none() || !scope.is_empty();
            let n_parts = n_parts.or(n_uploaded.filter(|_| scope == "COMPOSITE"));
            Some(Self { kind: Kind::Checksum(algorithm), digest, n_parts, is_certain })
        })
    }

    fn etag(head: &Head) -> Option<Self> {
        let encryption = head.header("x-amz-server-side-encryption");
        let has_customer_key =
            head.headers.contains_key("x-amz-server-side-encryption-customer-algorithm");
        if has_customer_key || !matches!(encryption, "" | "AES256") {
            return None;
        }
        let (digest, n_parts) = split_parts(head.header("etag").trim_matches('"'))?;
        let digest = Md5Digest::parse_hex(digest).ok()?.0.to_vec();
        let is_certain = encryption.is_empty() && n_parts.is_none();
        Some(Self { kind: Kind::Etag, digest, n_parts, is_certain })
    }
}

/// The sizes of the parts in which an object was uploaded, if its store tells them.
async fn part_sizes(
    s3: &S3,
    get: &Request,
    size: u64,
    n_parts: u64,
) -> Result<Option<Vec<u64>>, ClientError> {
    if n_parts == 1 {
        return Ok(Some(vec![size]));
    }
    let size_of = async |number: u64| {
        let head = get.clone().with_method(Method::HEAD).query("partNumber", &number.to_string());
        match s3.download(&head, None).await {
            Err(error) if error.is_rejection() => Ok(0),
            part => part.map(|part| part.meta.size),
        }
    };
    let first = size_of(1).await?;
    if !(1..size).contains(&first) {
        return Ok(None);
    }
    let last = size_of(n_parts).await?;
    let total = |sizes: &[u64]| sizes.iter().try_fold(0_u64, |sum, part| sum.checked_add(*part));
    let mut sizes: Vec<u64> = (1..n_parts).map(|_| first).chain([last]).collect();
    if total(&sizes) != Some(size) {
        let all = stream::iter(1..=n_parts).map(&size_of);
        sizes = all.buffered(HEADS_AT_ONCE).try_collect().await?;
    }
    Ok(Some(sizes).filter(|sizes| total(sizes) == Some(size)))
}

impl Check {
    /// Prefers a checksum to the ETag. Only a digest of several parts costs requests.
    pub(super) async fn of(s3: &S3, get: &Request, head: &Head) -> Result<Self, ClientError> {
        let trusts_etags = !s3.store().alias().opaque_etags;
        let stated = Stated::checksum(head).or_else(|| Stated::etag(head).filter(|_| trusts_etags));
        // MinIO's folders have ETags that are not those of no bytes.
        let mut stated = stated.filter(|_| head.size > 0);
        let mut sizes = Vec::new();
        if let Some(n_parts) = stated.as_ref().and_then(|stated| stated.n_parts) {
            match Box::pin(part_sizes(s3, get, head.size, n_parts)).await? {
                Some(found) => sizes = found,
                None => stated = None,
            }
        }
        Ok(Self { stated, part_sizes: sizes })
    }

    pub(super) fn start(&self) -> Digest {
        Digest {
            state: self.stated.as_ref().map(|stated| State::new(stated.kind)),
            parts_left: self.part_sizes.iter().copied().collect(),
            of_parts: Vec::new(),
        }
    }
}

impl State {
    fn new(kind: Kind) -> Self {
        match kind {
            Kind::Etag => Self::Md5(Md5::new()),
            Kind::Checksum(algorithm) => Self::Checksum(Box::new(Hasher::new(algorithm))),
        }
    }

    fn update(&mut self, bytes: &[u8]) {
        match self {
            Self::Md5(md5) => md5.update(bytes),
            Self::Checksum(hasher) => hasher.update(bytes),
        }
    }

    /// Returns the digest, and begins the next one.
    fn take(&mut self) -> Vec<u8> {
        match self {
            Self::Md5(md5) => std::mem::take(md5).finish().0.to_vec(),
            Self::Checksum(hasher) => {
                let next = Hasher::new(hasher.algorithm());
                std::mem::replace(&mut **hasher, next).finish()
            }
        }
    }
}

impl Digest {
    /// Adds the next bytes of the object.
    pub(super) async fn update(mut self, bytes: Bytes) -> Result<Self, ClientError> {
        let is_quick = bytes.len() <= INLINE_BYTES_MAX || self.state.is_none();
        let add = move || {
            self.add(&bytes);
            self
        };
        if is_quick {
            return Ok(add());
        }
        let added = tokio::task::spawn_blocking(add).await;
        added.map_err(|error| ClientError::job_failed("verifying a download", error.to_string()))
    }

    fn add(&mut self, mut bytes: &[u8]) {
        let Some(state) = &mut self.state else {
            return;
        };
        while let Some(left) = self.parts_left.front_mut() {
            let ending = usize::try_from(*left).ok().and_then(|left| bytes.split_at_checked(left));
            let Some((end, rest)) = ending else {
                *left -= bytes.len() as u64;
                break;
            };
            state.update(end);
            self.of_parts.extend(state.take());
            self.parts_left.pop_front();
            bytes = rest;
        }
        state.update(bytes);
    }

    fn finish(self) -> Option<Vec<u8>> {
        let mut state = self.state?;
        state.update(&self.of_parts);
        Some(state.take())
    }
}

impl Attempts {
    pub(super) fn new(s3: &S3, get: &Request) -> Self {
        Self { name: format!("{}/{}", s3.store().alias().url, get.path()), digests: Vec::new() }
    }

    pub(super) fn is_first(&self) -> bool {
        self.digests.is_empty()
    }

    /// Whether a download may be kept. If not, it is to be repeated; after the last one, that is an error.
    pub(super) fn accept(&mut self, check: &Check, digest: Digest) -> Result<bool, ClientError> {
        let (Some(stated), Some(digest)) = (&check.stated, digest.finish()) else {
            return Ok(true);
        };
        if digest == stated.digest || !stated.is_certain && self.digests.contains(&digest) {
            return Ok(true);
        }
        self.digests.push(digest);
        if self.digests.len() < DOWNLOADS_MAX as usize {
            return Ok(false);
        }
        let is_steady = self.digests.windows(2).all(|pair| pair[0] == pair[1]);
        let (what, remedy) = match stated.kind {
            Kind::Etag if is_steady => (
                "ETag",
                "repair the file in the source; if that store's ETags are no MD5s, save its alias again with \
                 `lakeport alias set … --opaque-etags`",
            ),
            Kind::Checksum(_) if is_steady => ("checksum", "repair the file in the source"),
            _ => (
                "checksum or each other",
                "check the source, and the network and proxies before it",
            ),
        };
        let message =
            format!("{DOWNLOADS_MAX} downloads of {} did not match its {what}", self.name);
        Err(ClientError::refused(500, "DamagedDownload", &message).with_remedy(remedy))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_checksum::s3::{composite, composite_text, multipart_etag};

    const BYTES: &[u8] = b"0123456789";

    fn head(headers: &[(&'static str, &str)]) -> Head {
        let headers =
            headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
        Head { headers: headers.collect(), size: BYTES.len() as u64 }
    }

    /// Whether each of these downloads is kept, if it arrives in pieces of `piece` bytes.
    fn verdicts(check: &Check, piece: usize, downloads: &[&[u8]]) -> Vec<Option<bool>> {
        let mut attempts = Attempts { name: "k".to_owned(), digests: Vec::new() };
        let verdict = |bytes: &&[u8]| {
            let mut digest = check.start();
            bytes.chunks(piece).for_each(|bytes| digest.add(bytes));
            attempts.accept(check, digest).ok()
        };
        downloads.iter().map(verdict).collect()
    }

    #[test]
    fn digests_of_parts_do_not_depend_on_how_the_bytes_arrive() {
        let parts = [&BYTES[..4], &BYTES[4..9], &BYTES[9..], &[]];
        let etag = multipart_etag(&parts.map(Md5::digest));
        let digests = parts.map(|part| Hasher::digest(Algorithm::Sha256, part));
        let checksum = composite_text(&composite(Algorithm::Sha256, &digests), parts.len());
        let head = head(&[("etag", &etag), ("x-amz-checksum-sha256", &checksum)]);
        for stated in [Stated::etag(&head), Stated::checksum(&head)] {
            let check = Check { stated, part_sizes: vec![4, 5, 1, 0] };
            for piece in 1..=BYTES.len() {
                let found = verdicts(&check, piece, &[b"0123456780", BYTES]);
                assert_eq!(found, [Some(false), Some(true)], "{piece}");
            }
        }
    }

    #[test]
    fn only_an_uncertain_etag_yields_to_equal_downloads() {
        let etag = format!("\"{}\"", Md5::digest(b"other").to_hex());
        let check = |encryption| {
            let head = head(&[("etag", &etag), ("x-amz-server-side-encryption", encryption)]);
            Check { stated: Stated::etag(&head), part_sizes: Vec::new() }
        };
        let refused = [Some(false), Some(false), None];
        assert_eq!(verdicts(&check(""), 3, &[BYTES; 3]), refused);
        assert_eq!(verdicts(&check("AES256"), 3, &[BYTES; 2]), [Some(false), Some(true)]);
        assert_eq!(verdicts(&check("AES256"), 3, &[b"a", b"b", b"c"]), refused);
        assert_eq!(verdicts(&check("aws:kms"), 3, &[BYTES]), [Some(true)]);
    }
}
