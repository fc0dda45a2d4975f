//! A drive breaks, or its files go, while it runs. It must say so and end nothing well that nobody
//! will ever find.

use super::subject::Subject;
use crate::rig::{assert_gone, assert_here, contents, get, id, place, put, put_bytes};
use lakeport_checksum::BLOCK;
use lakeport_drive::{Answer, Drive, DriveState, Error, Purpose};
use lakeport_uring::Choice;
use std::sync::Arc;

const BOTH: [Choice; 2] = [Choice::Uring, Choice::Threads];

fn is_failed(drive: &Drive) -> bool {
    matches!(drive.state(), DriveState::Failed { .. })
}

async fn assert_refuses(drive: &Arc<Drive>) {
    let refused = drive.begin(id(90), place(), Purpose::Client).err();
    assert!(matches!(refused, Some(Error::Failed { .. })), "{refused:?}");
    let refused = drive.delete(&[id(1)]).await;
    assert!(matches!(refused, Err(Error::Failed { .. })), "{refused:?}");
    let refused = drive.set_epoch(place().placement_group, 9).await;
    assert!(matches!(refused, Err(Error::Failed { .. })), "{refused:?}");
    let refused = drive.maintenance_once().await;
    assert!(matches!(refused, Err(Error::Failed { .. })), "{refused:?}");
    assert!(drive.checkpoint().await.is_err());
    assert!(drive.close().await.is_err());
}

/// Every operation gives EIO: nobody who only reads may find the drive well for ever.
pub(super) fn the_device_gives_errors_only(subject: impl Fn() -> Subject) {
    let subject = subject();
    subject.boot(async |drive| {
        put(drive, id(1), BLOCK).await.unwrap();
        put(drive, id(2), 100).await.unwrap();
        drive.delete(&[id(2)]).await.unwrap();
        subject.hand().break_device();
        let failed = get(drive, id(1)).await;
        assert!(matches!(failed, Err(Answer::Failed { .. })), "{failed:?}");
        assert!(drive.maintenance_once().await.is_err());
        assert!(is_failed(drive), "{:?}", drive.state());
        assert_refuses(drive).await;
    });
    // Those who only write find out at once.
    subject.boot(async |drive| {
        assert_here(drive, id(1), BLOCK).await;
        subject.hand().break_device();
        let mut tries = 0;
        while !is_failed(drive) {
            assert!(put(drive, id(3), BLOCK).await.is_err());
            tries += 1;
            assert!(tries < 20, "{tries} failed writes, and the drive goes on");
        }
        assert_refuses(drive).await;
    });
    subject.boot(async |drive| {
        assert_here(drive, id(1), BLOCK).await;
        assert_gone(drive, id(2)).await;
        put(drive, id(3), BLOCK).await.unwrap();
    });
}

/// `rm -rf` of the folder of a running drive. Its open files can still be written and flushed, so
/// the kernel says yes to everything; whoever is told so loses it at the next start.
#[test]
fn the_folder_is_removed_under_a_writer() {
    for choice in BOTH {
        let subject = Subject::folder(choice);
        subject.boot(async |drive| {
            put(drive, id(1), BLOCK).await.unwrap();
            std::fs::remove_dir_all(subject.data().unwrap()).unwrap();
            let result = put(drive, id(2), 100).await;
            assert!(matches!(result, Err(Error::OutcomeUnknown { .. })), "{choice:?}: {result:?}");
            assert!(is_failed(drive), "{:?}", drive.state());
            // What is open can be read, and is: a reader is helped by it.
            assert_here(drive, id(1), BLOCK).await;
            assert_refuses(drive).await;
        });
    }
}

/// The same while nobody writes: maintenance notices.
#[test]
fn the_folder_is_removed_under_an_idle_drive() {
    for choice in BOTH {
        let subject = Subject::folder(choice);
        subject.boot(async |drive| {
            put(drive, id(1), BLOCK).await.unwrap();
            std::fs::remove_dir_all(subject.data().unwrap()).unwrap();
            assert!(drive.maintenance_once().await.is_err());
            assert!(is_failed(drive), "{:?}", drive.state());
            assert_refuses(drive).await;
        });
    }
}

/// Only the files are removed, by a cleaner that empties the folder.
#[test]
fn the_files_are_removed_under_a_drive() {
    for choice in BOTH {
        let subject = Subject::folder(choice);
        subject.boot(async |drive| {
            put(drive, id(1), BLOCK).await.unwrap();
            for file in std::fs::read_dir(subject.data().unwrap()).unwrap() {
                std::fs::remove_file(file.unwrap().path()).unwrap();
            }
            // Deletes must not be told as done either.
            let deleted = drive.delete(&[id(1)]).await;
            assert!(deleted.is_err(), "{choice:?}: {deleted:?}");
            assert!(is_failed(drive), "{:?}", drive.state());
            assert_refuses(drive).await;
        });
        // An empty folder is what an unmounted drive leaves: unformatted, and nothing is made.
        let opened = subject.try_boot(async |_| ());
        assert_eq!(opened, Err(Error::Unformatted));
        let lock_only = std::fs::read_dir(subject.data().unwrap()).unwrap();
        assert!(lock_only.count() <= 1, "looking changes nothing");
    }
}

/// A segment is cut short by hand: its shards are told as failed or damaged, never as absent.
#[test]
fn a_segment_is_truncated_under_a_drive() {
    for choice in BOTH {
        let subject = Subject::folder(choice);
        subject.boot(async |drive| {
            for n in 1..8 {
                put(drive, id(n), BLOCK).await.unwrap();
            }
            let path = subject.data().unwrap().join("segment.00000000");
            let file = std::fs::OpenOptions::new().write(true).open(path);
            file.unwrap().set_len(0).unwrap();
            let mut n_lost = 0;
            for n in 1..8 {
                match get(drive, id(n)).await {
                    Ok(bytes) => assert!(bytes == contents(id(n), BLOCK)),
                    Err(answer) => {
                        let loud = matches!(answer, Answer::Corrupt { .. } | Answer::Failed { .. });
                        assert!(loud, "{answer}");
                        n_lost += 1;
                        let bytes = contents(id(n), BLOCK);
                        put_bytes(drive, id(n), &bytes, Purpose::Heal).await.unwrap();
                    }
                }
            }
            assert_eq!(n_lost, 3);
            for n in 1..8 {
                assert_here(drive, id(n), BLOCK).await;
            }
        });
    }
}
