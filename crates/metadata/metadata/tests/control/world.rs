//! A control plane of one node without Raft, and short ways to write commands.

use bytes::Bytes;
use lakeport_kv::{Direction, RowIter, Rows};
use lakeport_metadata::control::{ControlMachine, ControlView};
use lakeport_metadata::{ApplyContext, Overlay, StateMachine};
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::outcome::Kind as Outcome;
use lakeport_proto::control::{
    AddNode, BucketRow, CreateShare, CreateToken, DeltaSource, DriveRow, IndexGroupRow, Initialize,
    NewTable, NodeRow, PlacementGroupRow, PoolRow, Position, Reason, Sealed, ShareRow, TokenRow,
    new_table,
};
use lakeport_types::TimestampMs;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use uuid::Uuid;

/// A moment that stamps begin at.
pub(crate) const T0: u64 = 1_769_385_179_000;

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Table(pub(crate) BTreeMap<Vec<u8>, Bytes>);

impl Rows for Table {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, lakeport_kv::Error> {
        Ok(self.0.get(key).cloned())
    }

    fn scan(&self, from: Bound<&[u8]>, to: Bound<&[u8]>, dir: Direction) -> RowIter<'_> {
        let found = self.0.range::<[u8], _>((from, to));
        let found = found.map(|(k, v)| Ok((Bytes::copy_from_slice(k), v.clone())));
        match dir {
            Direction::Forward => Box::new(found),
            Direction::Reverse => Box::new(found.rev()),
        }
    }
}

#[derive(Clone)]
pub(crate) struct World {
    pub(crate) rows: Table,
    pub(crate) index: u64,
    pub(crate) stamp_ms: u64,
}

impl World {
    pub(crate) fn empty() -> Self {
        Self { rows: Table::default(), index: 0, stamp_ms: T0 }
    }

    pub(crate) fn bootstrapped() -> Self {
        let mut world = Self::empty();
        world.done(Kind::Initialize(initialize()));
        world
    }

    /// Applies an encoded command as `cluster` would, and returns the encoded outcome.
    pub(crate) fn apply_bytes(&mut self, command: &[u8]) -> Vec<u8> {
        self.index += 1;
        let ctx = ApplyContext { index: self.index, term: 1, stamp: TimestampMs(self.stamp_ms) };
        let mut overlay = Overlay::new(&self.rows);
        let outcome = ControlMachine.apply(&mut overlay, ctx, command).unwrap();
        for (key, value) in overlay.into_changes() {
            match value {
                Some(value) => self.rows.0.insert(key, value),
                None => self.rows.0.remove(&key),
            };
        }
        outcome
    }

    pub(crate) fn apply(&mut self, command: Kind) -> Outcome {
        let before = self.rows.clone();
        let rendered = format!("{command:?}");
        let outcome = self.apply_bytes(&ControlMachine::encode(command));
        let outcome = ControlMachine::decode_outcome(&outcome).unwrap();
        if let Outcome::Refused(refused) = &outcome {
            assert_eq!(self.rows, before, "refused, and changed rows: {rendered}");
            assert!(!refused.detail.is_empty(), "refused without a word: {rendered}");
        }
        outcome
    }

    /// Applies a command that must be accepted, and returns its revision where it tells one.
    pub(crate) fn done(&mut self, command: Kind) -> u64 {
        let rendered = format!("{command:?}");
        match self.apply(command) {
            Outcome::Done(done) => done.revision,
            Outcome::Incarnation(incarnation) => incarnation.revision,
            Outcome::Bucket(row) => row.revision,
            Outcome::Share(row) => row.revision,
            Outcome::Token(row) => row.revision,
            Outcome::NodeAdded(added) => added.revision,
            Outcome::Warehouse(row) => row.revision,
            Outcome::Namespace(row) => row.revision,
            Outcome::Entries(_) => self.view().revision(),
            Outcome::Refused(refused) => panic!("{:?}: {rendered}", refused),
        }
    }

    pub(crate) fn bucket(&mut self, command: Kind) -> BucketRow {
        match self.apply(command) {
            Outcome::Bucket(row) => row,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn share(&mut self, command: Kind) -> ShareRow {
        match self.apply(command) {
            Outcome::Share(row) => row,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn token(&mut self, command: Kind) -> TokenRow {
        match self.apply(command) {
            Outcome::Token(row) => row,
            other => panic!("{other:?}"),
        }
    }

    /// Applies a command that must be refused for this reason.
    #[track_caller]
    pub(crate) fn refused(&mut self, command: Kind, reason: Reason) {
        let rendered = format!("{command:?}");
        match self.apply(command) {
            Outcome::Refused(refused) => assert_eq!(refused.reason(), reason, "{rendered}"),
            other => panic!("{other:?} instead of {reason:?}: {rendered}"),
        }
    }

    pub(crate) fn view(&self) -> ControlView {
        ControlView::new(Arc::new(self.rows.clone()), self.index).unwrap()
    }
}

pub(crate) fn uuid(n: u128) -> Uuid {
    Uuid::from_u128(n)
}

pub(crate) fn id(n: u128) -> Bytes {
    Bytes::copy_from_slice(uuid(n).as_bytes())
}

pub(crate) fn sealed(text: &str) -> Option<Sealed> {
    Some(Sealed { key_id: "node".to_owned(), ciphertext: Bytes::copy_from_slice(text.as_bytes()) })
}

pub(crate) fn drive(n: u128) -> DriveRow {
    DriveRow {
        drive_id: id(n),
        node_id: 1,
        pool_id: 1,
        label: format!("/data/d{n}"),
        capacity_bytes: 1 << 40,
        ..DriveRow::default()
    }
}

/// A node at an address of its own that brings these drives.
pub(crate) fn join(address: u16, drives: &[u128]) -> AddNode {
    AddNode {
        node: Some(NodeRow {
            cluster_address: format!("10.0.0.{address}:9010"),
            api_address: format!("http://10.0.0.{address}:9000"),
            feature_level: 2,
            ..NodeRow::default()
        }),
        drives: drives.iter().map(|n| drive(*n)).collect(),
    }
}

/// One node, drives 1 to 4, placement groups 1 and 2 of 2+2, index groups 0 and 1.
pub(crate) fn initialize() -> Initialize {
    let group = |n: u32| PlacementGroupRow {
        placement_group: n,
        pool_id: 1,
        storage_class: "STANDARD".to_owned(),
        layout_generation: 1,
        data: 2,
        parity: 2,
        most_per_node: 4,
        positions: (1..=4)
            .map(|d| Position { drive_id: id(d), previous_drive_id: Bytes::new() })
            .collect(),
        ..PlacementGroupRow::default()
    };
    let index_group =
        |n: u32| IndexGroupRow { index_group: n, voters: vec![1], ..IndexGroupRow::default() };
    Initialize {
        cluster_id: id(0xc1),
        feature_level: 1,
        nodes: vec![NodeRow {
            node_id: 1,
            cluster_address: "127.0.0.1:9010".to_owned(),
            api_address: "127.0.0.1:9000".to_owned(),
            feature_level: 1,
            ..NodeRow::default()
        }],
        pools: vec![PoolRow { pool_id: 1, name: "default".to_owned(), ..PoolRow::default() }],
        drives: (1..=4).map(drive).collect(),
        placement_groups: vec![group(1), group(2)],
        index_groups: vec![index_group(0), index_group(1)],
        signing_key: sealed("first signing key"),
        ..Initialize::default()
    }
}

pub(crate) fn delta_table(table: u128, schema: &str, name: &str) -> NewTable {
    NewTable {
        table_id: id(table),
        schema: schema.to_owned(),
        name: name.to_owned(),
        source: Some(new_table::Source::Delta(DeltaSource {
            bucket: "analytics".to_owned(),
            location: format!("{schema}/{name}"),
            entry: None,
        })),
        ..NewTable::default()
    }
}

pub(crate) fn create_share(share: u128, name: &str, tables: Vec<NewTable>) -> Kind {
    Kind::CreateShare(CreateShare {
        share_id: id(share),
        name: name.to_owned(),
        tables,
        ..CreateShare::default()
    })
}

/// A token of one share; its recipient is numbered 1,000 further, its hash made of its number.
pub(crate) fn create_token(token: u128, share: u128) -> CreateToken {
    CreateToken {
        token_id: id(token),
        recipient_id: id(token + 1000),
        share_id: id(share),
        secret_hash: Bytes::copy_from_slice(&hash(token)),
        ..CreateToken::default()
    }
}

pub(crate) fn hash(token: u128) -> [u8; 32] {
    let mut hash = [7; 32];
    hash[..16].copy_from_slice(&token.to_be_bytes());
    hash
}
