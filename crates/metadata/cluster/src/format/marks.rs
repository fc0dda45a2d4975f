use super::{Decoder, Encoder, FormatError};
use crate::keys::MetaTag;
use crate::types::{LogId, Vote};
use lakeport_metadata::Plane;

const VOTE: [u8; 4] = *b"LKRV";
const MARK: [u8; 4] = *b"LKRM";
const VERSION: u8 = 1;

pub(crate) fn encode_vote(plane: Plane, vote: &Vote) -> Vec<u8> {
    let mut out = Encoder::new(VOTE, VERSION, 32);
    out.plane(plane);
    out.u8(u8::from(vote.committed));
    out.leader(vote.leader_id);
    out.seal()
}

pub(crate) fn decode_vote(plane: Plane, record: &[u8]) -> Result<Vote, FormatError> {
    let mut from = Decoder::open("vote", VOTE, VERSION, record)?;
    from.expect_plane(plane)?;
    let committed = from.flag("committed")?;
    let leader_id = from.leader()?;
    from.finish()?;
    Ok(Vote { leader_id, committed })
}

pub(crate) fn encode_log_id(plane: Plane, tag: MetaTag, id: &LogId) -> Vec<u8> {
    let mut out = Encoder::new(MARK, VERSION, 40);
    out.plane(plane);
    out.u8(tag as u8);
    out.log_id(id);
    out.seal()
}

pub(crate) fn decode_log_id(
    plane: Plane,
    tag: MetaTag,
    record: &[u8],
) -> Result<LogId, FormatError> {
    let mut from = Decoder::open("log mark", MARK, VERSION, record)?;
    from.expect_plane(plane)?;
    if from.u8("tag")? != tag as u8 {
        return Err(from.malformed("tag"));
    }
    let id = from.log_id()?;
    from.finish()?;
    Ok(id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::golden;
    use crate::types::LeaderId;

    #[test]
    fn golden_marks() {
        let leader_id = LeaderId { term: 5, node_id: 1 };
        let vote = Vote { leader_id, committed: true };
        golden::check("vote", &encode_vote(Plane::Control, &vote));
        assert_eq!(decode_vote(Plane::Control, &golden::read("vote")), Ok(vote));

        let id = LogId::new(leader_id, 123_456);
        let bytes = encode_log_id(Plane::Control, MetaTag::Purged, &id);
        golden::check("mark-purged", &bytes);
        let stored = golden::read("mark-purged");
        let back = decode_log_id(Plane::Control, MetaTag::Purged, &stored);
        assert_eq!(back, Ok(id));
        assert!(decode_log_id(Plane::Control, MetaTag::Committed, &stored).is_err());
    }
}
