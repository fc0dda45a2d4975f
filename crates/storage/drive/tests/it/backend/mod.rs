//! The same suite over every way in which a drive reaches its bytes: the simulated drive with its
//! map in memory, and folders of the disk, read and written through io_uring and through threads,
//! with the map in a RocksDB beside them as on a server.
//!
//! Each function of the suite takes a subject, and lets it live once or several times. The end of
//! a boot is that of a killed process: nothing is closed, what was under way is dropped.

mod cut;
mod gone;
mod history;
mod slow;
mod small;
mod subject;
mod suite;
mod tampered;

/// One test for each function of the suite.
macro_rules! drive_suite {
    ($backend:ident, $subject:expr) => {
        drive_suite!($backend, $subject;
            suite::shards_are_read_as_written
            suite::ranges_of_blocks
            suite::long_trailers
            suite::deleted_is_not_absent
            suite::epochs_outlive_the_process
            suite::census_by_placement_group
            suite::emptied_segments_go
            suite::dead_extents_are_punched
            suite::the_image_of_the_drive_as_a_shard
            suite::damage_is_told
            suite::the_six_answers
            suite::everything_at_once
            suite::a_full_drive_is_not_dead
            suite::a_formatted_drive_is_never_formatted_again
            history::random_histories
            cut::killed_before_every_operation
            gone::the_device_gives_errors_only
            slow::a_device_that_does_not_answer
        );
    };
    ($backend:ident, $subject:expr; $($module:ident::$name:ident)*) => {
        mod $backend {
            $(#[test] fn $name() { super::$module::$name(|| $subject) })*
        }
    };
}

drive_suite!(simulated, super::subject::Subject::simulated());
drive_suite!(uring, super::subject::Subject::folder(lakeport_uring::Choice::Uring));
drive_suite!(threads, super::subject::Subject::folder(lakeport_uring::Choice::Threads));
