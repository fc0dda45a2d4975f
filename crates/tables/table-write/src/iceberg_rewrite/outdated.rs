//! Has a worker read the footers of suspected files, to find those that are outdated.

use super::ahead::decode;
use super::excerpt::Excerpt;
use super::input::Inputs;
use super::survey::Survey;
use crate::fault::{Fault, is_about_files, sift};
use lakeport_table_read::Error;
use lakeport_table_read::low_level::Files;
use lakeport_table_read::worker::{Host, Task};
use serde::{Deserialize, Serialize};

/// Returns the indexes of those `suspected` files of the survey that are outdated. Files that can't be read are among
/// them: the attempt to rewrite them reports why. Blocks.
pub(super) fn outdated_files(
    files: &Files,
    survey: &Survey,
    suspected: Vec<usize>,
) -> Result<Vec<usize>, Error> {
    let sifted = sift(suspected, |wanted| -> Result<Result<Vec<bool>, Fault>, Error> {
        if wanted.is_empty() {
            return Ok(Ok(Vec::new()));
        }
        let task = FindOutdated(Excerpt::of(survey, wanted.iter().copied()));
        Ok(files.run(&task).map_err(|error| task.0.blame(error)))
    })?;
    let checked = sifted.files.into_iter().zip(sifted.output?);
    let outdated = checked.filter_map(|(at, is_outdated)| is_outdated.then_some(at));
    Ok(outdated.chain(sifted.faulty.into_iter().map(|(at, _)| at)).collect())
}

#[derive(Serialize, Deserialize)]
pub(crate) struct FindOutdated(Excerpt);

impl Task for FindOutdated {
    const NAME: &'static str = "compaction survey";
    /// Whether each file is outdated or unreadable.
    type Output = Vec<bool>;

    fn run(self, host: &Host) -> Result<Vec<bool>, Error> {
        let survey = self.0.into_survey()?;
        // A table whose columns can't be written is reported when there is something to compact.
        let Ok(inputs) = Inputs::new(host.files(), &survey) else {
            return Ok(vec![false; survey.files.len()]);
        };
        let checked = survey.files.iter().map(|file| match decode(|| inputs.is_outdated(file)) {
            Err(error) if is_about_files(&error) => Ok(true),
            checked => checked,
        });
        checked.collect()
    }
}
