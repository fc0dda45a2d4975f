//! Finds the keys that MinIO serves and does not list.
//!
//! On MinIO's drives an object is a folder with a file `xl.meta`, and a listing never enters such a folder. So any version
//! of `a`, even a delete marker, hides `a/b`. The search asks MinIO for the `xl.meta` files that lie deeper than the
//! listed keys, with one glob for many keys.

use crate::migrate::Migration;
use futures::stream::{FuturesUnordered, StreamExt};
use lakeport_client::ClientError;
use lakeport_client::s3::Version;
use std::collections::{BTreeMap, BTreeSet};

/// Keys in memory. The edges of each batch take some more requests.
const BATCH_KEYS: usize = 200_000;
/// MinIO visits the drives one by one, and sends nothing meanwhile.
const GLOB_KEYS_MAX: usize = 20_000;
/// A glob also returns the files of deeper keys that are listed. They may be this large together.
const SURPLUS_BYTES_MAX: u64 = 8 << 20;
/// What a version adds to the files on 16 drives, and the size up to which its bytes may be in them too.
const VERSION_BYTES: u64 = 8 << 10;
const INLINE_BYTES_MAX: u64 = 2 << 20;
/// Each request makes all of MinIO's nodes report their state.
const REQUESTS_AT_ONCE: usize = 4;
/// Levels that are searched one by one: more than the partitions of a table have.
const BACKSLASH_DEPTH: usize = 12;
/// In place of the last slash of a key.
const FOLDER_SUFFIX: &str = "__XLDIR__";

struct Listed {
    key: String,
    /// An estimate of its files' size.
    bytes: u64,
}

impl Listed {
    fn depth(&self) -> usize {
        self.key.trim_end_matches('/').matches('/').count()
    }

    /// The folder of a folder marker has another name.
    fn can_hide(&self) -> bool {
        !self.key.ends_with('/')
    }
}

/// The search in one bucket, which is given the listed keys in order.
pub(super) struct Search<'a> {
    run: &'a Migration,
    bucket: &'a str,
    is_off: bool,
    batch: Vec<Listed>,
    /// The last key of the batch before.
    before: Option<String>,
}

impl<'a> Search<'a> {
    pub(super) fn new(run: &'a Migration, bucket: &'a str) -> Self {
        let is_off = run.report.skips(&format!("hidden-keys:{bucket}"));
        Self { run, bucket, is_off, batch: Vec::new(), before: None }
    }

    pub(super) async fn add(&mut self, key: &str, versions: &[Version]) {
        if self.is_off || versions.is_empty() {
            return;
        }
        if self.batch.len() == BATCH_KEYS {
            self.end_batch(Some(key)).await;
        }
        let inline =
            versions.iter().map(|version| version.size).filter(|size| *size <= INLINE_BYTES_MAX);
        let bytes = inline.sum::<u64>() + versions.len() as u64 * VERSION_BYTES;
        self.batch.push(Listed { key: key.to_owned(), bytes });
    }

    /// Reports what the keys so far hide. `after` is the next key of the listing.
    pub(super) async fn end_batch(&mut self, after: Option<&str>) {
        if !self.is_off
            && let Err(error) = Box::pin(self.search(after)).await
        {
            let why = format!("can't search for keys that MinIO does not list: {error}");
            self.run.leave(&format!("hidden-keys:{}", self.bucket), why);
            self.is_off = true;
        }
        self.before = std::mem::take(&mut self.batch).pop().map(|last| last.key);
    }

    async fn search(&self, after: Option<&str>) -> Result<(), ClientError> {
        if !self.batch.iter().any(Listed::can_hide) {
            return Ok(());
        }
        self.check_method().await?;
        let outside: Vec<&str> = self.before.as_deref().into_iter().chain(after).collect();
        let mut open = vec![&self.batch[..]];
        let mut running = FuturesUnordered::new();
        loop {
            while running.len() < REQUESTS_AT_ONCE
                && let Some(keys) = open.pop()
            {
                match glob_below(keys, &outside) {
                    _ if !keys.iter().any(Listed::can_hide) => {}
                    Some(glob) => {
                        running.push(async move { (keys, self.files(keys, &glob).await) })
                    }
                    None => open.extend(split(keys)),
                }
            }
            match running.next().await {
                None => return Ok(()),
                Some(([one], Err(ClientError::OutcomeUnknown { cause, .. }))) => {
                    self.report(&one.key, &format!("keys that can't be counted ({cause})"));
                }
                Some((keys, Err(ClientError::OutcomeUnknown { .. }))) => open.extend(split(keys)),
                Some((keys, files)) => self.report_files(keys, &files?),
            }
        }
    }

    /// MinIO's two stars miss paths with a backslash, so near such keys each depth is asked for too.
    async fn files(&self, keys: &[Listed], glob: &str) -> Result<BTreeSet<String>, ClientError> {
        let mut files = self.run.source.files(self.bucket, glob).await?;
        if keys.iter().any(|listed| listed.key.contains('\\')) {
            for depth in 0..BACKSLASH_DEPTH {
                let glob = glob.replace("**", &"/*".repeat(depth));
                files.append(&mut self.run.source.files(self.bucket, &glob).await?);
            }
        }
        Ok(files)
    }

    /// MinIO reports a glob that failed as one without matches, so it must first find a listed key. Some may be gone by now.
    async fn check_method(&self) -> Result<(), ClientError> {
        let is_long = |error| match error {
            ClientError::OutcomeUnknown { .. } => Ok(false),
            error => Err(error),
        };
        let known = || self.batch.iter().filter(|listed| listed.can_hide());
        for listed in known().take(2).chain(known().rev().take(2)) {
            let stars = if listed.key.contains('\\') { "" } else { "**" };
            let glob = format!("{}{stars}/xl.meta", escaped(&listed.key));
            if !self
                .run
                .source
                .files(self.bucket, &glob)
                .await
                .map(|files| files.is_empty())
                .or_else(is_long)?
            {
                return Ok(());
            }
        }
        Err(ClientError::job_failed("MinIO's inspect-data", "it does not find the listed objects"))
    }

    fn report_files(&self, keys: &[Listed], files: &BTreeSet<String>) {
        let has = |keys: &[Listed], key: &str| {
            keys.binary_search_by(|listed| listed.key.as_str().cmp(key)).is_ok()
        };
        let mut hidden: BTreeMap<&str, (String, u64)> = BTreeMap::new();
        for folder in files.iter().filter_map(|file| file.strip_suffix("/xl.meta")) {
            let key = folder
                .strip_suffix(FOLDER_SUFFIX)
                .map_or_else(|| folder.to_owned(), |name| format!("{name}/"));
            let mut parents = folder.match_indices('/').map(|(end, _)| &folder[..end]);
            // One in another erasure set than its parent is listed.
            if let Some(parent) = parents.find(|parent| has(keys, parent))
                && !has(&self.batch, &key)
            {
                hidden.entry(parent).or_insert((key, 0)).1 += 1;
            }
        }
        for (parent, (first, count)) in hidden {
            self.report(parent, &format!("{count} of the keys below it, such as '{first}',"));
        }
    }

    fn report(&self, parent: &str, what: &str) {
        let why = format!(
            "this object hides {what} from MinIO's listing, so they are not copied; delete each of its versions and delete markers in MinIO by its version ID, and run this again"
        );
        self.run.leave(&format!("hidden-keys:{}/{parent}", self.bucket), why);
    }
}

fn common_prefix(keys: &[Listed]) -> &str {
    let first = &keys[0].key;
    let last = &keys[keys.len() - 1].key;
    let same = first.bytes().zip(last.bytes()).take_while(|(a, b)| a == b).count();
    &first[..first.floor_char_boundary(same)]
}

/// By the first character in which they differ.
fn split(keys: &[Listed]) -> impl Iterator<Item = &[Listed]> {
    let at = common_prefix(keys).len();
    keys.chunk_by(move |a, b| a.key[at..].chars().next() == b.key[at..].chars().next())
}

/// Matches every `xl.meta` below these keys' folders. `None` if it would cost too much, or reach one of the keys `outside`.
fn glob_below(keys: &[Listed], outside: &[&str]) -> Option<String> {
    // MinIO walks whatever matches the part before the two stars.
    const BELOW: &str = "/*?**/xl.meta";
    if let [one] = keys {
        return Some(format!("{}{BELOW}", escaped(&one.key)));
    }
    let prefix = common_prefix(keys);
    let depth = keys.iter().filter(|listed| listed.can_hide()).map(Listed::depth).min()?;
    let surplus: u64 =
        keys.iter().filter(|listed| listed.depth() > depth).map(|listed| listed.bytes).sum();
    let is_cheap = keys.len() <= GLOB_KEYS_MAX
        && surplus <= SURPLUS_BYTES_MAX
        && !outside.iter().any(|key| key.starts_with(prefix));
    let levels = "/*".repeat(depth - prefix.matches('/').count());
    is_cheap.then(|| format!("{}*{levels}{BELOW}", escaped(prefix)))
}

fn escaped(text: &str) -> String {
    text.replace('[', "[[]").replace('*', "[*]").replace('\\', "?")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn globs(keys: &str, bytes: u64, outside: &[&str]) -> Vec<String> {
        let keys: Vec<_> =
            keys.split(' ').map(|key| Listed { key: key.to_owned(), bytes }).collect();
        let mut open = vec![&keys[..]];
        let mut globs = Vec::new();
        while let Some(keys) = open.pop() {
            match glob_below(keys, outside) {
                Some(glob) => globs.insert(0, glob.replace("/*?**/xl.meta", "")),
                None => open.extend(split(keys)),
            }
        }
        globs
    }

    #[test]
    fn every_key_is_covered_and_little_else() {
        let table = "t/_log/1 t/_log/2 t/part t/part1";
        assert_eq!(globs(table, 1, &[]), ["t/*"]);
        assert_eq!(globs(table, SURPLUS_BYTES_MAX, &[]), ["t/_log/*", "t/part*"]);
        assert_eq!(globs(table, 1, &["t/part2"]), ["t/_log/*", "t/part", "t/part1"]);
        assert_eq!(globs("[*/ [*/ä/x [*/ö/y", 1, &[]), ["[[][*]/*/*"]);
    }
}
