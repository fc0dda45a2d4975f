//! Tells the failures that one input file causes from those of the whole work.

use lakeport_table_read::{Error, StoreError};
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Fault {
    /// The index of the input file that caused it, if one did.
    pub(crate) at: Option<usize>,
    pub(crate) error: Error,
}

impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        Self { at: None, error }
    }
}

impl Fault {
    /// For an error from reading the file at this index.
    pub(crate) fn of(at: usize, error: Error) -> Self {
        Self { at: is_about_files(&error).then_some(at), error }
    }

    /// For the error of a task. If a file has ended the worker, `position` finds that file by its key.
    pub(crate) fn of_task(error: Error, position: impl FnOnce(&str) -> Option<usize>) -> Self {
        let at = match &error {
            Error::Undecodable { path, .. } => position(path),
            _ => None,
        };
        Self { at, error }
    }
}

/// Whether an error from reading files would recur whenever they are read.
pub(crate) fn is_about_files(error: &Error) -> bool {
    matches!(
        error,
        Error::Unsupported { .. }
            | Error::Inaccessible { .. }
            | Error::InvalidMetadata { .. }
            | Error::Undecodable { .. }
            | Error::Store(StoreError::Damaged { .. })
    )
}

/// The result of work on those input files that did not make it fail.
pub(crate) struct Sifted<F, T> {
    pub(crate) files: Vec<F>,
    pub(crate) output: Result<T, Error>,
    /// The other files, each with its error.
    pub(crate) faulty: Vec<(F, Error)>,
}

/// Repeats `attempt` without each file that makes it fail. After a failure, the files behind the faulty one are tried by
/// themselves first. The good files are thus read twice in all, instead of once for each faulty file.
pub(crate) fn sift<F, T, E>(
    mut files: Vec<F>,
    mut attempt: impl FnMut(&[F]) -> Result<Result<T, Fault>, E>,
) -> Result<Sifted<F, T>, E> {
    let mut faulty = Vec::new();
    let mut from = 0;
    let output = loop {
        match attempt(&files[from..])? {
            Ok(output) if from == 0 => break Ok(output),
            Ok(_) => from = 0,
            Err(Fault { at: Some(at), error }) if at < files.len() - from => {
                from += at;
                faulty.push((files.remove(from), error));
                if from == files.len() {
                    from = 0;
                }
            }
            Err(Fault { error, .. }) => break Err(error),
        }
    };
    Ok(Sifted { files, output, faulty })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::convert::Infallible;

    #[test]
    fn every_faulty_file_is_found_and_no_file_is_read_more_than_twice() {
        for faulty in 0..1_u32 << 6 {
            let is_faulty = |file: &usize| (faulty >> file) & 1 == 1;
            let mut n_reads = [0; 6];
            let attempt = |files: &[usize]| {
                let at = files.iter().inspect(|file| n_reads[**file] += 1).position(is_faulty);
                let error = Error::invalid_metadata("damaged".to_owned());
                Ok::<_, Infallible>(at.map_or(Ok(files.to_vec()), |at| Err(Fault::of(at, error))))
            };
            let Ok(sifted) = sift((0..6).collect(), attempt);
            let (bad, good): (Vec<usize>, Vec<usize>) = (0..6).partition(is_faulty);
            assert_eq!(sifted.faulty.iter().map(|(file, _)| *file).collect::<Vec<_>>(), bad);
            assert_eq!(sifted.files, good);
            assert_eq!(sifted.output, Ok(good));
            assert!(n_reads.iter().all(|n| *n <= 2), "{faulty:b}: {n_reads:?}");
        }
    }
}
