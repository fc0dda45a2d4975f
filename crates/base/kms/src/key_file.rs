//! Master keys in a file on each node, one `NAME VERSION HEX` a line.
//!
//! Nodes merge each other's keys into their own files. Keys are only added, so the files converge in any order.

use crate::{Error, Key, KeyInfo, check_name};
use async_trait::async_trait;
use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use lakeport_env::replace_file;
use lakeport_types::Secret;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// What keys that the file has wrapped start with.
pub(crate) const PREFIX: &str = "file:";

const HEADER: &str = "# Lakeport master keys. Encrypted objects can't be read without them: keep a copy apart from the drives.\n";

/// By name, version and fingerprint. Two nodes may create the same version at once, and both are kept.
type Keys = BTreeMap<(String, u64, String), Key>;

/// The other nodes of a cluster.
#[async_trait]
pub trait Peers: Send + Sync {
    /// Calls [`KeyFile::merge`] on each of them. Fails if the nodes are not known now.
    async fn exchange(
        &self,
        keys: &Secret<String>,
    ) -> Result<Vec<Result<Secret<String>, String>>, String>;
}

pub struct KeyFile {
    /// Or why there is none.
    path: Result<PathBuf, String>,
    /// Whether an administrator has named the path.
    is_chosen: bool,
    keys: Mutex<Keys>,
    peers: Option<Arc<dyn Peers>>,
}

impl KeyFile {
    /// Reads the file. It is created with the first key.
    pub fn open(
        path: Result<PathBuf, String>,
        peers: Option<Arc<dyn Peers>>,
    ) -> Result<Self, String> {
        let keys = match &path {
            Ok(path) => {
                read(path).map_err(|error| format!("key file {}: {error}", path.display()))?.1
            }
            Err(_) => Keys::new(),
        };
        Ok(Self { path, is_chosen: false, keys: Mutex::new(keys), peers })
    }

    /// Sets whether an administrator has named the file's path.
    #[must_use]
    pub fn chosen(self, is_chosen: bool) -> Self {
        Self { is_chosen, ..self }
    }

    /// Whether an administrator knows of the file, or other nodes keep copies of it.
    pub(crate) async fn is_set_up(&self) -> Result<bool, Error> {
        Ok(self.is_chosen || self.exchange().await? > 1 || !self.is_empty())
    }

    pub fn path(&self) -> Option<&Path> {
        self.path.as_deref().ok()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.keys.lock().is_empty()
    }

    /// Durably adds the keys of another node, and returns all keys.
    pub async fn merge(&self, keys: &Secret<String>) -> Result<Secret<String>, Error> {
        self.store(parse(keys.expose()).map_err(Error::Unavailable)?).await?;
        Ok(self.encode())
    }

    fn encode(&self) -> Secret<String> {
        Secret::new(lines(self.keys.lock().iter()))
    }

    /// Makes both the file and memory hold the keys of either, and `new`.
    async fn store(&self, mut new: Keys) -> Result<(), Error> {
        new.extend(self.keys.lock().clone());
        let path = match &self.path {
            Ok(path) => path.clone(),
            Err(_) if new.is_empty() => return Ok(()),
            Err(why) => return Err(Error::Unavailable(why.clone())),
        };
        let write = move || {
            extend_file(&path, new).map_err(|error| format!("key file {}: {error}", path.display()))
        };
        let all =
            tokio::task::spawn_blocking(write).await.unwrap_or_else(|error| Err(error.to_string()));
        self.keys.lock().extend(all.map_err(Error::Unavailable)?);
        Ok(())
    }

    /// Rereads the file and exchanges keys with the other nodes. Fails unless a majority of the
    /// nodes have stored the keys that this one had before.
    pub async fn synchronize(&self) -> Result<(), Error> {
        self.exchange().await.map(drop)
    }

    /// As [`Self::synchronize`]. Returns the number of nodes.
    async fn exchange(&self) -> Result<usize, Error> {
        self.store(Keys::new()).await?;
        let Some(peers) = &self.peers else {
            return Ok(1);
        };
        let responses = peers.exchange(&self.encode()).await.map_err(Error::Unavailable)?;
        let n_nodes = responses.len() + 1;
        let mut theirs = Keys::new();
        let mut failures = Vec::new();
        for response in responses {
            match response.and_then(|keys| parse(keys.expose())) {
                Ok(keys) => theirs.extend(keys),
                Err(why) => failures.push(why),
            }
        }
        self.store(theirs).await?;
        if 2 * failures.len() < n_nodes {
            Ok(n_nodes)
        } else {
            Err(Error::Unavailable(format!(
                "a majority of the nodes must store the master keys: {}",
                failures.join("; ")
            )))
        }
    }

    fn newest(&self, name: &str) -> Option<(u64, String, Key)> {
        let keys = self.keys.lock();
        let ((_, version, print), key) = keys.iter().rfind(|((known, ..), _)| known == name)?;
        Some((*version, print.clone(), key.clone()))
    }

    pub(crate) async fn version(&self, name: &str) -> Result<u64, Error> {
        self.synchronize().await?;
        let (version, ..) = self.newest(name).ok_or_else(|| Error::NoSuchKey(name.to_owned()))?;
        Ok(version)
    }

    /// The new version is above `used`, so that it can't be mistaken for one that was lost.
    pub(crate) async fn add_version(
        &self,
        name: &str,
        is_first: bool,
        used: u64,
    ) -> Result<(), Error> {
        self.synchronize().await?;
        let version = match (self.newest(name), is_first) {
            (None, true) => used.saturating_add(1),
            (Some((version, ..)), false) => version.max(used).saturating_add(1),
            (Some(_), true) => return Err(Error::Exists(name.to_owned())),
            (None, false) => return Err(Error::NoSuchKey(name.to_owned())),
        };
        let mut key = [0; 32];
        aws_lc_rs::rand::fill(&mut key).map_err(|_| unavailable("no random numbers"))?;
        let id = (name.to_owned(), version, fingerprint(&key));
        self.store(Keys::from([(id, Secret::new(key))])).await?;
        let file = self.path().map(|path| path.display().to_string());
        tracing::info!(name, version, file, "created a master key");
        self.synchronize().await
    }

    pub(crate) async fn list(&self) -> Result<Vec<KeyInfo>, Error> {
        self.synchronize().await?;
        let keys = self.keys.lock();
        let newest: BTreeMap<_, _> =
            keys.keys().map(|(name, version, _)| (name.clone(), *version)).collect();
        Ok(newest.into_iter().map(|(name, version)| KeyInfo { name, version }).collect())
    }

    pub(crate) async fn wrap(&self, name: &str, key: &Key) -> Result<String, Error> {
        // A version that was learnt in one round is on a majority after the next.
        let mut newest = self.newest(name);
        loop {
            self.synchronize().await?;
            let now = self.newest(name);
            if std::mem::replace(&mut newest, now) == newest {
                break;
            }
        }
        let (version, print, master) = newest.ok_or_else(|| Error::NoSuchKey(name.to_owned()))?;
        let mut sealed = key.expose().to_vec();
        let nonce = cipher(&master)?.seal_in_place_append_tag(Aad::from(name), &mut sealed);
        let nonce = nonce.map_err(|_| unavailable("encryption failed"))?;
        let text = STANDARD.encode([&nonce.as_ref()[..], &sealed].concat());
        Ok(format!("{PREFIX}{version}:{print}:{text}"))
    }

    pub(crate) async fn unwrap(&self, name: &str, wrapped: &str) -> Result<Key, Error> {
        let damaged = || unavailable("a wrapped key is damaged");
        let [_, version, print, text] = wrapped.split(':').collect::<Vec<_>>()[..] else {
            return Err(damaged());
        };
        let id = (name.to_owned(), version.parse().map_err(|_| damaged())?, print.to_owned());
        let is_known = self.keys.lock().contains_key(&id);
        let synchronized = if is_known { Ok(()) } else { self.synchronize().await };
        let master = self.keys.lock().get(&id).cloned().ok_or_else(|| {
            let file = self.path().map(|path| path.display().to_string());
            let file = file.unwrap_or_else(|| "the key file".to_owned());
            let absent = format!("version {version} of master key '{name}' is not in {file}");
            match synchronized {
                Ok(()) => Error::Missing(format!("{absent}: restore the file from its backup")),
                // Another node may have it.
                Err(error) => Error::Unavailable(format!("{absent} ({error})")),
            }
        })?;
        let mut sealed = STANDARD.decode(text).map_err(|_| damaged())?;
        let (nonce, sealed) = sealed.split_at_mut_checked(NONCE_LEN).ok_or_else(damaged)?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).map_err(|_| damaged())?;
        let key = cipher(&master)?
            .open_in_place(nonce, Aad::from(name), sealed)
            .map_err(|_| damaged())?;
        <[u8; 32]>::try_from(&*key).map(Secret::new).map_err(|_| damaged())
    }
}

fn unavailable(why: &str) -> Error {
    Error::Unavailable(why.to_owned())
}

fn cipher(master: &Key) -> Result<RandomizedNonceKey, Error> {
    RandomizedNonceKey::new(&AES_256_GCM, master.expose())
        .map_err(|_| unavailable("invalid master key"))
}

fn fingerprint(key: &[u8; 32]) -> String {
    hex::encode(&digest(&SHA256, key).as_ref()[..8])
}

fn lines<'a>(keys: impl Iterator<Item = (&'a (String, u64, String), &'a Key)>) -> String {
    keys.fold(String::new(), |mut text, ((name, version, _), key)| {
        let _ = writeln!(text, "{name} {version} {}", hex::encode(key.expose()));
        text
    })
}

/// The error never quotes the text.
fn parse(text: &str) -> Result<Keys, String> {
    let entry = |line: &str| {
        let [name, version, digits] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            return None;
        };
        let mut key = [0; 32];
        hex::decode_to_slice(digits, &mut key).ok()?;
        check_name(name).ok()?;
        Some(((name.to_owned(), version.parse().ok()?, fingerprint(&key)), Secret::new(key)))
    };
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim).zip(1..);
    lines
        .filter(|(line, _)| !line.is_empty() && !line.starts_with('#'))
        .map(|(line, number)| {
            entry(line).ok_or_else(|| {
                format!("line {number} is not NAME VERSION KEY, with a key of 64 hex digits")
            })
        })
        .collect()
}

fn read(path: &Path) -> io::Result<(String, Keys)> {
    let text = match std::fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => HEADER.to_owned(),
        text => text?,
    };
    let keys = parse(&text).map_err(io::Error::other)?;
    Ok((text, keys))
}

/// Appends the keys that the file lacks, atomically, and returns all of them. A complete file may be read-only.
fn extend_file(path: &Path, new: Keys) -> io::Result<Keys> {
    let (_, keys) = read(path)?;
    if new.keys().all(|id| keys.contains_key(id)) {
        return Ok(keys);
    }
    let path = path.canonicalize().or_else(|_| std::path::absolute(path))?;
    let dir = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    // Several nodes on one machine may share the file.
    let locked = File::open(dir)?;
    locked.lock()?;
    let (text, mut keys) = read(&path)?;
    let added = lines(new.iter().filter(|(id, _)| !keys.contains_key(*id)));
    replace_file(&path, format!("{}\n{added}", text.trim_end()).as_bytes(), 0o600)?;
    // The directories may be new too.
    for above in dir.ancestors().skip(1) {
        let _ = File::open(above).and_then(|above| above.sync_all());
    }
    keys.extend(new);
    Ok(keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Others(Vec<Option<Arc<KeyFile>>>);

    #[async_trait]
    impl Peers for Others {
        async fn exchange(
            &self,
            keys: &Secret<String>,
        ) -> Result<Vec<Result<Secret<String>, String>>, String> {
            let mut responses = Vec::new();
            for other in &self.0 {
                responses.push(match other {
                    Some(file) => file.merge(keys).await.map_err(|error| error.to_string()),
                    None => Err("down".to_owned()),
                });
            }
            Ok(responses)
        }
    }

    fn open(dir: &Path, name: &str, others: Vec<Option<Arc<KeyFile>>>) -> Arc<KeyFile> {
        Arc::new(
            KeyFile::open(Ok(dir.join(name)), Some(Arc::new(Others(others))))
                .expect("a valid file"),
        )
    }

    #[tokio::test]
    async fn old_versions_unwrap_after_a_rotation_and_a_restart() {
        let dir = tempfile::tempdir().expect("a folder");
        let key = Secret::new([7; 32]);
        let file = open(dir.path(), "new/keys", Vec::new());
        file.add_version("k", true, 0).await.expect("created");
        let first = file.wrap("k", &key).await.expect("wrapped");
        file.add_version("k", false, 0).await.expect("rotated");
        let second = file.wrap("k", &key).await.expect("wrapped");
        assert!(first.starts_with("file:1:") && second.starts_with("file:2:"));
        let file = open(dir.path(), "new/keys", Vec::new());
        assert_eq!(file.unwrap("k", &first).await, Ok(key.clone()));
        assert_eq!(file.unwrap("k", &second).await, Ok(key));
    }

    #[tokio::test]
    async fn a_key_is_used_only_once_a_majority_has_it() {
        let dir = tempfile::tempdir().expect("a folder");
        let key = Secret::new([7; 32]);
        let alone = open(dir.path(), "a", vec![None, None]);
        assert!(matches!(alone.add_version("k", true, 0).await, Err(Error::Unavailable(_))));
        let b = open(dir.path(), "b", Vec::new());
        let a = open(dir.path(), "a", vec![Some(Arc::clone(&b)), None]);
        a.add_version("k", true, 0).await.expect("created");
        let wrapped = a.wrap("k", &key).await.expect("wrapped");
        let late = open(dir.path(), "c", vec![None, Some(b)]);
        assert_eq!(late.unwrap("k", &wrapped).await, Ok(key));
    }

    #[tokio::test]
    async fn a_cluster_is_set_up_until_it_has_shrunk_to_one_node() {
        let dir = tempfile::tempdir().expect("a folder");
        let other = open(dir.path(), "b", Vec::new());
        assert_eq!(other.is_set_up().await, Ok(false));
        assert_eq!(open(dir.path(), "a", vec![Some(other)]).is_set_up().await, Ok(true));
    }

    #[test]
    fn a_damaged_line_is_reported_without_its_text() {
        let error = parse("# note\n\nk 1 c0ffee\n").expect_err("too short");
        assert!(error.starts_with("line 3 ") && !error.contains("c0ffee"));
    }
}
