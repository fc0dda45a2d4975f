//! Bytes that were written again in another placement group take the place of the former ones.
//!
//! Readers notice nothing: a version keeps its id, time, ETag and place, and what the former write has stays for the grace of
//! garbage, for reads under way.

use super::{Step, Stop, Tx, buckets, part_sets, references, uploads, validate, versions};
use crate::index::keys;
use crate::index::version_row::VersionRow;
use crate::index::{moved_rows, rows};
use lakeport_proto::index::outcome::Kind as Outcome;
use lakeport_proto::index::{
    Body, Done, MoveBody, MoveSharedPart, ObjectVersion, Part, Reason, Reference, Striped, body,
    part,
};
use lakeport_types::WriteId;

/// Has a version, or one of its parts, hold another write with the same bytes. Repeated, it changes nothing.
pub(super) fn apply(tx: &mut Tx<'_, '_>, c: MoveBody) -> Step<Outcome> {
    // The ranges of a deleted bucket no longer move, and unreplicated versions never do.
    if !c.is_unreplicated && !buckets::existing(tx, c.bucket_id)?.is_deleted() {
        buckets::open(tx, c.bucket_id, c.range_epoch, &c.key)?;
    }
    validate::key(&c.key)?;
    let Some(write) = &c.write else {
        return Err(Stop::invalid("bytes are moved to a write"));
    };
    let id = validate::striped(tx, write)?;
    if !c.upload_id.is_empty() {
        return move_uploaded_part(tx, &c, write.clone());
    }
    let row_keys = if c.is_unreplicated {
        vec![keys::unreplicated(c.bucket_id, &c.key, c.commit_order)]
    } else {
        // A retained version may be a noncurrent one as well.
        vec![
            keys::current(c.bucket_id, &c.key),
            keys::older(c.bucket_id, &c.key, c.commit_order),
            keys::retained(c.bucket_id, &c.key, c.commit_order),
            keys::recoverable(c.bucket_id, &c.key, c.commit_order),
        ]
    };
    let mut outcome = Err(gone());
    for row_key in row_keys {
        let Some(row) = rows::version_at(tx.rows(), &row_key)? else { continue };
        if row.is_delete_marker() || row.summary()?.commit_order != c.commit_order {
            continue;
        }
        match move_version(tx, &c, row.full()?, write.clone(), &id) {
            Ok(Some(object)) => tx.put_raw(row_key, VersionRow::encode(object)),
            Ok(None) => {}
            Err(refusal @ Stop::Refused(_)) => {
                outcome = outcome.or(Err(refusal));
                continue;
            }
            Err(failure) => return Err(failure),
        }
        outcome = Ok(Outcome::Done(Done {}));
    }
    outcome
}

/// Returns the record if it has changed.
fn move_version(
    tx: &mut Tx<'_, '_>,
    c: &MoveBody,
    mut object: ObjectVersion,
    write: Striped,
    id: &WriteId,
) -> Step<Option<ObjectVersion>> {
    match versions::kind(object.body.take())? {
        body::Kind::Striped(held) if c.part_number == 0 => {
            let kind = exchange(tx, &held, &c.former_write_id, write, id)?.map(body::Kind::Striped);
            Ok(kind.map(|kind| ObjectVersion { body: Some(Body { kind: Some(kind) }), ..object }))
        }
        body::Kind::Multipart(parts) if c.part_number != 0 => {
            if parts.home.is_some_and(|home| home != tx.home.0) {
                return Err(gone());
            }
            let set = versions::set_of(&parts)?;
            move_part(tx, &set, c.part_end, c.part_number, &c.former_write_id, write)?;
            Ok(None)
        }
        _ => Err(gone()),
    }
}

/// As [`apply`], of a part whose versions are in other groups.
pub(super) fn apply_shared(tx: &mut Tx<'_, '_>, c: MoveSharedPart) -> Step<Outcome> {
    let set = validate::upload_id(&c.upload_id)?;
    let c = c.change.unwrap_or_default();
    if !part_sets::is_held(tx, &set)? {
        return Err(gone());
    }
    let write = c.write.unwrap_or_default();
    move_part(tx, &set, c.part_end, c.part_number, &c.former_write_id, write)?;
    Ok(Outcome::Done(Done {}))
}

fn move_part(
    tx: &mut Tx<'_, '_>,
    set: &keys::UploadId,
    end: u64,
    number: u32,
    former: &[u8],
    write: Striped,
) -> Step<()> {
    exchange_part(tx, keys::adopted(set, end, validate::part_number(number)?), former, write)
}

/// Moves a part of an upload in progress.
fn move_uploaded_part(tx: &mut Tx<'_, '_>, c: &MoveBody, write: Striped) -> Step<Outcome> {
    let upload = validate::upload_id(&c.upload_id)?;
    let number = validate::part_number(c.part_number)?;
    uploads::find(tx, c.bucket_id, &c.key, &upload)?;
    exchange_part(tx, keys::part(&upload, number), &c.former_write_id, write)?;
    tx.touch(|| moved_rows::part_key(&keys::upload(c.bucket_id, &c.key, &upload), number));
    Ok(Outcome::Done(Done {}))
}

fn exchange_part(tx: &mut Tx<'_, '_>, row: Vec<u8>, former: &[u8], write: Striped) -> Step<()> {
    let id = validate::striped(tx, &write)?;
    let part: Option<Part> = tx.get(&row, "part row")?;
    let part = part.ok_or_else(gone)?;
    let Some(part::Body::Striped(held)) = &part.body else {
        return Err(gone());
    };
    if let Some(write) = exchange(tx, held, former, write, &id)? {
        let body = Some(part::Body::Striped(write));
        tx.put(row, &Part { body, ..part });
    }
    Ok(())
}

/// Lets go of `held`, and holds `write` instead; `None` when that was done before.
fn exchange(
    tx: &mut Tx<'_, '_>,
    held: &Striped,
    former: &[u8],
    write: Striped,
    id: &WriteId,
) -> Step<Option<Striped>> {
    if held.write_id == write.write_id {
        return Ok(None);
    }
    if held.write_id != former || held.size != write.size {
        return Err(gone());
    }
    let write = match references::find(tx, id)? {
        None => {
            tx.check_fence(id, &write)?;
            references::create(tx, &write)?;
            write
        }
        // Another copy of the same bytes was here before.
        Some(Reference { write: Some(today), n_holders: 1.., .. }) if today.size == write.size => {
            references::hold(tx, &today)?;
            today
        }
        Some(_) => {
            let why = format!("write {id} was given up, or has other bytes");
            return Err(Stop::refused(Reason::SourceGone, why));
        }
    };
    references::release(tx, held)?;
    Ok(Some(write))
}

fn gone() -> Stop {
    Stop::refused(Reason::SourceGone, "these bytes are not what the version has now")
}
