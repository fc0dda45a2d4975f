use super::algorithm::Algorithm;
use super::hasher::Hasher;
use crate::error::Error;

/// Most parts of a multipart upload (S3).
const MAX_PARTS: u32 = 10_000;

/// The COMPOSITE checksum of a multipart object: the checksum of its parts' digests, one behind the
/// other.
pub fn composite(algorithm: Algorithm, digests: &[Vec<u8>]) -> Vec<u8> {
    let mut hasher = Hasher::new(algorithm);
    for digest in digests {
        hasher.update(digest);
    }
    hasher.finish()
}

/// The header text of a COMPOSITE checksum: base64, a hyphen and the number of parts.
pub fn composite_text(digest: &[u8], n_parts: usize) -> String {
    format!("{}-{n_parts}", Algorithm::to_base64(digest))
}

/// Reads the header text of a COMPOSITE checksum into digest and number of parts. It must be what
/// [`composite_text`] prints, for 1 to 10,000 parts.
pub fn parse_composite_text(algorithm: Algorithm, text: &str) -> Result<(Vec<u8>, u32), Error> {
    let invalid = Error::InvalidText { algorithm: algorithm.name() };
    let Some((digest, n_parts)) = text.rsplit_once('-') else {
        return Err(invalid);
    };
    let digits_only = n_parts.bytes().all(|b| b.is_ascii_digit()) && !n_parts.starts_with('0');
    match n_parts.parse::<u32>() {
        Ok(n) if digits_only && (1..=MAX_PARTS).contains(&n) => {
            Ok((algorithm.parse_base64(digest)?, n))
        }
        _ => Err(invalid),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checksum_of_checksums() {
        let parts: Vec<Vec<u8>> = [&b"first"[..], b"second"]
            .iter()
            .map(|part| Hasher::digest(Algorithm::Sha256, part))
            .collect();
        let expected = Hasher::digest(Algorithm::Sha256, &parts.concat());
        assert_eq!(composite(Algorithm::Sha256, &parts), expected);
        let text = composite_text(&expected, parts.len());
        assert_eq!(parse_composite_text(Algorithm::Sha256, &text), Ok((expected, 2)));
    }

    #[test]
    fn bad_texts_are_refused() {
        for bad in [
            "AAAAAA==",
            "AAAAAA==-",
            "AAAAAA==-0",
            "AAAAAA==-+1",
            "AAAAAA==-01",
            "AAAAAA==-10001",
            "AAAAAA==-99999999999",
            "-1",
            "AAAA-1",
        ] {
            let refused = parse_composite_text(Algorithm::Crc32, bad);
            assert_eq!(refused, Err(Error::InvalidText { algorithm: "CRC32" }), "{bad}");
        }
        assert_eq!(
            parse_composite_text(Algorithm::Crc32, "AAAAAA==-10000"),
            Ok((vec![0; 4], 10_000))
        );
    }
}
