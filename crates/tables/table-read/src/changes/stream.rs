use super::commits::{Commit, Commits};
use crate::error::Error;
use crate::handed_out::{Giver, HandedOut, Item};
use crate::kernel::{FileAction, FileBatch, Loaded, load_later};
use crate::reader::TableReader;
use crate::snapshot::{TableMetadata, TableProtocol};
use futures::future::BoxFuture;
use std::hash::{DefaultHasher, Hash};
use std::mem::discriminant;
use std::sync::Arc;
use uuid::Uuid;

#[derive(Clone, Debug)]
pub struct Change {
    /// The version that it made.
    pub version: u64,
    /// When, in milliseconds since the epoch.
    pub timestamp: i64,
    pub what: Changed,
}

#[derive(Clone, Debug)]
pub enum Changed {
    Protocol(TableProtocol),
    Metadata(Box<TableMetadata>),
    /// It did this with some files.
    Files(FileAction, Box<FileBatch>),
}

impl Item for Change {
    fn identify(&self, digest: &mut DefaultHasher) {
        (self.version, discriminant(&self.what)).hash(digest);
        if let Changed::Files(action, files) = &self.what {
            discriminant(action).hash(digest);
            files.identify(digest);
        }
    }

    fn bytes(&self) -> usize {
        match &self.what {
            Changed::Protocol(_) => size_of::<Self>(),
            Changed::Metadata(metadata) => metadata.schema_string.len(),
            Changed::Files(_, files) => files.bytes(),
        }
    }
}

/// What commits did, while their files are read. Dropping it stops the reading.
pub struct ChangeStream(HandedOut<Change>);

impl ChangeStream {
    /// What comes next, in no certain order; `None` behind the last. After an error nothing more comes, and what came
    /// before is not all.
    pub async fn next(&mut self) -> Option<Result<Change, Error>> {
        self.0.next().await
    }
}

impl TableReader {
    /// What commits did, at the pace of a client, as [`TableReader::files_for`]. Of the first one
    /// its protocol and metadata are left out: they are in [`Commits::first`]. Errors other than
    /// [`Error::Busy`] come out of the stream.
    pub fn changes_for<'a>(
        self: &'a Arc<Self>,
        commits: &'a Arc<Commits>,
        client: Uuid,
    ) -> BoxFuture<'a, Result<ChangeStream, Error>> {
        Box::pin(async move {
            let reader = Arc::clone(self);
            let commits = Arc::clone(commits);
            let work = move |giver: &mut Giver<Change>| match &commits.iceberg {
                Some(changes) => {
                    let cancel = giver.cancel.clone();
                    let give = &mut |change| giver.give(change);
                    changes.give_all(&reader, &commits.first, &cancel, give)
                }
                None => give_all(&reader, &commits, giver),
            };
            let changes = self.hand_out(Some(client), work).await?;
            Ok(ChangeStream(changes))
        })
    }

    /// As [`Self::changes_for`] for a Delta table, but only the protocols and metadata. `None` if no commit has metadata.
    pub fn states_for<'a>(
        self: &'a Arc<Self>,
        commits: &'a Arc<Commits>,
        client: Uuid,
    ) -> BoxFuture<'a, Result<Option<ChangeStream>, Error>> {
        Box::pin(async move {
            if !commits.told.iter().any(|commit| commit.has_metadata) {
                return Ok(None);
            }
            let commits = Arc::clone(commits);
            let work = move |giver: &mut Giver<Change>| give_states(&commits, giver).map(drop);
            let states = self.hand_out(Some(client), work).await?;
            Ok(Some(ChangeStream(states)))
        })
    }
}

impl Commit {
    fn did(&self, what: Changed) -> Change {
        Change { version: self.listed.version, timestamp: self.timestamp, what }
    }
}

fn give_all(
    reader: &TableReader,
    commits: &Commits,
    giver: &mut Giver<Change>,
) -> Result<(), Error> {
    if !give_states(commits, giver)? {
        return Ok(());
    }
    let with_files = commits.told.iter().filter(|commit| !commit.files.is_empty());
    let with_files: Vec<&Commit> = with_files.collect();
    let listed: Vec<_> = with_files.iter().map(|commit| commit.listed).collect();
    let cancel = giver.cancel.clone();
    reader.commit_reader(&commits.first)?.read_files(&listed, &cancel, |at, actions| {
        let commit = with_files[at];
        for action in commit.files {
            let Some(files) = FileBatch::of_action(actions, *action)? else {
                continue;
            };
            let files = Changed::Files(*action, Box::new(files));
            if !giver.give(commit.did(files)) {
                return Ok(false);
            }
        }
        Ok(true)
    })
}

/// They are read again: all of them together may be too much to be kept. The answer is whether to go on.
fn give_states(commits: &Commits, giver: &mut Giver<Change>) -> Result<bool, Error> {
    let log = commits.first.log()?;
    let cancel = giver.cancel.clone();
    let mut last = None;
    let new_states = commits.told.iter();
    for commit in new_states.filter(|commit| commit.has_protocol || commit.has_metadata) {
        let from = last.take().map_or_else(|| log.kernel(), Ok)?;
        let Loaded { kernel, protocol, metadata, .. } =
            load_later(&*log.engine, from, commit.listed.version, &cancel)?;
        last = Some(kernel);
        if commit.has_protocol && !giver.give(commit.did(Changed::Protocol(protocol))) {
            return Ok(false);
        }
        let metadata = Changed::Metadata(Box::new(metadata));
        if commit.has_metadata && !giver.give(commit.did(metadata)) {
            return Ok(false);
        }
    }
    Ok(true)
}
