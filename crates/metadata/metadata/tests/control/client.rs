//! The catalog through a [`MetadataClient`], as APIs use it.

use crate::lake::{LAKE, change, commit, create_namespace, create_warehouse, facts, lake_id};
use crate::lake::{levels, new, raise_level, request, table};
use crate::world::{initialize, uuid};
use futures::executor::block_on;
use lakeport_metadata::control::ControlView;
use lakeport_metadata::{Freshness, MemoryMetadata, MetadataClient};
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::outcome::Kind as Outcome;
use lakeport_proto::control::{
    BeginCreateBucket, ChangeEntries, EntryKind, FinishCreateBucket, Reason,
};

fn propose(metadata: &MemoryMetadata, command: Kind) -> Outcome {
    block_on(metadata.propose_control(command)).unwrap()
}

fn view(metadata: &MemoryMetadata) -> ControlView {
    block_on(metadata.control(Freshness::Linearizable)).unwrap()
}

#[test]
fn metadata_in_memory_serve_the_catalog() {
    let metadata = MemoryMetadata::new(2);
    let mut commands = vec![Kind::Initialize(initialize())];
    commands.extend(raise_level());
    commands.extend([
        Kind::BeginCreateBucket(BeginCreateBucket {
            name: "lake".to_owned(),
            owner: "anna".to_owned(),
            ..BeginCreateBucket::default()
        }),
        Kind::FinishCreateBucket(FinishCreateBucket { name: "lake".to_owned(), bucket_id: 1 }),
        create_warehouse(LAKE, "lake"),
        create_namespace("a"),
        change(vec![table("a.t", new(1, "t")), table("a.u", new(2, "u"))]),
    ]);
    for command in commands {
        let outcome = propose(&metadata, command);
        assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
    }
    let Kind::ChangeEntries(command) = change(vec![table("a.t", commit(1, "t", 1))]) else {
        unreachable!("it changes entries");
    };
    let once = request(7, 1);
    let command = Kind::ChangeEntries(ChangeEntries { once, ..command });
    for repeated_request in [false, true] {
        let outcome = propose(&metadata, command.clone());
        let is_so =
            matches!(&outcome, Outcome::Entries(e) if e.repeated_request == repeated_request);
        assert!(is_so, "{outcome:?}");
    }
    let stale = propose(&metadata, change(vec![table("a.t", commit(1, "t", 1))]));
    assert!(matches!(stale, Outcome::Refused(r) if r.reason() == Reason::PointerMoved));

    let view = view(&metadata);
    let tables = view.entries(lake_id(), &levels("a"), EntryKind::EntryTable, None, 10);
    assert_eq!(tables.unwrap().len(), 2);
    let at = view.entry_at(lake_id(), "s3://lake/t/data/0.parquet").unwrap();
    assert_eq!(at.unwrap().facts, Some(facts("t", 1)));
    assert_eq!(view.entry_at(lake_id(), "s3://lake/tt").unwrap(), None);
    let versions = view.delta_versions(lake_id(), uuid(1), 0, 10).unwrap();
    assert_eq!(versions.len(), 2);
    assert!(view.once(lake_id(), "anna", uuid(7)).unwrap().is_some());
}
