//! The value of a version row: `format u8 | flags u8 | summary length u32 LE | summary | rest`.
//!
//! Summary and rest are one `ObjectVersion`, cut in two: protobuf messages join by concatenation, so
//! both together decode as the whole. The summary holds what a listing shows; a listing hands its
//! bytes on without decoding them, and never touches an inline body.

use crate::ApplyError;
use bytes::{BufMut, Bytes};
use lakeport_proto::index::{Body, ObjectVersion};
use prost::Message;

const FORMAT: u8 = 1;
const HEAD_LEN: usize = 6;
const FLAG_DELETE_MARKER: u8 = 1;
const FLAG_NULL_VERSION: u8 = 2;
const KNOWN_FLAGS: u8 = FLAG_DELETE_MARKER | FLAG_NULL_VERSION;

/// A stored version, decoded only as far as it is asked for.
#[derive(Clone, Debug)]
pub(super) struct VersionRow {
    raw: Bytes,
    rest_at: usize,
}

impl VersionRow {
    pub(super) fn parse(raw: Bytes, key: &[u8]) -> Result<Self, ApplyError> {
        let summary_len = match raw.get(..HEAD_LEN) {
            Some([FORMAT, flags, len @ ..]) if flags & !KNOWN_FLAGS == 0 => {
                len.try_into().ok().map(u32::from_le_bytes)
            }
            _ => None,
        };
        let rest_at = summary_len
            .and_then(|len| usize::try_from(len).ok())
            .and_then(|len| len.checked_add(HEAD_LEN))
            .filter(|at| *at <= raw.len())
            .ok_or_else(|| ApplyError::corrupt_row("version row", key))?;
        Ok(Self { raw, rest_at })
    }

    pub(super) fn encode(mut version: ObjectVersion) -> Bytes {
        let mut flags = 0;
        if version.delete_marker {
            flags |= FLAG_DELETE_MARKER;
        }
        if version.is_null_version {
            flags |= FLAG_NULL_VERSION;
        }
        let rest = ObjectVersion {
            headers: std::mem::take(&mut version.headers),
            user_metadata: std::mem::take(&mut version.user_metadata),
            tags: std::mem::take(&mut version.tags),
            crc64nvme: std::mem::take(&mut version.crc64nvme),
            has_crc64nvme: std::mem::take(&mut version.has_crc64nvme),
            body: version.body.take(),
            encryption: version.encryption.take(),
            ..ObjectVersion::default()
        };
        let summary_len = version.encoded_len();
        let mut out = Vec::with_capacity(HEAD_LEN + summary_len + rest.encoded_len());
        out.put_u8(FORMAT);
        out.put_u8(flags);
        out.put_u32_le(u32::try_from(summary_len).expect("a record is bounded below 4 GiB"));
        version.encode(&mut out).expect("a vector grows");
        rest.encode(&mut out).expect("a vector grows");
        out.into()
    }

    pub(super) fn is_delete_marker(&self) -> bool {
        self.raw[1] & FLAG_DELETE_MARKER != 0
    }

    pub(super) fn is_null_version(&self) -> bool {
        self.raw[1] & FLAG_NULL_VERSION != 0
    }

    pub(super) fn raw(&self) -> Bytes {
        self.raw.clone()
    }

    /// The encoded summary, itself a whole `ObjectVersion` message.
    pub(super) fn summary_bytes(&self) -> Bytes {
        self.raw.slice(HEAD_LEN..self.rest_at)
    }

    /// Everything but headers, metadata, tags, CRC64NVME, encryption and body.
    pub(super) fn summary(&self) -> Result<ObjectVersion, ApplyError> {
        decode(self.summary_bytes())
    }

    /// Only headers, metadata, tags, CRC64NVME, encryption and body.
    pub(super) fn rest(&self) -> Result<ObjectVersion, ApplyError> {
        decode(self.raw.slice(self.rest_at..))
    }

    pub(super) fn body(&self) -> Result<Option<Body>, ApplyError> {
        let rest = OnlyBody::decode(self.raw.slice(self.rest_at..));
        let rest = rest.map_err(|_| ApplyError::corrupt_message("object version"))?;
        Ok(rest.body)
    }

    pub(super) fn full(&self) -> Result<ObjectVersion, ApplyError> {
        decode(self.raw.slice(HEAD_LEN..))
    }
}

/// `ObjectVersion`, of which nothing but the body is decoded.
#[derive(Clone, PartialEq, Message)]
struct OnlyBody {
    #[prost(message, optional, tag = "13")]
    body: Option<Body>,
}

fn decode(bytes: Bytes) -> Result<ObjectVersion, ApplyError> {
    ObjectVersion::decode(bytes).map_err(|_| ApplyError::corrupt_message("object version"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_proto::index::{Header, Tag, body};

    fn version() -> ObjectVersion {
        ObjectVersion {
            sequence: 3,
            nonce: Bytes::from_static(b"12345678"),
            size: 5,
            etag: "e".into(),
            modified_ms: 9,
            commit_order: 3,
            headers: vec![Header { name: "content-type".into(), value: "text/plain".into() }],
            tags: vec![Tag { key: "a".into(), value: "b".into() }],
            crc64nvme: 7,
            has_crc64nvme: true,
            owner: "alice".into(),
            body: Some(Body { kind: Some(body::Kind::Inline(Bytes::from_static(b"hello"))) }),
            ..ObjectVersion::default()
        }
    }

    #[test]
    fn two_halves_are_the_whole() {
        let row = VersionRow::parse(VersionRow::encode(version()), b"k").unwrap();
        assert_eq!(row.full().unwrap(), version());
        let summary = row.summary().unwrap();
        assert_eq!((summary.size, summary.owner.as_str(), summary.body), (5, "alice", None));
        let rest = row.rest().unwrap();
        assert_eq!((rest.body, rest.etag.as_str()), (version().body, ""));
        assert_eq!(row.body().unwrap(), version().body);
        assert!(!row.is_delete_marker() && !row.is_null_version());
    }

    #[test]
    fn damaged_rows_are_refused() {
        let good = VersionRow::encode(version());
        for cut in 0..HEAD_LEN {
            assert!(VersionRow::parse(good.slice(..cut), b"k").is_err());
        }
        for (at, byte) in [(0, 2), (1, 0x80), (5, 0xff)] {
            let mut bad = good.to_vec();
            bad[at] = byte;
            assert!(VersionRow::parse(bad.into(), b"k").is_err(), "byte {at}");
        }
    }
}
