use super::{Step, Stop};
use lakeport_env::Mutant;
use lakeport_proto::index::command::Kind as Command;
use lakeport_proto::index::{ObjectVersion, Precondition, Reason};

/// That of a command which can end a key's current version.
pub(super) fn of(command: &Command) -> Option<&Precondition> {
    match command {
        Command::DeleteObject(c) => c.precondition.as_ref(),
        Command::CopyVersion(c) => c.precondition.as_ref(),
        Command::CompleteUpload(c) => c.precondition.as_ref(),
        other => super::origin::commit_of(other).and_then(|c| c.precondition.as_ref()),
    }
}

/// Evaluates a precondition against the live object; a delete marker counts as absent.
///
/// `If-None-Match` fails only on an object that is there, `If-Match` on an absent one is
/// `NO_SUCH_KEY` (S3), and everything else that does not hold is `PRECONDITION_FAILED`.
pub(super) fn check(precondition: Option<&Precondition>, live: Option<&ObjectVersion>) -> Step<()> {
    let Some(p) = precondition.filter(|_| !Mutant::UncheckedPrecondition.is_on()) else {
        return Ok(());
    };
    let failed = |detail: &str| Err(Stop::refused(Reason::PreconditionFailed, detail));
    let needs_object =
        p.if_match_any || !p.if_match.is_empty() || p.has_if_match_size || p.has_if_match_modified;
    let Some(live) = live else {
        if needs_object {
            return Err(Stop::refused(Reason::NoSuchKey, "there is no object to match"));
        }
        return Ok(());
    };
    if p.if_none_match_any || p.if_none_match.contains(&live.etag) {
        return failed("an object that must not be there is there");
    }
    if !p.if_match.is_empty() && !p.if_match_any && !p.if_match.contains(&live.etag) {
        return failed("the object's ETag is another");
    }
    if p.has_if_match_size && p.if_match_size != live.size {
        return failed("the object's size is another");
    }
    if p.has_if_match_modified && p.if_match_modified_s != live.modified_ms / 1000 {
        return failed("the object's time of change is another");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_case(p: Precondition, etag: Option<&str>, expected: Option<Reason>) {
        let live = etag.map(|etag| ObjectVersion {
            etag: etag.into(),
            size: 3,
            modified_ms: 5_999,
            ..ObjectVersion::default()
        });
        let reason = match check(Some(&p), live.as_ref()) {
            Ok(()) => None,
            Err(Stop::Refused(refused)) => Some(refused.reason()),
            Err(Stop::Failed(e)) => panic!("{e}"),
        };
        assert_eq!(reason, expected, "{p:?} on {etag:?}");
    }

    #[test]
    fn table() {
        let none = Precondition::default;
        let failed = Some(Reason::PreconditionFailed);
        let absent = Some(Reason::NoSuchKey);
        let create = || Precondition { if_none_match_any: true, ..none() };
        check_case(create(), None, None);
        check_case(create(), Some("a"), failed);
        let other = || Precondition { if_none_match: vec!["a".into()], ..none() };
        check_case(other(), None, None);
        check_case(other(), Some("a"), failed);
        check_case(other(), Some("b"), None);
        let replace = || Precondition { if_match: vec!["a".into(), "b".into()], ..none() };
        check_case(replace(), None, absent);
        check_case(replace(), Some("b"), None);
        check_case(replace(), Some("c"), failed);
        let any = || Precondition { if_match_any: true, ..none() };
        check_case(any(), None, absent);
        check_case(any(), Some("c"), None);
        let size = |n| Precondition { if_match_size: n, has_if_match_size: true, ..none() };
        check_case(size(3), Some("a"), None);
        check_case(size(4), Some("a"), failed);
        check_case(size(3), None, absent);
        let at = |s| Precondition { if_match_modified_s: s, has_if_match_modified: true, ..none() };
        check_case(at(5), Some("a"), None);
        check_case(at(6), Some("a"), failed);
        check_case(none(), None, None);
    }
}
