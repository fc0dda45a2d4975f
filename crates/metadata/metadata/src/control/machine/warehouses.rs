//! Warehouses: buckets whose tables are in the catalog. The bucket outlives its warehouse.

use super::change::{Applied, Area, Change, Stop, check_basis, done, refuse};
use super::once::once;
use super::{check, properties, retained_tables};
use crate::control::keys as key;
use crate::control::limits::WAREHOUSES_MAX;
use crate::control::rows::lookup_uuid;
use bytes::Bytes;
use lakeport_proto::control::outcome::Kind as OutcomeKind;
use lakeport_proto::control::{
    BucketRow, BucketState, CreateWarehouse, Reason, RemoveWarehouse, UpdateWarehouse, WarehouseRow,
};
use uuid::Uuid;

/// Answers about warehouses are kept by this id, which none has: they outlive their warehouse, and are asked for
/// before it is there.
const NO_WAREHOUSE: Uuid = Uuid::nil();

pub(super) fn get_warehouse(change: &Change<'_>, id: &[u8]) -> Result<(Uuid, WarehouseRow), Stop> {
    let id = check::id("warehouse", id)?;
    let row_key = key::uuid(key::WAREHOUSE, id);
    let row = change.get("warehouse", &row_key, Reason::NoSuchWarehouse, id)?;
    Ok((id, row))
}

pub(super) fn create_warehouse(change: &mut Change<'_>, mut command: CreateWarehouse) -> Applied {
    let request = command.once.take();
    once(change, NO_WAREHOUSE, request.as_ref(), |change| create(change, command))
}

fn create(change: &mut Change<'_>, command: CreateWarehouse) -> Applied {
    let id = check::id("warehouse", &command.warehouse_id)?;
    let name = command.name;
    check::present("the owner", &command.owner)?;
    let properties = properties::edited(&[], command.properties, &[])?;
    let row_key = key::uuid(key::WAREHOUSE, id);
    if let Some(there) = change.lookup::<WarehouseRow>("warehouse", &row_key)? {
        return if there.name == name {
            Ok(OutcomeKind::Warehouse(there))
        } else {
            Err(refuse(Reason::AlreadyExists, "the warehouse id is taken"))
        };
    }
    let bucket_id = ready_bucket(change, &name)?;
    let name_key = key::name(key::WAREHOUSE_NAME, &name);
    if change.exists(&name_key)? {
        let detail = format!("bucket {name} is already a warehouse");
        return Err(refuse(Reason::WarehouseExists, detail));
    }
    change.grow(|c| &mut c.n_warehouses, WAREHOUSES_MAX, "warehouses")?;
    change.put_raw(&name_key, id.as_bytes());
    let row = WarehouseRow {
        warehouse_id: Bytes::copy_from_slice(id.as_bytes()),
        name,
        bucket_id,
        owner: command.owner,
        properties,
        created_ms: change.now_ms(),
        ..WarehouseRow::default()
    };
    Ok(put_changed(change, id, row))
}

pub(super) fn update_warehouse(change: &mut Change<'_>, command: UpdateWarehouse) -> Applied {
    let (id, mut row) = get_warehouse(change, &command.warehouse_id)?;
    check_basis(command.based_on.as_ref(), Some(row.revision), "the warehouse")?;
    let properties = properties::edited(&row.properties, command.set, &command.unset)?;
    let kms_key = command.kms_key.unwrap_or_else(|| row.kms_key.clone());
    if properties == row.properties && kms_key == row.kms_key {
        return Ok(OutcomeKind::Warehouse(row));
    }
    row.properties = properties;
    row.kms_key = kms_key;
    Ok(put_changed(change, id, row))
}

/// Makes an empty warehouse a mere bucket again.
pub(super) fn remove_warehouse(change: &mut Change<'_>, command: &RemoveWarehouse) -> Applied {
    once(change, NO_WAREHOUSE, command.once.as_ref(), |change| {
        let (id, row) = get_warehouse(change, &command.warehouse_id)?;
        let basis = command.based_on.as_ref();
        check_basis(basis, Some(row.revision), "the warehouse")?;
        if row.n_namespaces > 0 {
            let detail = format!("warehouse {} has {} namespaces", row.name, row.n_namespaces);
            return Err(refuse(Reason::NotEmpty, detail));
        }
        if retained_tables::any(change, id)? {
            let detail = format!("warehouse {} has dropped tables that can be undropped", row.name);
            return Err(refuse(Reason::NotEmpty, detail));
        }
        let revision = change.revise(Area::Catalog);
        delete(change, id, &row);
        Ok(done(revision))
    })
}

/// Refuses to let go of a bucket that is a warehouse.
pub(super) fn check_no_warehouse(change: &Change<'_>, bucket: &str) -> Result<(), Stop> {
    if change.exists(&key::name(key::WAREHOUSE_NAME, bucket))? {
        let detail = format!("bucket {bucket} is a warehouse: remove the warehouse first");
        return Err(refuse(Reason::InUse, detail));
    }
    Ok(())
}

/// A bucket is gone whose deletion had been called off, and which was made a warehouse since. With
/// nothing in it the warehouse goes too; else it stays until it is emptied and removed.
pub(super) fn bucket_is_gone(change: &mut Change<'_>, bucket: &BucketRow) -> Result<(), Stop> {
    let name_key = key::name(key::WAREHOUSE_NAME, &bucket.name);
    let Some(id) = lookup_uuid(change.rows(), "warehouse name", &name_key)? else {
        return Ok(());
    };
    let (id, row) = get_warehouse(change, id.as_bytes())?;
    if row.bucket_id == bucket.bucket_id
        && row.n_namespaces == 0
        && !retained_tables::any(change, id)?
    {
        change.revise(Area::Catalog);
        delete(change, id, &row);
    }
    Ok(())
}

/// Writes the row of a warehouse in which something came or went. That is no change of its own.
pub(super) fn put_counted(change: &mut Change<'_>, id: Uuid, row: &WarehouseRow) {
    change.put(&key::uuid(key::WAREHOUSE, id), row);
}

fn put_changed(change: &mut Change<'_>, id: Uuid, mut row: WarehouseRow) -> OutcomeKind {
    row.updated_ms = change.now_ms();
    row.revision = change.revise(Area::Catalog);
    put_counted(change, id, &row);
    OutcomeKind::Warehouse(row)
}

fn delete(change: &mut Change<'_>, id: Uuid, row: &WarehouseRow) {
    change.shrink(|c| &mut c.n_warehouses);
    change.delete(&key::name(key::WAREHOUSE_NAME, &row.name));
    change.delete(&key::uuid(key::WAREHOUSE, id));
}

/// Id of the bucket with this name, which is there and stays.
pub(super) fn ready_bucket(change: &Change<'_>, name: &str) -> Result<u64, Stop> {
    let bucket_key = key::name(key::BUCKET, name);
    let bucket: BucketRow = change.get("bucket", &bucket_key, Reason::NoSuchBucket, name)?;
    if bucket.state() != BucketState::BucketReady {
        let detail = format!("bucket {name} is being created or deleted");
        return Err(refuse(Reason::BucketBusy, detail));
    }
    Ok(bucket.bucket_id)
}
