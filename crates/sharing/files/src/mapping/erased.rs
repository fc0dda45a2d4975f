//! Applies the record of an erasure to the files of a listing.

use super::Mapping;
use crate::erased::Standing;
use crate::source_file::SourceFile;
use futures::future::BoxFuture;
use lakeport_table_read::{Changed, Commits, Error, FileAction};
use std::sync::Arc;
use uuid::Uuid;

impl Mapping {
    pub(super) async fn standing(
        &self,
        version: u64,
        action: Option<FileAction>,
        file: &SourceFile,
    ) -> Result<Standing, Error> {
        let plan = self.plan_of(version);
        let standing = self.erased.standing(&self.context, plan, version, action, file).await?;
        // A client that applies vectors itself would apply the erased file's vector to the substitute.
        let is_unfit = (!self.applies_vectors && file.deleted.is_some())
            || (!plan.is_plain && file.is_change_data);
        Ok(match standing {
            Standing::Substitute(_) if is_unfit => Standing::Lost,
            standing => standing,
        })
    }

    /// Fails with [`Error::RowsErased`] if a client that reads all listed files would miss one. An error in the middle of a
    /// response, or at a file's URL, would not tell its user why.
    pub fn check_not_erased<'a>(
        &'a self,
        commits: &'a Arc<Commits>,
        client: Uuid,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            if !self.erased.covers_changes(commits.start) {
                return Ok(());
            }
            let mut changes = self.context.reader.changes_for(commits, client).await?;
            while let Some(change) = changes.next().await.transpose()? {
                let version = change.version;
                let Changed::Files(action, batch) = change.what else { continue };
                let is_read = self.reads_removed || action != FileAction::Remove;
                if !is_read || !self.erased.covers_changes(version) {
                    continue;
                }
                for at in 0..batch.len() {
                    let candidate = self.candidate(version, Some(action), &batch.row(at))?;
                    let Some((file, _)) = candidate else { continue };
                    if let Standing::Lost = self.standing(version, Some(action), &file).await? {
                        return Err(Error::RowsErased { version });
                    }
                }
            }
            Ok(())
        })
    }
}
