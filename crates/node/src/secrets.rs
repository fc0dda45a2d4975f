//! Secrets of a node: the sealing key beside the metadata, and the root credentials.

use anyhow::{Context, Result, bail};
use aws_lc_rs::pbkdf2;
use lakeport_env::Randomness;
use lakeport_types::Secret;
use serde::{Deserialize, Serialize};
use std::io::Write;
use std::num::NonZeroU32;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

const FILE: &str = "seal.key";

/// The file, version 1: the key in hex, and the first 8 bytes of its SHA-256 against damage.
#[derive(Serialize, Deserialize)]
struct KeyFile {
    version: u32,
    key: String,
    check: String,
}

fn check_of(key: &[u8; 32]) -> String {
    let hash = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, key);
    hex::encode(&hash.as_ref()[..8])
}

/// Makes the sealing key of a new store.
pub(crate) fn new_sealing_key(random: &dyn Randomness) -> Secret<[u8; 32]> {
    let mut key = [0; 32];
    random.fill(&mut key);
    Secret::new(key)
}

/// Reads the sealing key from the first of these folders that has a good one.
pub(crate) fn read_sealing_key(dirs: &[PathBuf]) -> Result<Secret<[u8; 32]>> {
    let mut problems = Vec::new();
    for dir in dirs {
        match read_key(&dir.join(FILE)) {
            Ok(key) => return Ok(Secret::new(key)),
            Err(error) => problems.push(format!("{}: {error:#}", dir.display())),
        }
    }
    bail!(
        "the store's sealing key is on none of its drives:\n  {}",
        problems.join("\n  ")
    )
}

fn read_key(path: &Path) -> Result<[u8; 32]> {
    let file: KeyFile = serde_json::from_slice(&std::fs::read(path)?)?;
    let mut key = [0; 32];
    hex::decode_to_slice(&file.key, &mut key).context("not a key")?;
    if file.version != 1 || file.check != check_of(&key) {
        bail!("damaged");
    }
    Ok(key)
}

/// Writes the sealing key into a folder, readable by its owner alone. Durable when it returns.
pub(crate) fn write_sealing_key(dir: &Path, key: &Secret<[u8; 32]>) -> Result<()> {
    super::layout::make_dir(dir)?;
    let content = KeyFile {
        version: 1,
        key: hex::encode(key.expose()),
        check: check_of(key.expose()),
    };
    let fresh = dir.join(format!("{FILE}.new"));
    let mut file = std::fs::File::options()
        .create(true)
        .truncate(true)
        .write(true)
        .mode(0o600)
        .open(&fresh)?;
    file.write_all(&serde_json::to_vec(&content)?)?;
    file.sync_all()?;
    std::fs::rename(&fresh, dir.join(FILE))?;
    std::fs::File::open(dir)?.sync_all()?;
    Ok(())
}

/// Root credentials as given in the environment; MinIO's names are taken too.
pub(crate) fn root_from_environment() -> Result<Option<(String, Secret<String>)>> {
    let read = |names: [&str; 2]| {
        names
            .iter()
            .find_map(|n| std::env::var(n).ok())
            .filter(|v| !v.is_empty())
    };
    let user = read(["LAKEPORT_ROOT_USER", "MINIO_ROOT_USER"]);
    let password = read(["LAKEPORT_ROOT_PASSWORD", "MINIO_ROOT_PASSWORD"]);
    match (user, password) {
        (None, None) => Ok(None),
        (Some(user), Some(password)) => {
            if user.len() < 3 || password.len() < 8 {
                bail!("the root user needs at least 3 characters and its password at least 8");
            }
            Ok(Some((user, Secret::new(password))))
        }
        _ => bail!("set both LAKEPORT_ROOT_USER and LAKEPORT_ROOT_PASSWORD, or neither"),
    }
}

/// Tells nodes apart that were given other root credentials: they would refuse each other's clients. Nodes show it to who
/// knows the join secret, and who does could try passwords against it, so each try is made to take long.
pub(crate) fn root_mark(root: Option<&(String, Secret<String>)>, join_secret: &str) -> String {
    /// Some 50 ms.
    const ROUNDS: NonZeroU32 = NonZeroU32::MIN.saturating_add(199_999);
    let Some((user, password)) = root else {
        return "none".to_owned();
    };
    let mut mark = [0; 16];
    let given = format!("{user}\n{}", password.expose());
    let (salt, given) = (join_secret.trim().as_bytes(), given.as_bytes());
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, ROUNDS, salt, given, &mut mark);
    hex::encode(mark)
}

/// Made at the first start of a server off loopback that was given none.
pub(crate) fn made_root(random: &dyn Randomness) -> (String, Secret<String>) {
    let mut bytes = [0; 32];
    random.fill(&mut bytes);
    let user = format!("LP{}", hex::encode_upper(&bytes[..9]));
    (user, Secret::new(hex::encode(&bytes[9..])))
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_env::SeededRandom;

    #[test]
    fn the_key_is_found_on_any_drive_and_never_damaged() {
        let home = tempfile::tempdir().unwrap();
        let dirs: Vec<PathBuf> = (1..=3).map(|n| home.path().join(format!("d{n}"))).collect();
        let key = new_sealing_key(&SeededRandom::new(1));
        for dir in &dirs {
            write_sealing_key(dir, &key).unwrap();
        }
        std::fs::remove_dir_all(&dirs[0]).unwrap();
        let path = dirs[1].join(FILE);
        let text = std::fs::read_to_string(&path).unwrap();
        let flipped = text.replacen(
            &text[20..21],
            if &text[20..21] == "0" { "1" } else { "0" },
            1,
        );
        std::fs::write(&path, flipped).unwrap();
        assert_eq!(read_sealing_key(&dirs).unwrap().expose(), key.expose());
        std::fs::remove_dir_all(&dirs[2]).unwrap();
        assert!(read_sealing_key(&dirs).is_err());
    }

    #[test]
    fn other_root_credentials_have_another_mark() {
        let root = |user: &str, password: &str| (user.to_owned(), Secret::new(password.to_owned()));
        let mark = |root| root_mark(Some(&root), "join");
        assert_eq!(mark(root("admin", "secret")), mark(root("admin", "secret")));
        for other in [root("admin", "Secret"), root("other", "secret")] {
            assert_ne!(mark(root("admin", "secret")), mark(other));
        }
        assert_ne!(mark(root("admin", "secret")), root_mark(None, "join"));
    }

    #[test]
    fn the_file_of_version_1_is_read_for_ever() {
        let golden = include_str!("../tests/data/v1/seal-key.json");
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join(FILE);
        std::fs::write(&path, golden).unwrap();
        let key = read_sealing_key(&[home.path().to_owned()]).unwrap();
        assert_eq!(key.expose()[..], (0..32_u8).collect::<Vec<_>>()[..]);
        write_sealing_key(home.path(), &key).unwrap();
        assert_eq!(std::fs::read_to_string(path).unwrap(), golden);
    }
}
