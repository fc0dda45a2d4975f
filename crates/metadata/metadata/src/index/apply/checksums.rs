//! Checksums of a whole multipart object, from those of its parts.

use super::{Step, Stop};
use lakeport_checksum::s3::{Algorithm, Md5Digest, combine_parts, composite, multipart_etag};
use lakeport_proto::index::{Checksum, ChecksumAlgorithm, Part, Reason, Upload};

/// `md5(md5s)-N`. An ETag that is no MD5 counts by its digest over the text, so that opaque ETags of
/// parts still make one that changes with each part.
pub(super) fn etag(parts: &[Part]) -> String {
    let digests: Vec<Md5Digest> = parts
        .iter()
        .map(|part| {
            Md5Digest::parse_hex(&part.etag)
                .unwrap_or_else(|_| lakeport_checksum::s3::Md5::digest(part.etag.as_bytes()))
        })
        .collect();
    multipart_etag(&digests)
}

/// CRC64NVME over all bytes, when every part has one.
pub(super) fn crc64nvme(parts: &[Part]) -> Option<u64> {
    let digests: Option<Vec<([u8; 8], u64)>> =
        parts.iter().map(|part| Some((part_crc64nvme(part)?, part.size))).collect();
    let digests = digests?;
    let whole = combine_parts(
        Algorithm::Crc64Nvme,
        digests.iter().map(|(digest, size)| (&digest[..], *size)),
    )?;
    whole.try_into().ok().map(u64::from_be_bytes)
}

fn part_crc64nvme(part: &Part) -> Option<[u8; 8]> {
    if part.has_crc64nvme {
        return Some(part.crc64nvme.to_be_bytes());
    }
    digest(part, ChecksumAlgorithm::Crc64nvme)?.try_into().ok()
}

/// The checksums of the object: of the algorithm the upload was begun with, or CRC64NVME over all
/// bytes when it named none (as S3 does).
pub(super) fn of_object(upload: &Upload, parts: &[Part]) -> Step<Vec<Checksum>> {
    let algorithm = upload.checksum_algorithm();
    let Some(s3) = s3_algorithm(algorithm) else {
        return Ok(crc64nvme(parts).map(whole_crc64nvme).into_iter().collect());
    };
    if algorithm == ChecksumAlgorithm::Crc64nvme {
        let crc = crc64nvme(parts).ok_or_else(|| lacks(s3))?;
        return Ok(vec![whole_crc64nvme(crc)]);
    }
    let digests: Option<Vec<&[u8]>> = parts.iter().map(|part| digest(part, algorithm)).collect();
    let digests = digests.ok_or_else(|| lacks(s3))?;
    let (value, composite_parts) = if upload.checksum_full_object {
        let sized = digests.iter().zip(parts).map(|(d, part)| (*d, part.size));
        (combine_parts(s3, sized).ok_or_else(|| lacks(s3))?, 0)
    } else {
        let owned: Vec<Vec<u8>> = digests.iter().map(|d| d.to_vec()).collect();
        (composite(s3, &owned), n_parts(parts))
    };
    Ok(vec![Checksum { algorithm: algorithm.into(), value: value.into(), composite_parts }])
}

fn whole_crc64nvme(crc: u64) -> Checksum {
    Checksum {
        algorithm: ChecksumAlgorithm::Crc64nvme.into(),
        value: crc.to_be_bytes().to_vec().into(),
        composite_parts: 0,
    }
}

fn n_parts(parts: &[Part]) -> u32 {
    u32::try_from(parts.len()).unwrap_or(u32::MAX)
}

fn lacks(algorithm: Algorithm) -> Stop {
    Stop::refused(Reason::InvalidPart, format!("a part has no {} checksum", algorithm.name()))
}

fn digest(part: &Part, algorithm: ChecksumAlgorithm) -> Option<&[u8]> {
    let wanted = s3_algorithm(algorithm)?.digest_len();
    part.checksums
        .iter()
        .find(|c| c.algorithm() == algorithm && c.value.len() == wanted)
        .map(|c| c.value.as_ref())
}

fn s3_algorithm(algorithm: ChecksumAlgorithm) -> Option<Algorithm> {
    match algorithm {
        ChecksumAlgorithm::Unspecified => None,
        ChecksumAlgorithm::Crc32 => Some(Algorithm::Crc32),
        ChecksumAlgorithm::Crc32c => Some(Algorithm::Crc32c),
        ChecksumAlgorithm::Crc64nvme => Some(Algorithm::Crc64Nvme),
        ChecksumAlgorithm::Sha1 => Some(Algorithm::Sha1),
        ChecksumAlgorithm::Sha256 => Some(Algorithm::Sha256),
    }
}

/// Whether the checksums a client named for a part are those it was uploaded with.
pub(super) fn part_agrees(part: &Part, named: &[Checksum]) -> bool {
    named.iter().all(|want| {
        let stored = match want.algorithm() {
            ChecksumAlgorithm::Unspecified => return false,
            ChecksumAlgorithm::Crc64nvme => {
                return part_crc64nvme(part).as_ref().map(|d| &d[..]) == Some(want.value.as_ref());
            }
            algorithm => digest(part, algorithm),
        };
        stored == Some(want.value.as_ref())
    })
}

/// Checks what the client expects of the whole object.
pub(super) fn check_expected(
    expected: &Checksum,
    computed: &[Checksum],
    parts: &[Part],
) -> Step<()> {
    let algorithm = expected.algorithm();
    let same_kind = |c: &&Checksum| {
        c.algorithm() == algorithm && (c.composite_parts == 0) == (expected.composite_parts == 0)
    };
    // CRC64NVME is known of every object, whatever the upload was begun with.
    let crc64nvme = crc64nvme(parts).map(whole_crc64nvme);
    let known = computed.iter().chain(crc64nvme.iter()).find(same_kind);
    match known {
        Some(known) if known.value == expected.value => Ok(()),
        Some(_) => Err(Stop::refused(Reason::ChecksumMismatch, "the object's checksum is another")),
        None => {
            Err(Stop::refused(Reason::ChecksumMismatch, "the object has no checksum of this kind"))
        }
    }
}
