//! Finds out from a table's metadata files which of them its catalog has committed.
//!
//! A writer reads the committed file `N-UUID.metadata.json`, writes one with the number N + 1, and then asks its catalog to
//! point to that. So a file is known to be committed once a later one was made from it, and nothing in the folder confirms the
//! newest. Only Hadoop's `vN.metadata.json` is committed by being there.

use super::files::available;
use crate::catalogs::pointer::{GENERATED, Pointer, original_of};
use crate::mirror::folder::Side;
use futures::future::try_join_all;
use lakeport_client::ClientError;
use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;

/// Numbers that are listed one by one after the copy's. Beyond them, one listing of the whole folder is cheaper.
const NUMBERS_PROBED_MAX: u64 = 8;
/// Files of one number that are read. All of Nessie's have the number 0.
const RIVALS_MAX: usize = 8;

/// What the name of a metadata file says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Number {
    value: u64,
    is_hadoop: bool,
}

#[derive(Clone)]
pub(super) struct Listed {
    pub(super) uri: String,
    number: Number,
    /// When the source's store has received it.
    pub(super) modified_ms: u64,
    identity: u64,
}

/// What a metadata file says.
pub(super) struct Facts {
    pub(super) pointer: Pointer,
    predecessor: Option<String>,
    pub(super) last_schema_id: i32,
}

/// Metadata files by their URI and identity.
type Read = HashMap<(String, u64), Rc<Facts>>;

/// The end of a table's history.
pub(super) struct Head {
    /// The latest file that is known to be committed.
    pub(super) committed: Option<String>,
    /// The files after it, of which at most one is.
    pub(super) unconfirmed: Vec<Listed>,
}

/// What follows a file that the user has named.
pub(super) enum Sequel {
    /// Only these files, which may be failed commits.
    Unconfirmed(Vec<Listed>),
    /// This file shows that the catalog has gone on, or has never had the named one.
    Later(String),
}

/// The folder with a table's metadata files.
pub(super) struct MetadataFiles {
    /// The source's bucket.
    bucket: Side,
    /// The prefix of the files' keys.
    prefix: String,
    /// The files that this round and the one before it have read.
    read: RefCell<[Read; 2]>,
}

impl Number {
    fn of(uri: &str) -> Option<Self> {
        let name = uri.rsplit('/').next().filter(|name| !name.contains(GENERATED))?;
        let stem =
            name.trim_end_matches(".gz").strip_suffix(".metadata.json")?.trim_end_matches(".gz");
        let is_hadoop = stem.starts_with('v');
        let digits = if is_hadoop { &stem[1..] } else { stem.split_once('-')?.0 };
        // Hadoop's temporary files are named by a UUID.
        let is_uuid = stem.len() == 36 && digits.len() == 8;
        let is_number = !is_uuid && digits.bytes().all(|byte| byte.is_ascii_digit());
        let value = digits.parse::<u32>().ok().filter(|_| is_number)?;
        Some(Self { value: value.into(), is_hadoop })
    }

    fn with(self, value: u64) -> Self {
        Self { value, ..self }
    }

    fn prefix(self) -> String {
        if self.is_hadoop { format!("v{}.", self.value) } else { format!("{:05}-", self.value) }
    }
}

impl MetadataFiles {
    pub(super) fn new(bucket: Side, prefix: String) -> Self {
        Self { bucket, prefix, read: RefCell::default() }
    }

    pub(super) fn uri_of(&self, key: &str) -> String {
        format!("s3://{}/{key}", self.bucket.table.bucket)
    }

    /// The prefix of the files' URIs.
    pub(super) fn folder(&self) -> String {
        self.uri_of(&self.prefix)
    }

    /// Forgets the files that the last round has not needed.
    pub(super) fn begin_round(&self) {
        let mut read = self.read.borrow_mut();
        read[1] = std::mem::take(&mut read[0]);
    }

    async fn list(&self, start: &str) -> Result<Vec<Listed>, ClientError> {
        let listing = Box::pin(self.bucket.list(&format!("{}{start}", self.prefix), "")).await?;
        let direct = listing.into_iter().filter(|(key, _)| !key[self.prefix.len()..].contains('/'));
        let listed = direct.filter_map(|(key, object)| {
            let number = Number::of(&key)?;
            Some(Listed {
                uri: self.uri_of(&key),
                number,
                modified_ms: object.modified.0,
                identity: object.identity,
            })
        });
        Ok(listed.collect())
    }

    async fn list_number(&self, number: Number) -> Result<Vec<Listed>, ClientError> {
        self.list(&number.prefix()).await
    }

    /// Reads a file that is never written again, unless its `identity` says so.
    pub(super) async fn facts(&self, uri: &str, identity: u64) -> Result<Rc<Facts>, ClientError> {
        let key = (uri.to_owned(), identity);
        let known = self.read.borrow().iter().find_map(|read| read.get(&key).cloned());
        let facts = match known {
            Some(facts) => facts,
            None => {
                let state = self.bucket.state(uri).await?;
                let last_schema_id =
                    state.table.schemas().iter().map(|schema| schema.id()).max().unwrap_or(0);
                Rc::new(Facts {
                    pointer: state.pointer(),
                    predecessor: state.earlier_files().pop(),
                    last_schema_id,
                })
            }
        };
        self.read.borrow_mut()[0].insert(key, Rc::clone(&facts));
        Ok(facts)
    }

    pub(super) async fn facts_of(&self, file: &Listed) -> Result<Rc<Facts>, ClientError> {
        self.facts(&file.uri, file.identity).await
    }

    /// Reads the file with this URI. Hadoop reuses its names for a table that is created again.
    pub(super) async fn current_facts(&self, uri: &str) -> Result<Rc<Facts>, ClientError> {
        let mut identity = 0;
        if let Some(number) = Number::of(uri).filter(|number| number.is_hadoop) {
            let files = self.list_number(number).await?;
            identity = files.iter().find(|file| file.uri == uri).map_or(0, |file| file.identity);
        }
        self.facts(uri, identity).await
    }

    /// Returns `None` if the folder has no metadata file. While `copy` is recent, this lists only the numbers around its own.
    pub(super) async fn head(&self, copy: Option<&Pointer>) -> Result<Option<Head>, ClientError> {
        let own = copy
            .map(|copy| original_of(&copy.file))
            .filter(|file| file.starts_with(&self.folder()));
        if let Some(number) = own.and_then(Number::of)
            && let Some(files) = self.probe(number).await?
            && let Some(head) = self.head_of(files.clone()).await?
        {
            // Writers delete the oldest files first. So if a committed one is there, all later ones are.
            let is_complete = match &head.committed {
                Some(committed) => files.iter().any(|file| file.uri == *committed),
                None => number.value == 0,
            };
            if is_complete {
                return Ok(Some(head));
            }
        }
        self.head_of(self.list("").await?).await
    }

    /// Lists the files from the number before `own` on. Returns `None` if they are many, or if the numbers have begun again.
    async fn probe(&self, own: Number) -> Result<Option<Vec<Listed>>, ClientError> {
        // A failed creation leaves a file with the number 0, so only a 1 shows that there is a new table.
        let restart = Number { value: u64::from(!own.is_hadoop), is_hadoop: false };
        let around = (own.value.saturating_sub(1)..=own.value + 1)
            .map(|value| self.list_number(own.with(value)));
        let (mut groups, restarts) =
            futures::try_join!(try_join_all(around), self.list_number(restart))?;
        let mut last = own.value + 1;
        while groups.last().is_some_and(|group| !group.is_empty()) {
            last += 1;
            if last > own.value + NUMBERS_PROBED_MAX {
                return Ok(None);
            }
            groups.push(self.list_number(own.with(last)).await?);
        }
        let files = groups.concat();
        let newest_ms = files.iter().map(|file| file.modified_ms).max();
        let has_restarted = restarts.iter().any(|file| Some(file.modified_ms) > newest_ms);
        Ok((!has_restarted).then_some(files))
    }

    /// A folder can have the files of dropped tables and failed creations. Its table is the one that was written last.
    async fn head_of(&self, mut files: Vec<Listed>) -> Result<Option<Head>, ClientError> {
        files.sort_by_key(|file| (file.modified_ms, file.number.value));
        let Some(last) = files.last() else {
            return Ok(None);
        };
        let is_hadoop = last.number.is_hadoop;
        files.retain(|file| file.number.is_hadoop == is_hadoop);
        let Some(last) = files.iter().rfind(|file| file.number.value > 0).or(files.last()).cloned()
        else {
            return Ok(None);
        };
        let uuid = self.facts_of(&last).await?.pointer.uuid.clone();
        while let Some(top) = files.iter().map(|file| file.number.value).max() {
            let group: Vec<Listed> =
                files.extract_if(.., |file| file.number.value == top).collect();
            let mut rivals = Vec::new();
            for file in group.iter().rev().take(RIVALS_MAX) {
                let facts = self.facts_of(file).await?;
                if facts.pointer.uuid == uuid || top == 0 {
                    rivals.push((file.clone(), facts));
                }
            }
            let Some((newest, facts)) = rivals.first() else {
                // The files up to that time are those of a dropped table.
                let dropped_ms = group.iter().map(|file| file.modified_ms).max().unwrap_or(0);
                files.retain(|file| file.modified_ms >= dropped_ms);
                continue;
            };
            if is_hadoop {
                return Ok(Some(Head {
                    committed: Some(newest.uri.clone()),
                    unconfirmed: Vec::new(),
                }));
            }
            // Without a log, the only file of the number before is the one that the writer has read.
            let before: Vec<&Listed> =
                files.iter().filter(|file| file.number.value + 1 == top).collect();
            let only = before.first().filter(|_| before.len() == 1).map(|file| file.uri.clone());
            let committed = facts.predecessor.clone().or(only);
            let unconfirmed = rivals.into_iter().map(|(file, _)| file).collect();
            return Ok(Some(Head { committed, unconfirmed }));
        }
        Ok(None)
    }

    /// Looks at the two numbers after that of `named`.
    pub(super) async fn sequel(&self, named: &Pointer) -> Result<Sequel, ClientError> {
        let mut unconfirmed = Vec::new();
        let Some(number) = Number::of(&named.file) else {
            return Ok(Sequel::Unconfirmed(unconfirmed));
        };
        let groups = [1, 2].map(|step| self.list_number(number.with(number.value + step)));
        for group in try_join_all(groups).await? {
            for file in group.into_iter().take(RIVALS_MAX) {
                let facts = available(self.facts_of(&file).await)?;
                let Some(facts) = facts.filter(|facts| facts.pointer.uuid == named.uuid) else {
                    continue;
                };
                let is_next = file.number.value == number.value + 1
                    && facts.predecessor.as_ref().is_none_or(|file| *file == named.file);
                if number.is_hadoop || !is_next {
                    return Ok(Sequel::Later(file.uri));
                }
                unconfirmed.push(file);
            }
        }
        Ok(Sequel::Unconfirmed(unconfirmed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_numbers_in_names() {
        let uuid = "12345678-1234-4234-8234-123456789abc";
        for (name, expected) in [
            (format!("00012-{uuid}.metadata.json"), Some((12, false))),
            (format!("123456-{uuid}.gz.metadata.json"), Some((123_456, false))),
            ("v7.metadata.json.gz".to_owned(), Some((7, true))),
            (format!("{uuid}.metadata.json"), None),
            (format!("00012-{uuid}.metadata.json.mirror-1a.metadata.json"), None),
            (format!("00012-{uuid}-m0.avro"), None),
            ("version-hint.text".to_owned(), None),
            ("v+1.metadata.json".to_owned(), None),
        ] {
            let number = Number::of(&format!("s3://b/t/metadata/{name}"));
            assert_eq!(number.map(|number| (number.value, number.is_hadoop)), expected, "{name}");
        }
    }
}
