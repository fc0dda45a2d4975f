//! Sets up the node's worker processes, and is the entry point of one.

use crate::budgets::Budgets;
use async_trait::async_trait;
use lakeport_metadata::control::VERDICTS;
use lakeport_metadata::{CONFIRMED_MAX, Freshness, MetadataClient};
use lakeport_proto::control::VerdictRow;
use lakeport_proto::control::command::Kind;
use lakeport_table_read::worker::{Handler, Verdicts, install_verdicts, serve};
use lakeport_worker::Supervisor;
use std::io;
use std::sync::{Arc, Weak};

fn tasks() -> Vec<Handler> {
    [
        lakeport_table_read::TASKS,
        lakeport_table_write::TASKS,
        lakeport_sharing_files::TASKS,
        lakeport_sharing_iceberg::TASKS,
    ]
    .concat()
}

/// Runs the tasks of the node that has started this process, until the node ends.
pub fn run_worker() -> io::Result<()> {
    serve(tasks())
}

/// Makes this process decode writers' files only in workers.
pub(crate) fn install(budgets: &Budgets, metadata: &Arc<dyn MetadataClient>) -> io::Result<()> {
    install_verdicts(ControlVerdicts(Arc::downgrade(metadata)));
    Supervisor::install(budgets.of_workers(), budgets.cpus)
}

/// Keeps verdicts in the control state. It lasts as long as the process, so it must not keep the metadata stores open.
struct ControlVerdicts(Weak<dyn MetadataClient>);

#[async_trait]
impl Verdicts for ControlVerdicts {
    async fn get(&self, id: [u8; 32]) -> Option<String> {
        let view = self.0.upgrade()?.control(Freshness::Confirmed).await.ok()?;
        Some(view.verdict(&id).ok()??.why)
    }

    async fn record(&self, id: [u8; 32], why: String) {
        let Some(metadata) = self.0.upgrade() else {
            return;
        };
        let view = metadata.control(Freshness::Confirmed).await;
        if !view.is_ok_and(|view| view.has_level(VERDICTS).unwrap_or(false)) {
            return;
        }
        let row = VerdictRow { id: id.to_vec().into(), why, revision: 0 };
        match metadata.propose_control(Kind::PutVerdict(row)).await {
            // The failed query waits, so that its retry finds the verdict on every node.
            Ok(_) => tokio::time::sleep(CONFIRMED_MAX).await,
            Err(error) => tracing::warn!(%error, "failed to record that a file has ended a worker"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn tasks_have_distinct_names() {
        let mut names = HashSet::new();
        for task in tasks() {
            assert!(names.insert(task.name), "{}", task.name);
        }
    }
}
