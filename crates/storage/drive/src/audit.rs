//! Compares the segment files with the extent map while the drive is in service.
//!
//! A quick start trusts the rows of sealed segments. The audit makes up for that: its first step
//! compares the names in the directory with the rows, and each later one reads one header, until all
//! have been read once: 1% of what a disk can do, and 21 hours for 20 TB. A segment that a read could
//! not open is checked out of turn, and so is one whose space is about to be reclaimed.
//!
//! A mismatch means that files were removed or exchanged, or that the map is an old copy. The drive
//! then fails and asks to be reopened; that start checks every file and rebuilds the map. Until
//! then no wrong bytes are served, because readers verify hashes, and none are freed.

use crate::drive::Drive;
use crate::error::Error;
use crate::map::{SegmentStatus, SegmentUse};
use crate::recovery::{Identified, identify_one};
use crate::segment::{Segment, file_name};
use std::sync::Arc;

/// What is left to do. Nothing, after a start that checked every file.
#[derive(Default)]
pub(crate) struct Audit {
    is_listing_due: bool,
    /// Where reading headers goes on.
    next: Option<u32>,
    /// A segment that a read could not open.
    pub(crate) suspect: Option<u32>,
}

impl Audit {
    /// Everything is still to be checked.
    pub(crate) fn begin(&mut self) {
        (self.is_listing_due, self.next) = (true, Some(0));
    }
}

impl Drive {
    /// The next step. The caller holds the reclaim lock, so no sealed segment goes away meanwhile.
    pub(crate) async fn audit_step(&self) -> Result<(), Error> {
        let suspect = self.audit.lock().suspect.take();
        if let Some(number) = suspect {
            self.check_sealed(number).await?;
        }
        if self.audit.lock().is_listing_due {
            self.check_names().await?;
            self.audit.lock().is_listing_due = false;
            return Ok(());
        }
        let Some(from) = self.audit.lock().next else {
            return Ok(());
        };
        let next = self.map.with_segments(|rows| rows.sealed_from(from).next());
        self.audit.lock().next = next.and_then(|number| number.checked_add(1));
        match next {
            Some(number) => self.check_sealed(number).await,
            None => Ok(()),
        }
    }

    async fn check_names(&self) -> Result<(), Error> {
        // Taken first: a segment that is sealed later may be too new for the listing.
        let sealed: Vec<u32> = self.map.with_segments(|rows| rows.sealed_from(0).collect());
        let listed = self.device.segment_numbers().await?;
        if let Some(last) = listed.last() {
            self.segments.note_number(*last);
        }
        for number in sealed {
            if listed.binary_search(&number).is_err() {
                self.check_sealed(number).await?;
            }
        }
        for number in listed {
            // A new file has its row by now.
            if self.map.with_segments(|rows| rows.get(number).is_none())
                && let Identified::Segment(_) = identify_one(self, number, None).await?
            {
                return Err(self.mismatch(number, "is not in the extent map").await);
            }
        }
        Ok(())
    }

    /// Fails the drive if the segment is sealed and its file is not the one that its row describes.
    async fn check_sealed(&self, number: u32) -> Result<(), Error> {
        let row = self.map.with_segments(|rows| rows.get(number).copied());
        let Some(row) = row.filter(|row| row.status == SegmentStatus::Sealed) else {
            return Ok(());
        };
        let problem = match identify_one(self, number, Some(&row)).await? {
            Identified::Segment(found) if found.header.incarnation == row.incarnation => {
                return Ok(());
            }
            Identified::Segment(_) => "is older or newer than the extent map",
            Identified::Gone => "is missing or empty",
            Identified::Damaged => "is not a segment of this drive",
        };
        Err(self.mismatch(number, problem).await)
    }

    async fn mismatch(&self, number: u32, problem: &str) -> Error {
        let reason = format!(
            "{} {problem}; the drive will be reopened to rebuild its extent map",
            file_name(number)
        );
        // If this fails, the audit after the next start finds the same mismatch.
        let _ = self.map.change(|map| map.set_boot(None)).await;
        self.fail_until_reopened(reason.clone());
        Error::Failed { reason }
    }

    /// A sealed segment with its file open and checked, for punching, compacting or releasing it.
    pub(crate) async fn open_to_reclaim(
        &self,
        used: SegmentUse,
    ) -> Result<Option<Arc<Segment>>, Error> {
        self.check_sealed(used.0).await?;
        match self.segment(used) {
            Some(segment) if self.open_file(&segment).await? => Ok(Some(segment)),
            _ => Ok(None),
        }
    }
}
