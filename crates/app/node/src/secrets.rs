//! The root credentials.

use anyhow::{Context, Result, bail};
use aws_lc_rs::pbkdf2;
use lakeport_diagnostics::{Advice, Warning};
use lakeport_env::Randomness;
use lakeport_types::Secret;
use std::num::NonZeroU32;
use std::path::Path;

/// Root credentials as given in the environment; MinIO's names are taken too.
pub(crate) fn root_from_environment() -> Result<Option<(String, Secret<String>)>> {
    let user = secret_from_environment(&["LAKEPORT_ROOT_USER", "MINIO_ROOT_USER"])?;
    let password = secret_from_environment(&["LAKEPORT_ROOT_PASSWORD", "MINIO_ROOT_PASSWORD"])?;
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
    let salt = join_secret.trim().as_bytes();
    let given = given.as_bytes();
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

/// The value of the first of these variables that is set, or else the content of the file that `NAME_FILE` names.
pub(crate) fn secret_from_environment(names: &[&str]) -> Result<Option<String>> {
    let value = names.iter().find_map(|name| std::env::var(name).ok());
    let mut files = names.iter().map(|name| format!("{name}_FILE"));
    let file = files
        .find_map(|name| Some((std::env::var(&name).ok().filter(|path| !path.is_empty())?, name)));
    match (value.filter(|value| !value.is_empty()), file) {
        (value, None) => Ok(value),
        (Some(value), Some((_, name))) => {
            warn_ignored(&name, "the value itself is set too");
            Ok(Some(value))
        }
        (None, Some((path, name))) => {
            // As in MinIO, a name that is not found is that of a Docker secret.
            let text = std::fs::read_to_string(&path).or_else(|error| {
                std::fs::read_to_string(Path::new("/run/secrets").join(&path)).map_err(|_| error)
            });
            // MinIO's container image sets such names whether or not the secrets exist.
            if text.is_err() && name.starts_with("MINIO_") && !path.contains('/') {
                warn_ignored(&name, &format!("there is no file or Docker secret '{path}'"));
                return Ok(None);
            }
            let text = text.with_context(|| format!("{name}: can't read {path}"))?;
            // Editors on Windows may start a file with a byte order mark.
            match text.trim_start_matches('\u{feff}').trim() {
                "" => bail!("{name}: {path} is empty"),
                secret => Ok(Some(secret.to_owned())),
            }
        }
    }
}

fn warn_ignored(name: &str, why: &str) {
    tracing::warn!("{}", Warning::new(Advice::OptionIgnored, format!("{name} is ignored: {why}")));
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
