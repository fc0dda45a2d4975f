//! Questions and replies about groups on the wire.

use super::transport::{Question, Reply};
use crate::format::{Decoder, Encoder, FormatError};
use crate::group::Capacity;
use bytes::Bytes;
use lakeport_metadata::{MetadataError, Plane};
use lakeport_types::{NodeId, TimestampMs};

const VERSION: u8 = 1;
const QUESTION: [u8; 4] = *b"LKMQ";
const REPLY: [u8; 4] = *b"LKMR";

/// In the order of their numbers on the wire.
const CAPACITIES: [Capacity; 4] =
    [Capacity::Stalled, Capacity::Exhausted, Capacity::Full, Capacity::Ready];

pub(super) fn encode_question(plane: Plane, question: Question) -> (Vec<u8>, Bytes) {
    let mut out = Encoder::new(QUESTION, VERSION, 16);
    out.plane(plane);
    let (kind, body) = match question {
        Question::Propose(command) => (0, command),
        Question::Query(query) => (1, query),
        Question::ReadIndex => (2, Bytes::new()),
        Question::ReadIndexAtHeartbeat => (2, Bytes::from_static(&[1])),
        Question::Wall => (3, Bytes::new()),
        Question::Capacity => (4, Bytes::new()),
    };
    out.u8(kind);
    (out.seal(), body)
}

pub(super) fn decode_question(head: &[u8], body: Bytes) -> Result<(Plane, Question), FormatError> {
    let mut from = Decoder::open("question", QUESTION, VERSION, head)?;
    let plane = from.plane()?;
    let question = match from.u8("kind")? {
        0 => Question::Propose(body),
        1 => Question::Query(body),
        2 if body.is_empty() => Question::ReadIndex,
        2 => Question::ReadIndexAtHeartbeat,
        3 => Question::Wall,
        4 => Question::Capacity,
        _ => return Err(from.malformed("kind")),
    };
    from.finish()?;
    Ok((plane, question))
}

/// Reasons that errors give by word. One that this version does not know is told as `remote`.
const REASONS: [&str; 14] = [
    "remote",
    "no_leader",
    "no_quorum",
    "queue_full",
    "waited_in_queue",
    "shutting_down",
    "stopped",
    "timeout",
    "leader_lost",
    "outcomes_missing",
    "connection_lost",
    "not_confirmed",
    "no_copy",
    "starting",
];

fn number_of(reason: &str) -> u8 {
    let known = REASONS.iter().position(|r| *r == reason);
    u8::try_from(known.unwrap_or(0)).unwrap_or(0)
}

fn reason_of(number: u8) -> &'static str {
    REASONS.get(usize::from(number)).copied().unwrap_or(REASONS[0])
}

pub(super) fn encode_reply(reply: Reply) -> (Vec<u8>, Bytes) {
    let mut out = Encoder::new(REPLY, VERSION, 64);
    let mut body = Bytes::new();
    match reply {
        Reply::Done(bytes) => {
            out.u8(0);
            body = bytes;
        }
        Reply::ReadIndex(index) => {
            out.u8(1).u64(index);
        }
        Reply::Wall(time) => {
            out.u8(4).u64(time.0);
        }
        Reply::Capacity(capacity) => {
            out.u8(5).u8(capacity as u8);
        }
        Reply::Elsewhere(leader) => {
            out.u8(2).u64(leader.map_or(0, |node| node.0));
        }
        Reply::Failed(error) => {
            out.u8(3);
            body = put_error(&mut out, error);
        }
    }
    (out.seal(), body)
}

fn put_error(out: &mut Encoder, error: MetadataError) -> Bytes {
    match error {
        MetadataError::Unavailable { reason, .. } => {
            out.u8(0).u8(number_of(reason));
        }
        MetadataError::OutcomeUnknown { reason, .. } => {
            out.u8(1).u8(number_of(reason));
        }
        MetadataError::TooLarge { bytes, bytes_max, .. } => {
            out.u8(2).u64(bytes as u64).u64(bytes_max as u64);
        }
        MetadataError::NoSuchGroup { .. } => {
            out.u8(3);
        }
        MetadataError::OutOfSpace { .. } => {
            out.u8(4);
        }
        // That node's copy has stopped: here it is only one that can't be asked.
        // `ReadOnly` travels as an outcome.
        MetadataError::Fatal { .. } | MetadataError::ReadOnly => {
            out.u8(0).u8(number_of("stopped"));
        }
        MetadataError::Corrupt { what, .. } => {
            out.u8(5);
            return Bytes::from(what);
        }
    }
    Bytes::new()
}

/// Reads a reply about a group; errors are told as that group's.
pub(super) fn decode_reply(plane: Plane, head: &[u8], body: Bytes) -> Result<Reply, FormatError> {
    let mut from = Decoder::open("reply", REPLY, VERSION, head)?;
    let reply = match from.u8("kind")? {
        0 => Reply::Done(body),
        1 => Reply::ReadIndex(from.u64("index")?),
        2 => Reply::Elsewhere(match from.u64("leader")? {
            0 => None,
            node => Some(NodeId(node)),
        }),
        3 => Reply::Failed(take_error(plane, &mut from, &body)?),
        4 => Reply::Wall(TimestampMs(from.u64("time")?)),
        5 => match CAPACITIES.get(usize::from(from.u8("capacity")?)) {
            Some(capacity) => Reply::Capacity(*capacity),
            None => return Err(from.malformed("capacity")),
        },
        _ => return Err(from.malformed("kind")),
    };
    from.finish()?;
    Ok(reply)
}

fn take_error(
    plane: Plane,
    from: &mut Decoder<'_>,
    body: &Bytes,
) -> Result<MetadataError, FormatError> {
    Ok(match from.u8("error")? {
        0 => MetadataError::Unavailable { plane, reason: reason_of(from.u8("reason")?) },
        1 => MetadataError::OutcomeUnknown { plane, reason: reason_of(from.u8("reason")?) },
        2 => MetadataError::TooLarge {
            plane,
            bytes: usize::try_from(from.u64("bytes")?).unwrap_or(usize::MAX),
            bytes_max: usize::try_from(from.u64("limit")?).unwrap_or(usize::MAX),
        },
        3 => MetadataError::NoSuchGroup { plane },
        4 => MetadataError::OutOfSpace { plane },
        5 => MetadataError::Corrupt { plane, what: String::from_utf8_lossy(body).into_owned() },
        _ => return Err(from.malformed("error")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_types::IndexGroupId;

    #[test]
    fn what_is_asked_and_answered_comes_back() {
        let plane = Plane::Index(IndexGroupId(3));
        let bytes = Bytes::from_static(b"command");
        for question in [
            Question::Propose(bytes.clone()),
            Question::Query(bytes.clone()),
            Question::ReadIndex,
            Question::ReadIndexAtHeartbeat,
            Question::Wall,
            Question::Capacity,
        ] {
            let (head, body) = encode_question(plane, question.clone());
            assert_eq!(decode_question(&head, body).unwrap(), (plane, question));
        }
        let errors = [
            MetadataError::Unavailable { plane, reason: "queue_full" },
            MetadataError::OutcomeUnknown { plane, reason: "timeout" },
            MetadataError::TooLarge { plane, bytes: 9, bytes_max: 8 },
            MetadataError::NoSuchGroup { plane },
            MetadataError::OutOfSpace { plane },
            MetadataError::Corrupt { plane, what: "a row".into() },
        ];
        let replies = [
            Reply::Done(bytes),
            Reply::Capacity(Capacity::Stalled),
            Reply::Capacity(Capacity::Exhausted),
            Reply::Capacity(Capacity::Full),
            Reply::Capacity(Capacity::Ready),
            Reply::ReadIndex(7),
            Reply::Wall(TimestampMs(8)),
            Reply::Elsewhere(None),
            Reply::Elsewhere(Some(NodeId(4))),
        ];
        let replies = replies.into_iter().chain(errors.map(Reply::Failed));
        for reply in replies {
            let (head, body) = encode_reply(reply.clone());
            assert_eq!(decode_reply(plane, &head, body).unwrap(), reply);
        }
    }

    /// An unknown outcome must not become a refusal on the way.
    #[test]
    fn a_word_of_a_later_version_keeps_its_kind() {
        let plane = Plane::Control;
        let error = MetadataError::OutcomeUnknown { plane, reason: "something_new" };
        let (head, body) = encode_reply(Reply::Failed(error));
        let back = decode_reply(plane, &head, body).unwrap();
        let kept =
            matches!(back, Reply::Failed(MetadataError::OutcomeUnknown { reason: "remote", .. }));
        assert!(kept, "{back:?}");
    }
}
