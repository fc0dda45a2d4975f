use super::subject::Subject;
use crate::rig::{assert_here, get, id, put, settings};
use lakeport_checksum::BLOCK;
use lakeport_drive::{Drive, DriveState, Settings};
use std::sync::Arc;
use std::time::Duration;

/// The device takes everything and answers nothing, as a disk does that resets itself. The drive
/// says so without asking it, and is well again when the answers come.
pub(super) fn a_device_that_does_not_answer(subject: impl Fn() -> Subject) {
    let subject = subject().with(Settings { slow_after: Duration::from_millis(1), ..settings() });
    subject.boot(async |drive| {
        put(drive, id(1), BLOCK).await.unwrap();
        until(drive, |state| *state == DriveState::Ok).await;
        subject.hand().hold(true);
        let writing = tokio::spawn({
            let drive = drive.clone();
            async move { put(&drive, id(2), BLOCK).await }
        });
        let is_slow = |state: &DriveState| matches!(state, DriveState::Slow { .. });
        until(drive, is_slow).await;
        // A reader that gives up does not make it look well.
        let reading = tokio::spawn({
            let drive = drive.clone();
            async move { get(&drive, id(1)).await }
        });
        tokio::task::yield_now().await;
        reading.abort();
        let _ = reading.await;
        assert!(is_slow(&drive.state()));
        assert!(!writing.is_finished());
        subject.hand().hold(false);
        writing.await.unwrap().unwrap();
        until(drive, |state| *state == DriveState::Ok).await;
        assert_here(drive, id(1), BLOCK).await;
        assert_here(drive, id(2), BLOCK).await;
    });
}

async fn until(drive: &Arc<Drive>, reached: impl Fn(&DriveState) -> bool) {
    while !reached(&drive.state()) {
        tokio::task::yield_now().await;
    }
}
