//! Pages of versions whose records are handed on as they are stored.
//!
//! On the wire a message inside another is its bytes with a length, so these types encode to exactly
//! what `ObjectPage` and `VersionPage` do, without decoding any record.

use bytes::Bytes;
use lakeport_proto::index::LogRevision;
use prost::Message;

/// `ListedObject`, with its `ObjectVersion` still encoded.
#[derive(Clone, PartialEq, Message)]
pub(super) struct RawListed {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) object: Bytes,
    #[prost(bool, tag = "3")]
    pub(super) is_latest: bool,
    #[prost(string, tag = "4")]
    pub(super) version_id: String,
}

/// `ObjectPage`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct RawObjectPage {
    #[prost(message, repeated, tag = "1")]
    pub(super) objects: Vec<RawListed>,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub(super) common_prefixes: Vec<Bytes>,
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) next_after: Bytes,
    #[prost(bool, tag = "4")]
    pub(super) truncated: bool,
    #[prost(message, optional, tag = "180")]
    pub(super) log_revision: Option<LogRevision>,
}

/// `VersionPage`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct RawVersionPage {
    #[prost(message, repeated, tag = "1")]
    pub(super) versions: Vec<RawListed>,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub(super) common_prefixes: Vec<Bytes>,
    #[prost(bool, tag = "3")]
    pub(super) truncated: bool,
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) next_key_marker: Bytes,
    #[prost(string, tag = "5")]
    pub(super) next_version_id_marker: String,
}

/// `Answer`, as far as it holds such pages.
#[derive(Clone, PartialEq, Message)]
pub(super) struct RawAnswer {
    #[prost(message, optional, tag = "3")]
    pub(super) objects: Option<RawObjectPage>,
    #[prost(message, optional, tag = "4")]
    pub(super) versions: Option<RawVersionPage>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_proto::index::answer::Kind;
    use lakeport_proto::index::{Answer, ListedObject, ObjectPage, ObjectVersion, VersionPage};

    fn raw(listed: &ListedObject) -> RawListed {
        RawListed {
            key: listed.key.clone().into(),
            object: listed.object.as_ref().unwrap().encode_to_vec().into(),
            is_latest: listed.is_latest,
            version_id: listed.version_id.clone(),
        }
    }

    #[test]
    fn raw_pages_encode_like_the_messages() {
        let listed = ListedObject {
            key: "a/é".into(),
            object: Some(ObjectVersion { size: 3, etag: "e".into(), ..ObjectVersion::default() }),
            is_latest: true,
            version_id: "null".into(),
        };
        let log_revision = Some(LogRevision { overwrites: 1, deletes: 2 });
        let objects = ObjectPage {
            log_revision,
            objects: vec![listed.clone()],
            common_prefixes: vec!["p/".into()],
            next_after: "q".into(),
            truncated: true,
        };
        let mine = RawAnswer {
            objects: Some(RawObjectPage {
                log_revision,
                objects: vec![raw(&listed)],
                common_prefixes: vec!["p/".into()],
                next_after: "q".into(),
                truncated: true,
            }),
            versions: None,
        };
        let answer = Answer::decode(mine.encode_to_vec().as_slice()).unwrap();
        assert_eq!(answer.kind, Some(Kind::Objects(objects)));

        let versions = VersionPage {
            versions: vec![listed.clone()],
            common_prefixes: vec!["p/".into()],
            truncated: true,
            next_key_marker: "k".into(),
            next_version_id_marker: "null".into(),
        };
        let mine = RawAnswer {
            objects: None,
            versions: Some(RawVersionPage {
                versions: vec![raw(&listed)],
                common_prefixes: vec!["p/".into()],
                truncated: true,
                next_key_marker: "k".into(),
                next_version_id_marker: "null".into(),
            }),
        };
        let answer = Answer::decode(mine.encode_to_vec().as_slice()).unwrap();
        assert_eq!(answer.kind, Some(Kind::Versions(versions)));
    }
}
