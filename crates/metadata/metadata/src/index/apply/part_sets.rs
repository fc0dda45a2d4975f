//! Sets of adopted parts: what a multipart object's record points to.
//!
//! Completing an upload makes a set; copying the object inside the group adds a holder to the set,
//! whatever its number of parts. When the last holder goes, the set is released ([`super::releasing`]).

use super::{Step, Tx, contradiction, releasing};
use crate::index::keys::{self, UploadId};
use lakeport_proto::index::PartSet;

const WHAT: &str = "part set row";

pub(super) fn create(tx: &mut Tx<'_, '_>, id: &UploadId, n_parts: u32) {
    let set = PartSet { n_holders: 1, n_parts };
    tx.put(keys::part_set(id), &set);
}

pub(super) fn exists(tx: &Tx<'_, '_>, id: &UploadId) -> Step<bool> {
    Ok(tx.exists(&keys::part_set(id))?)
}

pub(super) fn hold(tx: &mut Tx<'_, '_>, id: &UploadId) -> Step<()> {
    let (key, mut set) = load(tx, id)?;
    set.n_holders += 1;
    tx.put(key, &set);
    Ok(())
}

pub(super) fn release(tx: &mut Tx<'_, '_>, id: &UploadId) -> Step<()> {
    let (key, mut set) = load(tx, id)?;
    set.n_holders -= 1;
    tx.put(key, &set);
    if set.n_holders == 0 {
        releasing::begin(tx, id)?;
    }
    Ok(())
}

/// Whether there is a set and somebody holds it.
pub(super) fn is_held(tx: &Tx<'_, '_>, id: &UploadId) -> Step<bool> {
    let set: Option<PartSet> = tx.get(&keys::part_set(id), WHAT)?;
    Ok(set.is_some_and(|set| set.n_holders > 0))
}

/// Whether there is a set and nobody holds it.
pub(super) fn is_released(tx: &Tx<'_, '_>, id: &UploadId) -> Step<bool> {
    let set: Option<PartSet> = tx.get(&keys::part_set(id), WHAT)?;
    Ok(set.is_some_and(|set| set.n_holders == 0))
}

/// A set that a record points to: it has a holder.
fn load(tx: &Tx<'_, '_>, id: &UploadId) -> Step<(Vec<u8>, PartSet)> {
    let key = keys::part_set(id);
    match tx.get::<PartSet>(&key, WHAT)? {
        Some(set) if set.n_holders > 0 => Ok((key, set)),
        _ => Err(contradiction("multipart record without its parts", &key)),
    }
}
