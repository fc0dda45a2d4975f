//! Which files the credentials for a table open when its history is withheld.

use crate::gateway::Gateway;
use async_trait::async_trait;
use lakeport_metadata::control::{ControlView, SharedTable};
use std::sync::Weak;

/// Knows the files of a table's snapshots. The catalog implements it, because it takes reading manifests.
#[async_trait]
pub trait CurrentFiles: Send + Sync {
    /// Whether an object of the table's bucket belongs to the Iceberg snapshot or Delta version `pin`, or to one of the
    /// latest after it. `None` if that can't be found out now.
    async fn contains(
        &self,
        view: &ControlView,
        table: &SharedTable,
        pin: u64,
        key: &str,
    ) -> Option<bool>;
}

impl Gateway {
    /// Until this is called, credentials for a table whose history is withheld open nothing.
    pub fn set_current_files(&self, files: Weak<dyn CurrentFiles>) {
        *self.current_files.write() = Some(files);
    }

    /// As [`CurrentFiles::contains`]; always true if the whole history is shared.
    pub(crate) async fn is_in_shared_history(
        &self,
        view: &ControlView,
        table: &SharedTable,
        pin: u64,
        key: &str,
    ) -> Option<bool> {
        if table.history && table.start_version == 0 {
            return Some(true);
        }
        let files = self.current_files.read().as_ref().and_then(Weak::upgrade);
        match files {
            Some(files) => files.contains(view, table, pin, key).await,
            None => Some(false),
        }
    }
}
