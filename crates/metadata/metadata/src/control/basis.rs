use lakeport_proto::control::Basis;

/// The change is made only while there is no such thing yet.
// An `Option`, because that is what the commands' fields take; `None` stands for "whatever it is".
#[allow(clippy::unnecessary_wraps)]
pub fn basis_absent() -> Option<Basis> {
    Some(Basis { absent: true, revision: 0 })
}

/// The change is made only while the row has this revision. 0 stands for "whatever it is".
pub fn basis_revision(revision: u64) -> Option<Basis> {
    (revision != 0).then_some(Basis { absent: false, revision })
}
