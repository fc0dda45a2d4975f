//! The root credentials.

use anyhow::{Result, bail};
use aws_lc_rs::pbkdf2;
use lakeport_env::Randomness;
use lakeport_types::Secret;
use std::num::NonZeroU32;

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
