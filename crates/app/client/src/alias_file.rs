//! The file of aliases: which stores this user knows, and with which credentials.
//!
//! `$XDG_CONFIG_HOME/lakeport/aliases.json`, else `~/.config/lakeport/aliases.json`, readable by
//! its owner only. Its form is described in `docs/internals/formats/aliases.md`.
//!
//! # Durability
//! A change is written to a file beside it, synced, and renamed: after a crash there is the old
//! file or the new one. A lock keeps two commands from losing each other's change.

use crate::error::ClientError;
use lakeport_env::replace_file;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::PathBuf;

const FILE: &str = "aliases.json";
const LOCK: &str = "aliases.lock";
/// Version of the file's form.
const VERSION: u32 = 1;
/// Largest file read: ten thousand aliases are beyond any user in sight.
const FILE_MAX_BYTES: u64 = 4 << 20;

/// It has no `Debug`, so that no log shows the secret.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Alias {
    /// `scheme://host[:port]`.
    pub url: String,
    pub access_key: String,
    pub secret_key: String,
    /// Absolute path of further CA certificates, for commands without `--ca-file`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    /// The session token of temporary credentials.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session_token: Option<String>,
    /// For a store that accepts only its own region, and does not name it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// Whether the user accepts the charges of buckets with Requester Pays.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub requester_pays: bool,
    /// Whether the store's ETags are no MD5s, however they look.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub opaque_etags: bool,
}

impl Alias {
    /// The access key, the secret key, and the session token or an empty string.
    pub fn keys(&self) -> [String; 3] {
        let token = self.session_token.clone().unwrap_or_default();
        [self.access_key.clone(), self.secret_key.clone(), token]
    }
}

#[derive(Serialize, Deserialize)]
struct Content {
    version: u32,
    aliases: BTreeMap<String, Alias>,
}

/// The file, by its place.
pub struct AliasFile {
    folder: PathBuf,
}

impl AliasFile {
    /// In the configuration folder of this user.
    pub fn of_this_user() -> Result<Self, ClientError> {
        let named =
            |name: &str| std::env::var_os(name).filter(|v| !v.is_empty()).map(PathBuf::from);
        let base = named("XDG_CONFIG_HOME").or_else(|| named("HOME").map(|h| h.join(".config")));
        let base = base.ok_or_else(|| {
            ClientError::usage(
                "cannot find a folder for the alias file",
                "set HOME or XDG_CONFIG_HOME",
            )
        })?;
        Ok(Self { folder: base.join("lakeport") })
    }

    /// All aliases by name; none when there is no file.
    pub fn read(&self) -> Result<BTreeMap<String, Alias>, ClientError> {
        let path = self.folder.join(FILE);
        let fail = |e| ClientError::local(path.display().to_string(), e);
        let malformed = |message: String| ClientError::malformed(path.display(), message);
        match fs::metadata(&path) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
            Err(e) => return Err(fail(e)),
            Ok(meta) if meta.len() > FILE_MAX_BYTES => {
                return Err(malformed(format!("larger than {FILE_MAX_BYTES} bytes")));
            }
            Ok(_) => {}
        }
        let bytes = fs::read(&path).map_err(fail)?;
        let content: Content =
            serde_json::from_slice(&bytes).map_err(|e| malformed(e.to_string()))?;
        if content.version != VERSION {
            return Err(malformed(format!("version {} is not supported", content.version)));
        }
        Ok(content.aliases)
    }

    pub fn get(&self, name: &str) -> Result<Alias, ClientError> {
        self.read()?.remove(name).ok_or_else(|| ClientError::NoSuchAlias(name.to_owned()))
    }

    /// Changes the aliases under the lock.
    pub fn change<T>(
        &self,
        change: impl FnOnce(&mut BTreeMap<String, Alias>) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let fail = |e| ClientError::local(self.folder.display().to_string(), e);
        DirBuilder::new().recursive(true).mode(0o700).create(&self.folder).map_err(fail)?;
        let mut owner_only = OpenOptions::new();
        owner_only.write(true).create(true).truncate(false).mode(0o600);
        let lock = owner_only.open(self.folder.join(LOCK)).map_err(fail)?;
        lock.lock().map_err(fail)?;
        let mut aliases = self.read()?;
        let out = change(&mut aliases)?;
        self.write(aliases).map_err(fail)?;
        Ok(out)
    }

    /// Only under the lock, so the new file's name is ours.
    fn write(&self, aliases: BTreeMap<String, Alias>) -> io::Result<()> {
        let mut bytes = serde_json::to_vec_pretty(&Content { version: VERSION, aliases })?;
        bytes.push(b'\n');
        replace_file(&self.folder.join(FILE), &bytes, 0o600)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn alias(n: usize) -> Alias {
        Alias {
            url: format!("http://h{n}:9000"),
            access_key: "k".into(),
            secret_key: "s".into(),
            ..Alias::default()
        }
    }

    fn set(file: &AliasFile, name: &str, alias: Alias) {
        file.change(|all| Ok(all.insert(name.to_owned(), alias))).map(drop).unwrap();
    }

    #[test]
    fn set_get_remove() {
        let home = tempfile::tempdir().unwrap();
        let file = AliasFile { folder: home.path().join("config/lakeport") };
        assert!(file.read().unwrap().is_empty());
        assert!(matches!(file.get("a"), Err(ClientError::NoSuchAlias(name)) if name == "a"));
        set(&file, "a", alias(1));
        set(&file, "b", alias(2));
        set(&file, "a", alias(3));
        assert_eq!(file.get("a").unwrap().url, "http://h3:9000");
        file.change(|all| Ok(all.remove("a"))).map(drop).unwrap();
        assert_eq!(file.read().unwrap().into_keys().collect::<Vec<_>>(), ["b"]);
    }

    #[test]
    fn the_file_of_version_1_is_read_for_ever() {
        let golden = include_str!("../tests/data/v1/aliases.json");
        let home = tempfile::tempdir().unwrap();
        let file = AliasFile { folder: home.path().to_owned() };
        let path = home.path().join(FILE);
        fs::write(&path, golden).unwrap();
        let lake = file.get("lake").unwrap();
        assert_eq!(
            [lake.url, lake.access_key, lake.secret_key],
            ["https://lake.example.net", "AKEXAMPLE", "example-secret"]
        );
        // And written as it was.
        file.change(|_| Ok(())).unwrap();
        assert_eq!(fs::read_to_string(path).unwrap(), golden);
    }

    #[test]
    fn the_optional_fields_are_read_for_ever() {
        let golden = include_str!("../tests/data/v1/aliases-with-options.json");
        let home = tempfile::tempdir().unwrap();
        let file = AliasFile { folder: home.path().to_owned() };
        fs::write(home.path().join(FILE), golden).unwrap();
        let old = file.get("old").unwrap();
        assert_eq!(old.keys(), ["AKEXAMPLE", "example-secret", "example-token"]);
        assert_eq!(old.region.as_deref(), Some("eu-west-1"));
        assert!(old.requester_pays && old.opaque_etags);
        file.change(|_| Ok(())).unwrap();
        assert_eq!(fs::read_to_string(home.path().join(FILE)).unwrap(), golden);
    }

    #[test]
    fn others_cannot_read_it() {
        let home = tempfile::tempdir().unwrap();
        let file = AliasFile { folder: home.path().join("lakeport") };
        // What a crash left behind, open to the world.
        fs::create_dir(&file.folder).unwrap();
        let left = file.folder.join("aliases.json.new");
        fs::write(&left, "x").unwrap();
        fs::set_permissions(&left, fs::Permissions::from_mode(0o666)).unwrap();
        set(&file, "a", alias(1));
        let mode = fs::metadata(file.folder.join(FILE)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert!(!left.exists());
    }

    #[test]
    fn a_damaged_file_is_reported_and_kept() {
        let home = tempfile::tempdir().unwrap();
        let file = AliasFile { folder: home.path().to_owned() };
        for text in ["{", "{\"version\":2,\"aliases\":{}}"] {
            fs::write(home.path().join(FILE), text).unwrap();
            let changed = file.change(|all| Ok(all.insert("a".to_owned(), alias(1))));
            assert!(matches!(changed, Err(ClientError::Malformed { .. })));
            assert_eq!(fs::read_to_string(home.path().join(FILE)).unwrap(), text);
        }
    }

    #[test]
    fn changes_at_the_same_time_all_stay() {
        let home = tempfile::tempdir().unwrap();
        let file = AliasFile { folder: home.path().to_owned() };
        std::thread::scope(|scope| {
            for n in 0..8 {
                let file = &file;
                scope.spawn(move || set(file, &format!("a{n}"), alias(n)));
            }
        });
        assert_eq!(file.read().unwrap().len(), 8);
    }
}
