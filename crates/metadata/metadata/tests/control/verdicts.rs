//! Verdicts on files that have ended a worker.

use crate::world::{World, hash};
use lakeport_proto::control::VerdictRow;
use lakeport_proto::control::command::Kind;

fn put(n: u128) -> Kind {
    Kind::PutVerdict(VerdictRow { id: hash(n).to_vec().into(), why: n.to_string(), revision: 0 })
}

#[test]
fn the_latest_thousand_are_kept() {
    let mut world = World::bootstrapped();
    for n in (1..=1_000).chain([1, 1_001]) {
        world.done(put(n));
    }
    let why = |n| world.view().verdict(&hash(n)).unwrap().map(|row| row.why);
    assert_eq!(why(2), None);
    for n in [1, 3, 1_001] {
        assert_eq!(why(n), Some(n.to_string()));
    }
}
