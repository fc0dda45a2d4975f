//! Each backend passes the suite on the disk and on the memory file system, past the page cache and
//! through it.

use lakeport_env::suite::Subject;
use lakeport_uring::{Choice, DirectIo, Settings, open_drive_io_with};
use std::path::Path;

fn drive(parent: &Path, choice: Choice, direct: DirectIo) -> Subject {
    let dir = tempfile::tempdir_in(parent).unwrap();
    let settings = Settings { label: "test".to_owned(), direct, lock: None };
    let opened = open_drive_io_with(dir.path(), choice, settings).unwrap();
    Subject::keeping(opened.io, dir)
}

fn disk(choice: Choice) -> Subject {
    drive(&std::env::temp_dir(), choice, DirectIo::WherePossible)
}

fn memory(choice: Choice) -> Subject {
    drive(Path::new("/dev/shm"), choice, DirectIo::WherePossible)
}

fn cached(choice: Choice) -> Subject {
    drive(&std::env::temp_dir(), choice, DirectIo::Never)
}

lakeport_env::drive_io_suite! {
    uring_on_disk: || super::disk(lakeport_uring::Choice::Uring),
    uring_in_memory: || super::memory(lakeport_uring::Choice::Uring),
    uring_through_the_page_cache: || super::cached(lakeport_uring::Choice::Uring),
    threads_on_disk: || super::disk(lakeport_uring::Choice::Threads),
    threads_in_memory: || super::memory(lakeport_uring::Choice::Threads),
    threads_through_the_page_cache: || super::cached(lakeport_uring::Choice::Threads),
}
