//! Lists the tasks of this crate for the worker's main loop.

use crate::decision::{ConfirmCondition, ConfirmPartition};
use crate::erased::{HashRows, SumRows};
use crate::file_plan::FindAbsentColumns;
use crate::flaws::FindFlaws;
use crate::footer_checks::{CheckPlain, FindLocalTimes, FindTrim};
use crate::patched::WriteRowGroups;
use crate::rewrite::Rewrite;
use crate::sample::{ReadRows, Sample};
use crate::spliced::{CheckSplice, LayOutSplice};
use crate::split::Pass;
use crate::tasks::handler;
use crate::unchanged::DigestRows;
use lakeport_table_read::worker::Handler;

/// The tasks that a worker process runs for shares.
pub const TASKS: &[Handler] = &[
    handler::<CheckPlain>(),
    handler::<CheckSplice>(),
    handler::<ConfirmCondition>(),
    handler::<ConfirmPartition>(),
    handler::<DigestRows>(),
    handler::<FindAbsentColumns>(),
    handler::<FindLocalTimes>(),
    handler::<FindTrim>(),
    handler::<HashRows>(),
    handler::<LayOutSplice>(),
    handler::<ReadRows>(),
    handler::<Rewrite>(),
    handler::<Sample>(),
    handler::<SumRows>(),
    handler::<WriteRowGroups>(),
    Handler::of::<FindFlaws>(),
    Handler::of::<Pass>(),
];
