//! Answers and errors on the wire. What is unknown stays unknown: nothing that goes wrong between two
//! nodes turns into a word about a shard.

use crate::error::Error;
use crate::status::DriveStatus;
use lakeport_drive::{Answer, Damage, DriveState, Hardware};
use lakeport_proto::shard as wire;
use lakeport_types::DriveId;
use std::sync::Arc;
use std::time::Duration;

use super::messages::{Malformed, drive_bytes, drive_of};

pub(super) fn put_answer(answer: &Answer) -> wire::No {
    use wire::no::Kind;
    let kind = match answer {
        Answer::Absent => Kind::Absent(wire::Empty {}),
        Answer::Deleted => Kind::Deleted(wire::Empty {}),
        Answer::Corrupt { damage } => Kind::Corrupt(put_damage(*damage)),
        Answer::Unknown { reason } => Kind::Unknown(reason.clone()),
        Answer::Failed { reason } => Kind::Failed(reason.clone()),
        Answer::OutOfBounds { first_block, n_blocks, shard_len } => {
            Kind::OutOfBounds(wire::OutOfBounds {
                first_block: *first_block,
                n_blocks: *n_blocks,
                shard_len: *shard_len,
            })
        }
    };
    wire::No { kind: Some(kind) }
}

pub(super) fn take_answer(no: wire::No) -> Answer {
    use wire::no::Kind;
    match no.kind {
        Some(Kind::Absent(_)) => Answer::Absent,
        Some(Kind::Deleted(_)) => Answer::Deleted,
        Some(Kind::Corrupt(corrupt)) => match take_damage(corrupt) {
            Some(damage) => Answer::Corrupt { damage },
            None => Answer::unknown("a kind of corruption unknown to this release"),
        },
        Some(Kind::Unknown(reason)) => Answer::Unknown { reason },
        Some(Kind::Failed(reason)) => Answer::Failed { reason },
        Some(Kind::OutOfBounds(out)) => Answer::OutOfBounds {
            first_block: out.first_block,
            n_blocks: out.n_blocks,
            shard_len: out.shard_len,
        },
        None => Answer::unknown("a response unknown to this release"),
    }
}

fn put_damage(damage: Damage) -> wire::Corrupt {
    use wire::DamageKind as Kind;
    let (kind, block) = match damage {
        Damage::Header => (Kind::Header, 0),
        Damage::Trailer => (Kind::Trailer, 0),
        Damage::Block { block } => (Kind::Block, block),
        Damage::Root => (Kind::Root, 0),
        Damage::SegmentLost => (Kind::SegmentLost, 0),
        Damage::Map => (Kind::Map, 0),
    };
    wire::Corrupt { damage: kind.into(), block }
}

fn take_damage(corrupt: wire::Corrupt) -> Option<Damage> {
    use wire::DamageKind as Kind;
    Some(match corrupt.damage() {
        Kind::Header => Damage::Header,
        Kind::Trailer => Damage::Trailer,
        Kind::Block => Damage::Block { block: corrupt.block },
        Kind::Root => Damage::Root,
        Kind::SegmentLost => Damage::SegmentLost,
        Kind::Map => Damage::Map,
        Kind::DamageUnspecified => return None,
    })
}

pub(super) fn put_error(error: &Error) -> wire::Failure {
    use wire::failure::Kind;
    let kind = match error {
        Error::NoSuchDrive { .. } => Kind::NoSuchDrive(wire::Empty {}),
        Error::Busy { limit, .. } => Kind::Busy(*limit as u64),
        Error::StaleEpoch { seen, .. } => Kind::StaleEpoch(*seen),
        Error::Full { .. } => Kind::Full(wire::Empty {}),
        Error::Misuse { rule } => Kind::Misuse((*rule).to_owned()),
        Error::Failed { reason, .. } => Kind::Failed(reason.clone()),
        Error::Deadline { operation, .. } => Kind::Deadline((*operation).to_owned()),
    };
    wire::Failure { kind: Some(kind) }
}

pub(super) fn take_error(drive: DriveId, failure: wire::Failure) -> Error {
    use wire::failure::Kind;
    let failed = |reason: String| Error::Failed { drive, reason };
    match failure.kind {
        Some(Kind::NoSuchDrive(_)) => Error::NoSuchDrive { drive },
        Some(Kind::Busy(limit)) => {
            Error::Busy { drive, limit: usize::try_from(limit).unwrap_or(usize::MAX) }
        }
        Some(Kind::StaleEpoch(seen)) => Error::StaleEpoch { drive, seen },
        Some(Kind::Full(_)) => Error::Full { drive },
        Some(Kind::Misuse(rule)) => failed(format!("misuse: {rule}")),
        Some(Kind::Failed(reason)) => failed(reason),
        Some(Kind::Deadline(operation)) => {
            failed(format!("{operation} timed out on the remote node"))
        }
        None => failed("an error unknown to this release".to_owned()),
    }
}

pub(super) fn put_status(status: &DriveStatus) -> wire::Drive {
    use wire::DriveCondition as Condition;
    let mut drive = wire::Drive {
        drive_id: drive_bytes(status.drive),
        total_bytes: status.total_bytes,
        free_bytes: status.free_bytes,
        unchecked: status.unchecked,
        hardware: status.hardware.as_ref().map(|hardware| wire::Hardware {
            file_system: hardware.file_system.clone(),
            disks: hardware.disks.clone(),
            metadata_disks: hardware.metadata_disks.clone(),
            is_rotational: hardware.is_rotational,
        }),
        ..wire::Drive::default()
    };
    let condition = match &status.state {
        DriveState::Starting => Condition::Starting,
        DriveState::Ok => Condition::Well,
        DriveState::Full => Condition::Full,
        DriveState::Slow { waiting } => {
            drive.waiting_ms = u64::try_from(waiting.as_millis()).unwrap_or(u64::MAX);
            Condition::Slow
        }
        DriveState::Closed => Condition::Closed,
        DriveState::Failed { reason } => {
            drive.reason.clone_from(reason);
            Condition::Broken
        }
    };
    drive.set_condition(condition);
    drive
}

pub(super) fn take_status(drive: wire::Drive) -> Result<DriveStatus, Malformed> {
    use wire::DriveCondition as Condition;
    let state = match drive.condition() {
        Condition::Starting => DriveState::Starting,
        Condition::Well => DriveState::Ok,
        Condition::Full => DriveState::Full,
        Condition::Slow => DriveState::Slow { waiting: Duration::from_millis(drive.waiting_ms) },
        Condition::Closed => DriveState::Closed,
        Condition::Broken => DriveState::Failed { reason: drive.reason },
        // Not well, whatever it is.
        Condition::Unspecified => DriveState::Starting,
    };
    Ok(DriveStatus {
        drive: drive_of(&drive.drive_id)?,
        state,
        total_bytes: drive.total_bytes,
        free_bytes: drive.free_bytes,
        unchecked: drive.unchecked,
        hardware: drive.hardware.map(|hardware| {
            Arc::new(Hardware {
                file_system: hardware.file_system,
                disks: hardware.disks,
                metadata_disks: hardware.metadata_disks,
                is_rotational: hardware.is_rotational,
            })
        }),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    #[test]
    fn the_six_answers_stay_apart() {
        for answer in [
            Answer::Absent,
            Answer::Deleted,
            Answer::corrupt(Damage::Block { block: 7 }),
            Answer::corrupt(Damage::Root),
            Answer::unknown("starting"),
            Answer::failed("input/output error"),
            Answer::OutOfBounds { first_block: 1, n_blocks: 2, shard_len: 3 },
        ] {
            assert_eq!(take_answer(put_answer(&answer)), answer);
        }
    }

    /// An answer of a later version is no word about the shard.
    #[test]
    fn what_is_not_understood_is_unknown() {
        assert!(!take_answer(wire::No { kind: None }).is_gone());
        let corrupt = wire::Corrupt { damage: 99, block: 0 };
        let kind = Some(wire::no::Kind::Corrupt(corrupt));
        assert!(matches!(take_answer(wire::No { kind }), Answer::Unknown { .. }));
    }

    #[test]
    fn errors_and_drives_come_back() {
        let drive = DriveId(Uuid::from_u128(5));
        for error in [
            Error::NoSuchDrive { drive },
            Error::Busy { drive, limit: 3 },
            Error::StaleEpoch { drive, seen: 4 },
            Error::Full { drive },
            Error::Failed { drive, reason: "gone".into() },
        ] {
            assert_eq!(take_error(drive, put_error(&error)), error);
        }
        for state in [
            DriveState::Ok,
            DriveState::Full,
            DriveState::Slow { waiting: Duration::from_millis(1_500) },
            DriveState::Failed { reason: "x".into() },
        ] {
            let status = DriveStatus {
                drive,
                state,
                total_bytes: 10,
                free_bytes: 4,
                unchecked: true,
                hardware: Some(Arc::new(Hardware {
                    file_system: "h/sda1".into(),
                    disks: vec!["h/sda".into()],
                    metadata_disks: vec!["h/sdb".into()],
                    is_rotational: Some(true),
                })),
            };
            assert_eq!(take_status(put_status(&status)), Ok(status));
        }
    }
}
