use super::*;
use crate::{AlignedBuf, DriveIo, FileId};

mod suite {
    use crate::sim::SimDrive;
    use crate::suite::Subject;
    use std::sync::Arc;

    fn drive() -> Subject {
        let drive = SimDrive::new(64 << 20);
        drive.shuffle(11, 5);
        Subject::new(Arc::new(drive))
    }

    crate::drive_io_suite!(simulated: super::drive);
}

fn buf(byte: u8) -> AlignedBuf {
    AlignedBuf::from_slice(&[byte; 8192])
}

async fn write(drive: &SimDrive, file: FileId, byte: u8) {
    drive.write_at(file, 0, buf(byte)).await.0.unwrap();
}

async fn with_file() -> (SimDrive, FileId) {
    let drive = SimDrive::new(1 << 20);
    let file = drive.create("a", 16384).await.unwrap();
    (drive, file)
}

#[tokio::test]
async fn only_a_sync_makes_durable() {
    let (drive, file) = with_file().await;
    write(&drive, file, 1).await;
    assert_eq!(drive.peek("a", 0, 1), [1]);
    assert_eq!(drive.crash(0).peek("a", 0, 1), [0]);
    assert!(drive.sync(file).await.is_err(), "off after a crash");

    let (drive, file) = with_file().await;
    write(&drive, file, 1).await;
    drive.sync(file).await.unwrap();
    for seed in 0..10 {
        assert_eq!(drive.crash(seed).peek("a", 0, 8192), [1; 8192]);
    }
}

#[tokio::test]
async fn a_sync_called_before_the_write_completed_proves_nothing() {
    let (drive, file) = with_file().await;
    let write = drive.write_at(file, 0, buf(1));
    drive.sync(file).await.unwrap();
    write.await.0.unwrap();
    assert_eq!(drive.crash(0).peek("a", 0, 1), [0]);
}

#[tokio::test]
async fn sectors_tear() {
    let (drive, file) = with_file().await;
    write(&drive, file, 1).await;
    let after = drive.crash_with(Survival::Sectors(7)).peek("a", 0, 8192);
    let sectors: Vec<bool> = after.chunks(SECTOR).map(|s| s == [1; SECTOR]).collect();
    assert!(sectors.contains(&true) && sectors.contains(&false));
    for sector in after.chunks(SECTOR) {
        assert!(sector.iter().all(|b| *b == sector[0]), "a sector is whole");
    }
}

#[tokio::test]
async fn power_goes_before_the_operation_named() {
    let (drive, file) = with_file().await;
    drive.cut_power_at(drive.ops() + 1);
    write(&drive, file, 1).await;
    assert!(drive.sync(file).await.is_err());
    assert!(drive.is_off());
    assert!(drive.list().await.is_err());
}

#[tokio::test]
async fn a_failed_sync_is_not_healed_by_a_later_one() {
    let mut lost = 0;
    for seed in 0..20 {
        let (drive, file) = with_file().await;
        drive.shuffle(seed, 0);
        drive.fail_sync(0);
        write(&drive, file, 1).await;
        assert!(drive.sync(file).await.is_err());
        drive.sync(file).await.unwrap();
        assert_eq!(drive.peek("a", 0, 1), [1], "the page cache still has it");
        lost += usize::from(drive.crash(1).peek("a", 0, 1) == [0]);
    }
    assert!(lost > 0);
}

#[tokio::test]
async fn a_lying_drive_loses_what_it_synced() {
    let (drive, file) = with_file().await;
    drive.lie_about_sync(true);
    write(&drive, file, 1).await;
    drive.sync(file).await.unwrap();
    assert_eq!(drive.crash(0).peek("a", 0, 1), [0]);
}

#[tokio::test]
async fn space_is_counted() {
    let drive = SimDrive::new(65536);
    let file = drive.create("a", 65536).await.unwrap();
    let full = drive.create("b", 4096).await.unwrap_err();
    assert_eq!(full.kind(), std::io::ErrorKind::StorageFull);
    drive.punch(file, 8192, 8192).await.unwrap();
    assert_eq!(drive.space().await.unwrap().free, 8192);
    drive.create("b", 8192).await.unwrap();
    let (result, _) = drive.write_at(file, 8192, buf(1)).await;
    assert_eq!(
        result.unwrap_err().kind(),
        std::io::ErrorKind::StorageFull,
        "a punched range has no space of its own"
    );
    drive.remove("b").await.unwrap();
    assert_eq!(drive.space().await.unwrap().free, 0, "b is still open");
}

#[tokio::test]
async fn a_create_cut_off_may_leave_a_name_without_space() {
    let mut lengths = std::collections::BTreeSet::new();
    for seed in 0..30 {
        let (drive, _) = with_file().await;
        drive.cut_power_at(drive.ops());
        assert!(drive.create("b", 8192).await.is_err());
        let files = drive.crash(seed).files();
        lengths.insert(files.get(1).map(|f| f.1));
    }
    assert_eq!(lengths, [None, Some(0), Some(8192)].into());
}

#[tokio::test]
async fn bad_sectors_flips_and_swaps() {
    let (drive, file) = with_file().await;
    write(&drive, file, 1).await;
    drive.fail_reads_of("a", 4096..4097);
    assert!(drive.read_at(file, 0, buf(0)).await.0.is_err());
    let one = AlignedBuf::zeroed(4096);
    assert!(drive.read_at(file, 0, one).await.0.is_ok());
    drive.flip("a", 5, 0x80);
    assert_eq!(drive.peek("a", 5, 1), [0x81]);
    drive.swap("a", 0, "a", 8192, 4096);
    assert_eq!(drive.peek("a", 8192 + 5, 1), [0x81]);
    assert_eq!(drive.peek("a", 5, 1), [0]);
    let past = drive.read_at(file, 12288, buf(0)).await.0.unwrap_err();
    assert_eq!(past.kind(), std::io::ErrorKind::UnexpectedEof);
}
