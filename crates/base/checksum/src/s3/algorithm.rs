use crate::error::Error;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// A checksum algorithm of the `x-amz-checksum-*` headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Algorithm {
    /// CRC-32 of ISO 3309 (zlib, Ethernet).
    Crc32,
    /// CRC-32C (Castagnoli, iSCSI).
    Crc32c,
    /// CRC-64/NVME.
    Crc64Nvme,
    Sha1,
    Sha256,
}

/// What the checksum of a multipart object covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ChecksumType {
    /// All bytes, as if sent in one piece.
    FullObject,
    /// The checksums of the parts.
    Composite,
}

impl Algorithm {
    /// All algorithms, in the order of preference when a client names none.
    pub const ALL: [Self; 5] =
        [Self::Crc64Nvme, Self::Crc32c, Self::Crc32, Self::Sha256, Self::Sha1];

    /// The name in `x-amz-checksum-algorithm` and in XML.
    pub fn name(self) -> &'static str {
        match self {
            Self::Crc32 => "CRC32",
            Self::Crc32c => "CRC32C",
            Self::Crc64Nvme => "CRC64NVME",
            Self::Sha1 => "SHA1",
            Self::Sha256 => "SHA256",
        }
    }

    /// The algorithm of that name, in any case; `None` for others.
    pub fn from_name(name: &str) -> Option<Self> {
        let mut all = Self::ALL.into_iter();
        all.find(|algorithm| algorithm.name().eq_ignore_ascii_case(name))
    }

    /// The header that carries the value, in lower case.
    pub fn header(self) -> &'static str {
        match self {
            Self::Crc32 => "x-amz-checksum-crc32",
            Self::Crc32c => "x-amz-checksum-crc32c",
            Self::Crc64Nvme => "x-amz-checksum-crc64nvme",
            Self::Sha1 => "x-amz-checksum-sha1",
            Self::Sha256 => "x-amz-checksum-sha256",
        }
    }

    /// Bytes of a digest.
    pub fn digest_len(self) -> usize {
        match self {
            Self::Crc32 | Self::Crc32c => 4,
            Self::Crc64Nvme => 8,
            Self::Sha1 => 20,
            Self::Sha256 => 32,
        }
    }

    /// Whether checksums of parts combine to that of the whole.
    pub fn is_crc(self) -> bool {
        matches!(self, Self::Crc32 | Self::Crc32c | Self::Crc64Nvme)
    }

    /// Whether S3 allows multipart objects this kind of checksum: full ones only for CRCs,
    /// composite ones not for CRC64NVME.
    pub fn allows(self, kind: ChecksumType) -> bool {
        match kind {
            ChecksumType::FullObject => self.is_crc(),
            ChecksumType::Composite => self != Self::Crc64Nvme,
        }
    }

    /// The kind a multipart upload gets when the client names none.
    pub fn default_type(self) -> ChecksumType {
        match self {
            Self::Crc64Nvme => ChecksumType::FullObject,
            _ => ChecksumType::Composite,
        }
    }

    /// The header text of a digest.
    pub fn to_base64(digest: &[u8]) -> String {
        STANDARD.encode(digest)
    }

    /// Reads a header text. It must be padded base64 of exactly this algorithm's digest.
    pub fn parse_base64(self, text: &str) -> Result<Vec<u8>, Error> {
        decode_exact(text, self.digest_len()).ok_or(Error::InvalidText { algorithm: self.name() })
    }
}

impl ChecksumType {
    /// The name in `x-amz-checksum-type` and in XML.
    pub fn name(self) -> &'static str {
        match self {
            Self::FullObject => "FULL_OBJECT",
            Self::Composite => "COMPOSITE",
        }
    }

    /// The kind of that name, in any case; `None` for others.
    pub fn from_name(name: &str) -> Option<Self> {
        let all = [Self::FullObject, Self::Composite];
        all.into_iter().find(|kind| kind.name().eq_ignore_ascii_case(name))
    }
}

/// Base64 of exactly `len` bytes. The text's length is looked at first, so that a huge one costs
/// nothing.
pub(super) fn decode_exact(text: &str, len: usize) -> Option<Vec<u8>> {
    if text.len() != len.div_ceil(3) * 4 {
        return None;
    }
    let bytes = STANDARD.decode(text).ok()?;
    (bytes.len() == len).then_some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn names_and_headers() {
        for algorithm in Algorithm::ALL {
            let lower = algorithm.name().to_lowercase();
            assert_eq!(Algorithm::from_name(&lower), Some(algorithm));
            assert_eq!(algorithm.header(), format!("x-amz-checksum-{lower}"));
            assert!(algorithm.allows(algorithm.default_type()));
        }
        assert_eq!(Algorithm::from_name("MD5"), None);
        assert_eq!(ChecksumType::from_name("composite"), Some(ChecksumType::Composite));
        assert_eq!(ChecksumType::from_name("FULL_OBJECT"), Some(ChecksumType::FullObject));
        assert_eq!(ChecksumType::from_name(""), None);
    }

    #[test]
    fn what_s3_allows() {
        use ChecksumType::{Composite, FullObject};
        for algorithm in Algorithm::ALL {
            let sha = matches!(algorithm, Algorithm::Sha1 | Algorithm::Sha256);
            assert_eq!(algorithm.allows(FullObject), !sha);
            assert_eq!(algorithm.allows(Composite), algorithm != Algorithm::Crc64Nvme);
        }
    }

    #[test]
    fn bad_texts_are_refused() {
        for bad in ["", "AAAA", "AAAAAA", "AAAAAA=", "AAAAA===", "AAAAAB==", "AAAA AA=", "-_AAAA=="]
        {
            let refused = Algorithm::Crc32.parse_base64(bad);
            assert_eq!(refused, Err(Error::InvalidText { algorithm: "CRC32" }), "{bad}");
        }
        assert!(Algorithm::Crc32.parse_base64("AAAAAA==").is_ok());
        assert!(Algorithm::Sha256.parse_base64(&"A".repeat(1 << 20)).is_err());
    }

    proptest! {
        #[test]
        fn texts_come_back(bytes in any::<[u8; 32]>(), garbage in ".{0,60}") {
            for algorithm in Algorithm::ALL {
                let digest = &bytes[..algorithm.digest_len()];
                let text = Algorithm::to_base64(digest);
                prop_assert_eq!(algorithm.parse_base64(&text), Ok(digest.to_vec()));
                if let Ok(parsed) = algorithm.parse_base64(&garbage) {
                    prop_assert_eq!(Algorithm::to_base64(&parsed), &garbage[..]);
                }
            }
        }
    }
}
