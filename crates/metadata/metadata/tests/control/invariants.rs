//! What holds of the rows after every command, read from the rows themselves.

use crate::world::World;
use bytes::Bytes;
use lakeport_metadata::control::fold_name;
use lakeport_proto::control::{
    AccessKeyRow, BucketRow, BucketState, Counters, GrantRow, GroupRow, IdentityProviderRow,
    IndexGroupRow, NodeRow, NodeState, PlacementGroupRow, PolicyRow, RecipientRow, SchemaRow,
    ShareRow, SigningKeyRow, SigningKeyState, TableIdRow, TableRow, TokenRow, UserRow,
};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};

/// Rows of one tag by the rest of their keys.
pub(crate) type Rows<M> = BTreeMap<Vec<u8>, M>;

pub(crate) fn raw(world: &World, tag: u8) -> Rows<Bytes> {
    let found = world.rows.0.range(vec![tag]..vec![tag + 1]);
    found.map(|(k, v)| (k[1..].to_vec(), v.clone())).collect()
}

pub(crate) fn rows<M: Message + Default>(world: &World, tag: u8) -> Rows<M> {
    let decoded = raw(world, tag).into_iter();
    decoded.map(|(k, v)| (k, M::decode(v).unwrap())).collect()
}

pub(crate) fn joined(parts: &[&[u8]]) -> Vec<u8> {
    parts.concat()
}

pub(crate) fn keys<M>(rows: &Rows<M>) -> BTreeSet<Vec<u8>> {
    rows.keys().cloned().collect()
}

pub(crate) fn len<M>(rows: &Rows<M>) -> u64 {
    rows.len() as u64
}

pub(crate) fn check(world: &World) {
    if world.rows.0.is_empty() {
        return;
    }
    let counters = rows::<Counters>(world, 0x02).into_values().next().unwrap();
    for area in [
        counters.map_revision,
        counters.iam_revision,
        counters.buckets_revision,
        counters.sharing_revision,
        counters.settings_revision,
        counters.keys_revision,
        counters.catalog_revision,
    ] {
        assert!(area <= counters.revision);
    }
    assert_eq!(counters.n_drives, len(&raw(world, 0x11)));
    assert_eq!(counters.n_settings, len(&raw(world, 0x20)));
    placement_groups(world);
    signing_keys(world, &counters);
    identity(world, &counters);
    buckets(world, &counters);
    shares(world, &counters);
    recipients(world, &counters);
    crate::catalog_invariants::check(world, &counters);
}

fn placement_groups(world: &World) {
    let drives = keys(&raw(world, 0x11));
    let nodes = rows::<NodeRow>(world, 0x10);
    for group in rows::<IndexGroupRow>(world, 0x14).values() {
        let mut copies = BTreeSet::new();
        assert!(!group.voters.is_empty(), "nobody votes");
        for node in group.voters.iter().chain(&group.former_voters) {
            assert!(copies.insert(*node), "a node has two copies");
            let row = &nodes[&node.to_be_bytes().to_vec()];
            assert_ne!(row.state(), NodeState::NodeRemoved, "a removed node votes");
        }
    }
    for group in rows::<PlacementGroupRow>(world, 0x13).values() {
        let mut seen = BTreeSet::new();
        for position in &group.positions {
            assert!(drives.contains(&position.drive_id[..]));
            assert!(seen.insert(position.drive_id.clone()), "a drive holds two positions");
        }
    }
}

fn signing_keys(world: &World, counters: &Counters) {
    let keys = rows::<SigningKeyRow>(world, 0x21);
    let signing = keys.values().filter(|k| k.state() == SigningKeyState::SigningKeySigning);
    assert!(signing.count() <= 1, "two keys sign");
    assert!(keys.values().all(|k| k.number <= counters.last_signing_key));
}

fn identity(world: &World, counters: &Counters) {
    let users = rows::<UserRow>(world, 0x30);
    let groups = rows::<GroupRow>(world, 0x31);
    let access_keys = rows::<AccessKeyRow>(world, 0x32);
    let policies = rows::<PolicyRow>(world, 0x33);
    assert_eq!(counters.n_users, len(&users));
    assert_eq!(counters.n_groups, len(&groups));
    assert_eq!(counters.n_access_keys, len(&access_keys));
    assert_eq!(counters.n_policies, len(&policies));

    let held = access_keys.values().map(|key| {
        assert!(key.user.is_empty() || users.contains_key(key.user.as_bytes()));
        joined(&[key.user.as_bytes(), &[0], key.access_key_id.as_bytes()])
    });
    assert_eq!(held.collect::<BTreeSet<_>>(), keys(&raw(world, 0x34)));

    let mut holdings = BTreeSet::new();
    let mut hold = |kind: u8, held: &str, holder: &str| {
        holdings.insert(joined(&[&[kind], held.as_bytes(), &[0], holder.as_bytes()]));
    };
    let is_policy = |name: &String| {
        assert!(
            policies.contains_key(name.as_bytes()) || lakeport_iam::built_in_policy(name).is_some(),
            "policy {name} is attached and gone"
        );
    };
    for user in users.values() {
        for policy in &user.policies {
            is_policy(policy);
            hold(1, policy, &user.name);
        }
        for group in &user.groups {
            assert!(groups.contains_key(group.as_bytes()), "a user of no group");
            hold(3, group, &user.name);
        }
    }
    for group in groups.values() {
        for policy in &group.policies {
            is_policy(policy);
            hold(2, policy, &group.name);
        }
    }
    for provider in rows::<IdentityProviderRow>(world, 0x36).values() {
        for policy in &provider.role_policies {
            is_policy(policy);
            hold(4, policy, &provider.name);
        }
    }
    assert_eq!(holdings, keys(&raw(world, 0x35)));
}

fn buckets(world: &World, counters: &Counters) {
    let buckets = rows::<BucketRow>(world, 0x40);
    assert_eq!(counters.n_buckets, len(&buckets));
    let pending = buckets.values().filter(|b| b.state() != BucketState::BucketReady);
    let pending: BTreeSet<_> = pending.map(|b| b.name.as_bytes().to_vec()).collect();
    assert_eq!(pending, keys(&raw(world, 0x41)));
    let ids: BTreeSet<_> = buckets.values().map(|b| b.bucket_id).collect();
    assert_eq!(ids.len(), buckets.len(), "two names lead to one bucket");
    assert!(ids.iter().all(|id| *id <= counters.last_bucket_id));
    for group in rows::<IndexGroupRow>(world, 0x14).values() {
        let here = buckets.values().filter(|b| b.index_group == group.index_group);
        assert_eq!(group.n_buckets, here.count() as u64);
    }
}

fn shares(world: &World, counters: &Counters) {
    let shares = rows::<ShareRow>(world, 0x50);
    let schemas = rows::<SchemaRow>(world, 0x52);
    let tables = rows::<TableRow>(world, 0x53);
    assert_eq!(counters.n_shares, len(&shares));
    assert_eq!(counters.n_shared_tables, len(&tables));

    let by_name = shares.values().map(|s| (fold_name(&s.name).into_bytes(), s.share_id.clone()));
    assert_eq!(by_name.collect::<Rows<_>>(), raw(world, 0x51), "names without case");
    for (id, share) in &shares {
        let of_share = |key: &&Vec<u8>| key.starts_with(id);
        assert_eq!(share.n_schemas as usize, schemas.keys().filter(of_share).count());
        assert_eq!(share.n_tables as usize, tables.keys().filter(of_share).count());
    }
    for (key, schema) in &schemas {
        assert!(shares.contains_key(&key[..16]), "a schema of no share");
        let prefix = joined(&[key, &[0]]);
        let n = tables.keys().filter(|k| k.starts_with(&prefix)).count();
        assert_eq!(schema.n_tables as usize, n);
        assert!(n > 0 || schema.kept_when_empty, "an empty schema was left");
    }
    let ids = tables.iter().map(|(key, table)| {
        let folded = [fold_name(&table.schema), fold_name(&table.name)];
        let expected = joined(&[&key[..16], folded[0].as_bytes(), &[0], folded[1].as_bytes()]);
        assert_eq!(*key, expected);
        let schema = &schemas[&joined(&[&key[..16], folded[0].as_bytes()])];
        assert_eq!(schema.name, table.schema, "one spelling of a schema");
        let id_row = TableIdRow {
            share_id: Bytes::copy_from_slice(&key[..16]),
            schema: table.schema.clone(),
            name: table.name.clone(),
            generation: table.generation,
        };
        (table.table_id.to_vec(), id_row)
    });
    assert_eq!(ids.collect::<Rows<_>>(), rows::<TableIdRow>(world, 0x54));
}

fn recipients(world: &World, counters: &Counters) {
    let shares = rows::<ShareRow>(world, 0x50);
    let recipients = rows::<RecipientRow>(world, 0x60);
    let grants = rows::<GrantRow>(world, 0x62);
    let tokens = rows::<TokenRow>(world, 0x64);
    assert_eq!(counters.n_recipients, len(&recipients));
    assert_eq!(counters.n_tokens, len(&tokens));

    let named = recipients.values().filter(|r| !r.name.is_empty());
    let named = named.map(|r| (fold_name(&r.name).into_bytes(), r.recipient_id.clone()));
    assert_eq!(named.collect::<Rows<_>>(), raw(world, 0x61));

    let turned = grants.keys().map(|key| {
        assert!(recipients.contains_key(&key[..16]), "a grant to nobody");
        assert!(shares.contains_key(&key[16..]), "a grant of no share");
        joined(&[&key[16..], &key[..16]])
    });
    assert_eq!(turned.collect::<BTreeSet<_>>(), keys(&raw(world, 0x63)));
    for (id, share) in &shares {
        let n = grants.keys().filter(|k| k[16..] == id[..]).count();
        assert_eq!(share.n_grants as usize, n);
    }
    for (id, recipient) in &recipients {
        let n_grants = grants.keys().filter(|k| k.starts_with(id)).count();
        let n_tokens = tokens.values().filter(|t| t.recipient_id == *id).count();
        assert_eq!(recipient.n_grants as usize, n_grants);
        assert_eq!(recipient.n_tokens as usize, n_tokens);
        if recipient.name.is_empty() {
            assert_eq!((n_grants, n_tokens), (1, 1), "a recipient outlived its token or share");
        }
    }
    let hashes = tokens.values().map(|t| (t.secret_hash.to_vec(), t.token_id.clone()));
    assert_eq!(hashes.collect::<Rows<_>>(), raw(world, 0x65), "hashes without tokens");
    let owned = tokens.values().map(|t| joined(&[&t.recipient_id, &t.token_id]));
    assert_eq!(owned.collect::<BTreeSet<_>>(), keys(&raw(world, 0x66)));
}
