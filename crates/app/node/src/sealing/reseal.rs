//! Seals the secrets in control state with the current key. Any number of nodes may do so at once.

use crate::cluster::AUTHORITY;
use anyhow::{Result, bail};
use bytes::Bytes;
use lakeport_gateway::{Sealer, access_key_purpose, signing_key_purpose};
use lakeport_metadata::control::ControlView;
use lakeport_metadata::{Freshness, MetadataClient};
use lakeport_proto::control::resealed_secret::Place;
use lakeport_proto::control::{ResealSecrets, ResealedSecret, command, outcome};
use std::collections::HashMap;

/// Access keys of one command. Each has at most 16 KiB, and a command 1 MiB.
const KEYS_PER_COMMAND: usize = 48;

/// Reseals everything with `key_id`, which must be the sealer's current key, and marks the rotation complete.
pub(super) async fn reseal_all(
    metadata: &dyn MetadataClient,
    sealer: &Sealer,
    key_id: &str,
) -> Result<()> {
    let pass = Pass { metadata, sealer, key_id };
    // A row that changes during a pass is skipped, and found by the next one. No new row has a former key.
    while pass.run().await? > 0 {}
    pass.propose(Vec::new(), true).await
}

struct Pass<'a> {
    metadata: &'a dyn MetadataClient,
    sealer: &'a Sealer,
    key_id: &'a str,
}

impl Pass<'_> {
    /// Returns the number of secrets that it found with a former key.
    async fn run(&self) -> Result<usize> {
        let view = self.metadata.control(Freshness::Linearizable).await?;
        let row = view.sealing_key()?;
        if row.key_id != self.key_id || row.is_complete {
            return Ok(0);
        }
        let mut count = self.submit(self.cluster_secrets(&view)?).await?;
        let mut after: Option<String> = None;
        loop {
            let keys = view.access_keys(after.as_deref(), KEYS_PER_COMMAND)?;
            let Some(last) = keys.last() else {
                return Ok(count);
            };
            after = Some(last.id.clone());
            let old = keys.into_iter().filter(|key| key.sealed_by != self.key_id);
            let resealed = old.filter_map(|key| {
                Some(ResealedSecret {
                    ciphertext: self.reseal(&access_key_purpose(&key.id), &key.sealed_secret)?,
                    place: Some(Place::AccessKeyId(key.id)),
                    revision: key.revision,
                })
            });
            count += self.submit(resealed.collect()).await?;
        }
    }

    fn cluster_secrets(&self, view: &ControlView) -> Result<Vec<ResealedSecret>> {
        let mut resealed = Vec::new();
        // Authorities are compared by their sealed form, so equal ones have to stay equal.
        let mut known: HashMap<Bytes, Option<Bytes>> = HashMap::new();
        let secrets = view.sealed_secrets()?.into_iter();
        for secret in secrets.filter(|secret| secret.sealed_by != self.key_id) {
            let is_authority = secret.name.starts_with(AUTHORITY);
            let purpose = if is_authority { AUTHORITY } else { &secret.name };
            let entry = known.entry(secret.sealed_secret.clone());
            let ciphertext = entry.or_insert_with(|| self.reseal(purpose, &secret.sealed_secret));
            resealed.extend(ciphertext.clone().map(|ciphertext| ResealedSecret {
                place: Some(Place::Name(secret.name)),
                revision: secret.revision,
                ciphertext,
            }));
        }
        let keys = view.signing_keys()?.into_iter();
        for key in keys.filter(|key| key.sealed_by != self.key_id) {
            let ciphertext = self.reseal(&signing_key_purpose(key.number), &key.sealed_secret);
            resealed.extend(ciphertext.map(|ciphertext| ResealedSecret {
                place: Some(Place::SigningKey(key.number)),
                revision: key.revision,
                ciphertext,
            }));
        }
        Ok(resealed)
    }

    /// `None` for a secret that no key opens: it was lost before.
    fn reseal(&self, purpose: &str, sealed: &[u8]) -> Option<Bytes> {
        let Ok(secret) = self.sealer.open(purpose, sealed) else {
            tracing::error!(
                secret = purpose,
                "a damaged secret can't be resealed: create it again"
            );
            return None;
        };
        Some(self.sealer.seal(purpose, secret.expose()).into())
    }

    async fn submit(&self, secrets: Vec<ResealedSecret>) -> Result<usize> {
        let count = secrets.len();
        if count > 0 {
            self.propose(secrets, false).await?;
        }
        Ok(count)
    }

    async fn propose(&self, secrets: Vec<ResealedSecret>, is_last: bool) -> Result<()> {
        let step = command::Kind::ResealSecrets(ResealSecrets {
            key_id: self.key_id.to_owned(),
            secrets,
            is_last,
            ..ResealSecrets::default()
        });
        match self.metadata.propose_control(step).await? {
            outcome::Kind::Refused(refused) => bail!(refused.detail),
            _ => Ok(()),
        }
    }
}
