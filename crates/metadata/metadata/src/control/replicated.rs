//! Which control rows a replica gets, and what in them differs between sites.

use super::keys as key;
use super::read_error::ReadError;
use super::rows::{decode, lookup};
use super::{ControlView, TableLocations};
use bytes::Bytes;
use lakeport_kv::Direction;
use lakeport_proto::control::{
    AccessKeyRow, EntryKind, EntryRow, Lane, NamespaceRow, SchemaRow, SealedSecretRow,
    SigningKeyRow, TableRow, VolumeRow, WarehouseRow,
};
use prost::Message;
use std::ops::Bound;
use uuid::Uuid;

/// Sealed secrets with this prefix describe event targets, which a promoted standby delivers to.
pub const EVENT_TARGET_PREFIX: &str = "event-target.";
/// The sealed secret from which the keys of hash masks are derived. It outlives rotations of the sealing key.
pub const MASK_KEY: &str = "mask-key";

/// A promotion skips this many revisions, bucket ids and commit orders for each epoch: a former primary may have used
/// some that never arrived.
pub const PROMOTION_GAP: u64 = 1 << 32;

/// The generation of a shared table or volume that reached a replica before its data. It is not served, even after a
/// promotion. This is the largest integer that every JSON parser reads exactly.
pub const WITHHELD_GENERATION: u64 = (1 << 53) - 1;

/// The first key bytes of the rows that replication treats by their kind.
pub mod tag {
    macro_rules! export {
        ($($name:ident)*) => { $(pub const $name: u8 = super::key::$name;)* };
    }
    export!(SETTING USER GROUP ACCESS_KEY POLICY HOLDER IDENTITY_PROVIDER BUCKET_ACCESS);
    export!(SHARE SCHEMA TABLE TABLE_ID VOLUME VOLUME_ID PUBLICATION RECIPIENT GRANT GRANTEE TOKEN);
    export!(COUNTERS SEALED_SECRET WITHHELD_TABLE ENTRY);
    /// A replica's list of the grants that wait for data. Only replication writes it.
    pub const WITHHELD: u8 = 0x6f;
}

/// The keys of the index rows by which policies and groups find the user, group or identity provider under `row_key`.
pub fn holder_keys(row_key: &[u8], policies: &[String], groups: &[String]) -> Vec<Vec<u8>> {
    let holding = match row_key.first() {
        Some(&key::USER) => key::Holding::PolicyOfUser,
        Some(&key::GROUP) => key::Holding::PolicyOfGroup,
        Some(&key::IDENTITY_PROVIDER) => key::Holding::PolicyOfIdentityProvider,
        _ => return Vec::new(),
    };
    let holder = String::from_utf8_lossy(&row_key[1..]);
    let groups = groups.iter().map(|name| key::holder(key::Holding::GroupOfUser, name, &holder));
    policies.iter().map(|name| key::holder(holding, name, &holder)).chain(groups).collect()
}

/// Settings about the data. The others are about a site's hardware, addresses and operation.
const SETTINGS: [&str; 7] = [
    "delta_sharing.",
    "iceberg.",
    "lifecycle.",
    "multipart.",
    "encryption.",
    "s3.",
    super::sequencers::EPOCH_SETTING,
];
const SITE_SETTINGS: [&str; 3] =
    ["delta_sharing.endpoint", "delta_sharing.urls", "delta_sharing.rewrite_cache_size"];

/// The lane in which a row is replicated; `None` if each site has its own.
pub fn lane_of(row_key: &[u8]) -> Option<Lane> {
    let (tag, rest) = row_key.split_first()?;
    let begins = |prefix: &&str| rest.starts_with(prefix.as_bytes());
    match *tag {
        key::SETTING => (SETTINGS.iter().any(begins) && !SITE_SETTINGS.iter().any(begins))
            .then_some(Lane::Access),
        key::SEALED_SECRET => [EVENT_TARGET_PREFIX, MASK_KEY, super::LDAP_CONFIG]
            .iter()
            .any(begins)
            .then_some(Lane::Access),
        key::SIGNING_KEY
        | key::USER..=key::IDENTITY_PROVIDER
        | key::BUCKET_ACCESS
        | key::SHARE..key::WAREHOUSE => Some(Lane::Access),
        key::ONCE | key::ONCE_DONE => None,
        key::PAST_CATALOG => Some(Lane::Catalog),
        key::WAREHOUSE..=key::DELTA_LOCATION => Some(Lane::Catalog),
        _ => None,
    }
}

/// What a row belongs to, where that decides whether it is replicated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner<'k> {
    /// The bucket with this name.
    Bucket(&'k str),
    /// The warehouse with this id.
    Warehouse(Uuid),
    /// The access key with this id.
    AccessKey(&'k str),
}

/// The owner of the row under a key.
pub fn owner_of(row_key: &[u8]) -> Option<Owner<'_>> {
    let (tag, rest) = row_key.split_first()?;
    let text = |from: usize| std::str::from_utf8(rest.get(from..)?).ok();
    match *tag {
        key::ACCESS_KEY => text(0).map(Owner::AccessKey),
        key::KEY_OF_USER => text(0)?.split_once('\0').map(|(_, id)| Owner::AccessKey(id)),
        key::BUCKET_ACCESS | key::FORMER_BUCKET_ACCESS | key::WAREHOUSE_NAME => {
            text(0).map(Owner::Bucket)
        }
        key::DROPPED_TABLE => text(16).map(Owner::Bucket),
        key::PAST_CATALOG => text(12).map(Owner::Bucket),
        key::DELTA_LOCATION => text(0)?.strip_prefix("s3://")?.split('/').next().map(Owner::Bucket),
        key::DROP_ORDER => text(24).map(Owner::Bucket),
        key::WAREHOUSE..=key::RETAINED_LOCATION => {
            Uuid::from_slice(rest.get(..16)?).ok().map(Owner::Warehouse)
        }
        _ => None,
    }
}

/// Adapts a row of a replicated owner to a replica that has only some buckets. Such a replica has a Delta table only with
/// both its warehouse and its bucket, and its namespaces and warehouses don't count the others. Returns `None` if it lacks the row.
pub fn for_buckets(
    view: &ControlView,
    row_key: &[u8],
    value: Bytes,
    has_bucket: &dyn Fn(&str) -> bool,
) -> Result<Option<Bytes>, ReadError> {
    let is_left_out = |row: &EntryRow| {
        row.kind() == EntryKind::EntryDelta && !has_bucket(TableLocations::of(row).bucket())
    };
    let (warehouse, _) = key::split_uuid(row_key);
    Ok(match row_key.first().copied() {
        Some(key::DELTA_LOCATION) => {
            let id = Uuid::from_slice(value.get(..16).unwrap_or_default()).unwrap_or_default();
            view.warehouse_by_id(id)?.is_some_and(|row| has_bucket(&row.name)).then_some(value)
        }
        Some(key::ENTRY) => {
            (!is_left_out(&decode("entry", row_key, value.clone())?)).then_some(value)
        }
        Some(key::ENTRY_UUID) => {
            let row = lookup(view.rows(), "entry", &key::entry_with_suffix(warehouse, &value))?;
            (!row.as_ref().is_some_and(is_left_out)).then_some(value)
        }
        Some(key::NAMESPACE) => {
            let mut row: NamespaceRow = decode("namespace", row_key, value)?;
            let prefix = key::entries_in(warehouse, &row.levels, EntryKind::EntryDelta);
            let n_left_out = count(view, &prefix, |entry_key, entry| {
                Ok(is_left_out(&decode("entry", entry_key, entry)?))
            })?;
            row.n_entries = row.n_entries.saturating_sub(n_left_out);
            Some(row.encode_to_vec().into())
        }
        Some(key::WAREHOUSE) => {
            let mut row: WarehouseRow = decode("warehouse", row_key, value)?;
            let n_left_out = count(view, &[key::DELTA_LOCATION], |location, ids| {
                Ok(ids.starts_with(warehouse.as_bytes())
                    && matches!(owner_of(location), Some(Owner::Bucket(name)) if !has_bucket(name)))
            })?;
            row.n_entries = row.n_entries.saturating_sub(n_left_out);
            Some(row.encode_to_vec().into())
        }
        _ => Some(value),
    })
}

/// Counts the rows with a prefix that pass a test.
fn count(
    view: &ControlView,
    prefix: &[u8],
    passes: impl Fn(&[u8], Bytes) -> Result<bool, ReadError>,
) -> Result<u64, ReadError> {
    let mut n_passed = 0;
    for row in view.rows().scan(Bound::Included(prefix), Bound::Unbounded, Direction::Forward) {
        let (row_key, value) = row?;
        if !row_key.starts_with(prefix) {
            break;
        }
        n_passed += u64::from(passes(&row_key, value)?);
    }
    Ok(n_passed)
}

/// A row whose secret each site seals with its own key.
pub enum SecretRow {
    AccessKey(AccessKeyRow),
    SigningKey(SigningKeyRow),
    Named(SealedSecretRow),
}

impl SecretRow {
    /// Decodes a row if it is one of these.
    pub fn of(row_key: &[u8], value: Bytes) -> Result<Option<Self>, ReadError> {
        Ok(match row_key.first() {
            Some(&key::ACCESS_KEY) => Some(Self::AccessKey(decode("access key", row_key, value)?)),
            Some(&key::SIGNING_KEY) => {
                Some(Self::SigningKey(decode("signing key", row_key, value)?))
            }
            Some(&key::SEALED_SECRET) => {
                Some(Self::Named(decode("sealed secret", row_key, value)?))
            }
            _ => None,
        })
    }

    pub fn encode(&self) -> Bytes {
        match self {
            Self::AccessKey(row) => row.encode_to_vec().into(),
            Self::SigningKey(row) => row.encode_to_vec().into(),
            Self::Named(row) => row.encode_to_vec().into(),
        }
    }
}

/// A row with `offset` added to the ids of the buckets that it names, modulo 2^64.
pub fn shift_bucket_ids(row_key: &[u8], value: Bytes, offset: u64) -> Result<Bytes, ReadError> {
    fn edit<M: Message + Default>(
        key: &[u8],
        value: Bytes,
        offset: u64,
        ids: impl Fn(&mut M) -> Vec<&mut u64>,
    ) -> Result<Bytes, ReadError> {
        let mut row: M = decode("replicated row", key, value)?;
        for id in ids(&mut row).into_iter().filter(|id| **id != 0) {
            *id = id.wrapping_add(offset);
        }
        Ok(row.encode_to_vec().into())
    }
    match row_key.first() {
        Some(&key::WAREHOUSE) => {
            edit(row_key, value, offset, |row: &mut WarehouseRow| vec![&mut row.bucket_id])
        }
        Some(&key::VOLUME) => {
            edit(row_key, value, offset, |row: &mut VolumeRow| vec![&mut row.bucket_id])
        }
        Some(&key::SCHEMA) => edit(row_key, value, offset, |row: &mut SchemaRow| {
            row.source.iter_mut().map(|source| &mut source.bucket_id).collect()
        }),
        Some(&key::TABLE) => edit(row_key, value, offset, |row: &mut TableRow| {
            row.buckets.iter_mut().map(|bound| &mut bound.bucket_id).collect()
        }),
        _ => Ok(value),
    }
}
