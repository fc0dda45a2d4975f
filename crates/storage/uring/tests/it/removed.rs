//! Files and folders are removed under an open drive. What is written into them is found by nobody,
//! so no flush of it may succeed.

use lakeport_env::AlignedBuf;
use lakeport_uring::{Choice, open_drive_io};
use std::io::ErrorKind;

const BOTH: [Choice; 2] = [Choice::Uring, Choice::Threads];

/// `rm -rf` of a drive's folder leaves its open files writable, and `fdatasync` succeeds on them.
#[tokio::test]
async fn a_flush_of_a_removed_file_fails_and_so_do_all_later_ones() {
    for choice in BOTH {
        let dir = tempfile::tempdir().unwrap();
        let opened = open_drive_io(dir.path(), choice).unwrap();
        let removed = opened.io.create("a", 8192).await.unwrap();
        let kept = opened.io.create("b", 8192).await.unwrap();
        opened.io.sync(removed).await.unwrap();
        std::fs::remove_file(dir.path().join("a")).unwrap();
        opened.io.sync(kept).await.unwrap();
        let bytes = AlignedBuf::from_slice(&[7; 4096]);
        opened.io.write_at(removed, 0, bytes).await.0.unwrap();
        let refused = opened.io.sync(removed).await.unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::NotFound, "{choice:?}: {refused}");
        opened.io.sync(kept).await.unwrap_err();
        opened.io.create("c", 4096).await.unwrap_err();
    }
}

#[tokio::test]
async fn a_removed_directory_has_no_space() {
    for choice in BOTH {
        let dir = tempfile::tempdir().unwrap();
        let opened = open_drive_io(dir.path(), choice).unwrap();
        opened.io.space().await.unwrap();
        std::fs::remove_dir_all(dir.path()).unwrap();
        let refused = opened.io.space().await.unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::NotFound, "{choice:?}: {refused}");
        opened.io.create("a", 4096).await.unwrap_err();
    }
}
