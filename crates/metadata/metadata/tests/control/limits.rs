//! A share filled to its limits, and removed in one entry.

use crate::invariants;
use crate::world::{World, create_share, create_token, delta_table, id, uuid};
use lakeport_metadata::control::ControlMachine;
use lakeport_metadata::control::limits::{GRANTS_PER_SHARE_MAX, TABLES_PER_SHARE_MAX};
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::outcome::Kind as Outcome;
use lakeport_proto::control::{Reason, RemoveShare, UpdateShare};

/// As [`World::apply`], without a copy of all rows for each command.
fn apply(world: &mut World, command: Kind) -> Outcome {
    let outcome = world.apply_bytes(&ControlMachine::encode(command));
    ControlMachine::decode_outcome(&outcome).unwrap()
}

fn add_tables(numbers: std::ops::Range<u32>) -> Kind {
    let tables = numbers.map(|n| delta_table(u128::from(n) + 1_000_000, "s", &format!("t{n}")));
    Kind::UpdateShare(UpdateShare {
        share_id: id(1),
        add_tables: tables.collect(),
        ..UpdateShare::default()
    })
}

#[test]
fn a_full_share_is_removed_whole() {
    const STEP: u32 = 2_000;
    let mut world = World::bootstrapped();
    world.share(create_share(1, "test", vec![]));
    for from in (0..TABLES_PER_SHARE_MAX).step_by(STEP as usize) {
        let outcome = apply(&mut world, add_tables(from..from + STEP));
        assert!(matches!(outcome, Outcome::Share(_)), "{outcome:?}");
    }
    // Recipients are numbered 1,000 beyond their tokens: far from each other.
    let token = |n: u32| Kind::CreateToken(create_token(u128::from(n) * 10_000 + 7, 1));
    for n in 0..GRANTS_PER_SHARE_MAX {
        let outcome = apply(&mut world, token(n));
        assert!(matches!(outcome, Outcome::Token(_)), "{outcome:?}");
    }
    let full = TABLES_PER_SHARE_MAX;
    world.refused(add_tables(full..full + 1), Reason::LimitReached);
    world.refused(token(GRANTS_PER_SHARE_MAX), Reason::LimitReached);
    assert_eq!(world.view().tables(uuid(1), None, usize::MAX).unwrap().len(), 10_000);

    world.done(Kind::RemoveShare(RemoveShare { share_id: id(1), based_on: None }));
    invariants::check(&world);
    let counters = *world.view().counters();
    let left = (counters.n_tokens, counters.n_recipients, counters.n_shared_tables);
    assert_eq!(left, (0, 0, 0));
}
