//! Checksums: from headers, trailers and documents, and back into answers.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderMap;
use lakeport_checksum::s3::Algorithm;
use lakeport_object::ObjectChecksum;
use s3s::dto::{ChecksumAlgorithm, ChecksumType};
use s3s::{S3Result, s3_error};

/// Every algorithm and the header that carries its value.
pub(crate) const HEADERS: [(Algorithm, &str); 5] = [
    (Algorithm::Crc32, "x-amz-checksum-crc32"),
    (Algorithm::Crc32c, "x-amz-checksum-crc32c"),
    (Algorithm::Crc64Nvme, "x-amz-checksum-crc64nvme"),
    (Algorithm::Sha1, "x-amz-checksum-sha1"),
    (Algorithm::Sha256, "x-amz-checksum-sha256"),
];
/// Newer algorithms that this version does not compute.
const UNSUPPORTED: [&str; 5] = [
    "x-amz-checksum-sha512",
    "x-amz-checksum-md5",
    "x-amz-checksum-xxhash3",
    "x-amz-checksum-xxhash64",
    "x-amz-checksum-xxhash128",
];

/// A digest in base64, if it has the length of its algorithm.
pub(crate) fn parse(algorithm: Algorithm, text: &str) -> S3Result<Vec<u8>> {
    let bytes = STANDARD.decode(text.trim()).ok();
    bytes
        .filter(|bytes| bytes.len() == algorithm.digest_len())
        .ok_or_else(|| s3_error!(InvalidRequest, "Value for a x-amz-checksum- header is invalid."))
}

pub(crate) fn parse_md5(text: &str) -> Option<[u8; 16]> {
    STANDARD.decode(text.trim()).ok()?.try_into().ok()
}

/// The checksums in the headers of a request. S3 takes one at the most.
pub(crate) fn header_checksums(headers: &HeaderMap) -> S3Result<Vec<(Algorithm, Vec<u8>)>> {
    if UNSUPPORTED.iter().any(|name| headers.contains_key(*name)) {
        return Err(s3_error!(NotImplemented, "this checksum algorithm is not supported"));
    }
    let mut found = Vec::new();
    for (algorithm, name) in HEADERS {
        if let Some(value) = headers.get(name) {
            found.push((algorithm, parse(algorithm, value.to_str().unwrap_or_default())?));
        }
    }
    if found.len() > 1 {
        return Err(s3_error!(
            InvalidRequest,
            "Expecting a single x-amz-checksum- header. Multiple checksum types are not allowed."
        ));
    }
    Ok(found)
}

pub(crate) fn named(algorithm: &ChecksumAlgorithm) -> S3Result<Algorithm> {
    by_name(algorithm.as_str())
        .ok_or_else(|| s3_error!(InvalidRequest, "Checksum algorithm provided is unsupported."))
}

pub(crate) fn by_name(name: &str) -> Option<Algorithm> {
    HEADERS.iter().map(|(algorithm, _)| *algorithm).find(|a| name.eq_ignore_ascii_case(s3_name(*a)))
}

pub(crate) fn s3_name(algorithm: Algorithm) -> &'static str {
    match algorithm {
        Algorithm::Crc32 => ChecksumAlgorithm::CRC32,
        Algorithm::Crc32c => ChecksumAlgorithm::CRC32C,
        Algorithm::Crc64Nvme => ChecksumAlgorithm::CRC64NVME,
        Algorithm::Sha1 => ChecksumAlgorithm::SHA1,
        Algorithm::Sha256 => ChecksumAlgorithm::SHA256,
    }
}

/// A digest as S3 writes it: base64, with `-N` behind a composite one.
pub(crate) fn print(checksum: &ObjectChecksum) -> String {
    let text = STANDARD.encode(&checksum.value);
    match checksum.composite_parts {
        0 => text,
        n => format!("{text}-{n}"),
    }
}

/// The value of one algorithm among checksums, as S3 writes it.
pub(crate) fn of(checksums: &[ObjectChecksum], algorithm: Algorithm) -> Option<String> {
    checksums.iter().find(|c| c.algorithm == algorithm).map(print)
}

/// The algorithms of checksums, as listings show them; `None` when there are none.
pub(crate) fn algorithms(checksums: &[ObjectChecksum]) -> Option<Vec<ChecksumAlgorithm>> {
    let names = checksums.iter().map(|c| ChecksumAlgorithm::from_static(s3_name(c.algorithm)));
    (!checksums.is_empty()).then(|| names.collect())
}

/// Whether checksums are over the object or over its parts; `None` when there are none.
pub(crate) fn kind(checksums: &[ObjectChecksum]) -> Option<ChecksumType> {
    let first = checksums.first()?;
    let name = match first.composite_parts {
        0 => ChecksumType::FULL_OBJECT,
        _ => ChecksumType::COMPOSITE,
    };
    Some(ChecksumType::from_static(name))
}

/// Fills the five checksum fields of an answer from a list of checksums.
macro_rules! fill_checksums {
    ($output:expr, $checksums:expr) => {{
        use lakeport_checksum::s3::Algorithm;
        let checksums: &[lakeport_object::ObjectChecksum] = $checksums;
        $output.checksum_crc32 = $crate::convert::checksums::of(checksums, Algorithm::Crc32);
        $output.checksum_crc32c = $crate::convert::checksums::of(checksums, Algorithm::Crc32c);
        $output.checksum_crc64nvme =
            $crate::convert::checksums::of(checksums, Algorithm::Crc64Nvme);
        $output.checksum_sha1 = $crate::convert::checksums::of(checksums, Algorithm::Sha1);
        $output.checksum_sha256 = $crate::convert::checksums::of(checksums, Algorithm::Sha256);
    }};
}
pub(crate) use fill_checksums;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers() {
        let check = |pairs: &[(&'static str, &str)], expected: Option<usize>| {
            let mut headers = HeaderMap::new();
            for (name, value) in pairs {
                headers.insert(*name, value.parse().unwrap());
            }
            assert_eq!(header_checksums(&headers).ok().map(|c| c.len()), expected, "{pairs:?}");
        };
        check(&[], Some(0));
        check(&[("x-amz-checksum-crc32", "AAAAAA==")], Some(1));
        check(&[("x-amz-checksum-crc32", "AAAA")], None);
        check(&[("x-amz-checksum-crc32", "not base64")], None);
        check(&[("x-amz-checksum-sha512", "AAAA")], None);
        check(&[("x-amz-checksum-crc32", "AAAAAA=="), ("x-amz-checksum-crc32c", "AAAAAA==")], None);
    }

    #[test]
    fn names() {
        assert_eq!(by_name("crc64nvme"), Some(Algorithm::Crc64Nvme));
        assert_eq!(by_name("SHA512"), None);
    }
}
