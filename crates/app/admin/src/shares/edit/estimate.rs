//! Tells the owner what the copies of restricted tables will cost.

use super::Edit;
use crate::cluster::rebuild::print_duration;
use crate::shares::view::some_of;
use lakeport_metadata::control::{ControlView, TableOptions, TableSource};
use lakeport_settings::SHARING_REWRITE_CACHE;
use lakeport_sharing_pipeline::CopyEstimate;
use lakeport_table_read::rewrites_files;
use lakeport_types::format_size;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long one edit lists files for its estimate.
const ESTIMATING_MAX: Duration = Duration::from_secs(3);
/// The assumed rate of one core, in bytes of source files. It depends on codecs and on how many rows pass.
const BYTES_PER_CORE_SECOND: u64 = 50 << 20;

/// The copies of all tables whose restrictions an edit sets.
#[derive(Default)]
pub(super) struct Copies {
    tables: Vec<String>,
    estimate: CopyEstimate,
    spent: Duration,
    is_incomplete: bool,
}

impl Edit<'_> {
    pub(super) async fn estimate(
        &mut self,
        name: &str,
        table: &TableSource,
        options: &TableOptions,
    ) {
        if !rewrites_files(options) {
            return;
        }
        let copies = &mut self.copies;
        let began = Instant::now();
        let n_before = copies.estimate.n_files;
        let left = ESTIMATING_MAX.saturating_sub(copies.spent);
        let count =
            self.admin.sharing.validator.estimate_copies(table, options, &mut copies.estimate);
        let counted = timeout(left, count).await;
        copies.is_incomplete |= !matches!(counted, Ok(Ok(())));
        copies.spent += began.elapsed();
        if copies.estimate.n_files > n_before {
            copies.tables.push(name.to_owned());
        }
    }
}

impl Copies {
    pub(super) fn note(&self) -> Option<String> {
        let CopyEstimate { n_files, bytes, is_per_recipient, .. } = self.estimate;
        let time = print_duration(Duration::from_secs(bytes.div_ceil(BYTES_PER_CORE_SECOND)));
        let mut note = format!(
            "{}: the copies of {n_files} file{} take an estimated {time} of CPU time, and up to about {} of the rewrite cache",
            some_of(&self.tables),
            if n_files == 1 { "" } else { "s" },
            format_size(bytes)
        );
        if is_per_recipient {
            note.push_str(", if they are made together and each row goes to one recipient");
        }
        if self.is_incomplete {
            note.push_str(". Not all files could be counted, so it may be more");
        }
        (n_files > 0).then_some(note)
    }

    pub(super) fn warning(&self, view: &ControlView) -> Option<String> {
        let cache = SHARING_REWRITE_CACHE.get(view);
        let columns = Vec::from_iter(self.estimate.filtered_by.iter().cloned());
        let advice = if columns.is_empty() {
            "Share fewer partitions with `--partition-filter`".to_owned()
        } else {
            format!(
                "Partition the data by {}, so that the filter selects whole files",
                some_of(&columns)
            )
        };
        (self.estimate.bytes > cache).then(|| {
            format!(
                "{}: the copies may exceed the rewrite cache of {}, and reads would then make them again and again. \
                 {advice}, or raise the setting {}",
                some_of(&self.tables),
                format_size(cache),
                SHARING_REWRITE_CACHE.name()
            )
        })
    }
}
