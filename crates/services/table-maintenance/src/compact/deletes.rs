//! The second step of a run, which converts and merges delete files, and merges manifests.
//!
//! It surveys the table again, so it also converts the equality deletes that arrived while data
//! files were rewritten.

use super::left::LeftFiles;
use super::replace::Change;
use super::{Compaction, PASS_TIME_MAX, RUN_TIME_MAX, Setup, amount};
use lakeport_catalog::extension::Error;
use lakeport_table_read::Error as TableError;
use lakeport_table_write::{Converted, DeleteSurvey, FileIo, convert_deletes, survey_deletes};
use lakeport_types::{ErrorClass, HasClass};
use std::sync::Arc;
use tokio::time::Instant;

impl Compaction<'_> {
    pub(super) async fn compact_deletes(
        &self,
        run: &str,
        left: &mut LeftFiles,
    ) -> Result<(), Error> {
        let began = Instant::now();
        while self.pass_over_deletes(run, left).await? && began.elapsed() < RUN_TIME_MAX {}
        Ok(())
    }

    /// Makes at most one commit. Returns whether another pass would get further.
    async fn pass_over_deletes(&self, run: &str, left: &mut LeftFiles) -> Result<bool, Error> {
        let (row, base) = self.state().await?;
        let setup = self.setup(run, &row, &base.metadata, u64::MAX)?;
        let table = Arc::new(base.metadata.clone());
        let survey = survey_deletes(self.api.reader(), &setup.locations, table);
        let Some(survey) = survey.await.map_err(|error| left.explain(&error))? else {
            return Ok(false);
        };
        let files = self.file_io();
        let mut converted = Converted::default();
        let is_cut_off = self.convert(&survey, &setup, &files, &mut converted, left).await;
        let n_converted = converted.new.len() as u64;
        let data = Arc::clone(&survey.data);
        let has_more = data.has_more;
        let change = Change::Deletes(survey, Arc::new(converted));
        let done = self.commit(&row, &base, data, change, &files).await?;
        left.n_overtaken += n_converted.saturating_sub(done.n_delete_files.1);
        left.n_equality_files = done.n_equality_files_left;
        Ok((is_cut_off? || has_more || done.has_more_manifests) && !done.needed.is_empty())
    }

    /// Returns whether it stopped at the time limit. It does not stop among files that share delete
    /// files, because the next pass would have to read them all again.
    async fn convert(
        &self,
        survey: &Arc<DeleteSurvey>,
        setup: &Setup<'_>,
        store: &FileIo,
        converted: &mut Converted,
        left: &mut LeftFiles,
    ) -> Result<bool, Error> {
        let began = Instant::now();
        let files = &survey.data.files;
        let lists = survey.batches();
        self.progress.plan(amount(files, &lists.concat().concat()), survey.data.has_more);
        for batches in lists {
            if began.elapsed() > PASS_TIME_MAX && !converted.new.is_empty() {
                return Ok(true);
            }
            for batch in batches {
                let reader = self.api.reader();
                let options = self.options(setup, 0);
                let done = convert_deletes(
                    reader,
                    &setup.locations,
                    survey,
                    batch.clone(),
                    options,
                    store,
                );
                let done = done.await;
                self.progress.end_step(amount(files, &batch));
                match done {
                    Ok(done) => {
                        done.left.iter().for_each(|(at, why)| left.add(&files[*at], why));
                        converted.new.extend(done.new);
                        converted.unchanged.extend(done.unchanged);
                    }
                    Err(why @ TableError::Unsupported { .. }) => {
                        batch.iter().for_each(|at| left.add(&files[*at], &why));
                    }
                    Err(error) if error.class() == ErrorClass::InvalidInput => {
                        left.fail(batch.iter().map(|at| &files[*at]), &error);
                    }
                    Err(error) => return Err(left.explain(&error)),
                }
            }
        }
        Ok(false)
    }
}
