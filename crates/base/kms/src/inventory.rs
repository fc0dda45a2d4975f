//! Compares the versions of master keys that the store's metadata needs with those that the KMS has.

use crate::{Error, Kms, key_file};
use lakeport_types::Secret;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::time::Duration;
use tokio::time::Instant;

/// What the methods of a [`Ledger`] return.
pub type LedgerFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The store's metadata, as far as it is about master keys.
pub trait Ledger: Sync {
    /// Every wrapped key: those of buckets, and those that were given to [`Self::record`].
    fn uses(&self) -> LedgerFuture<'_, Uses>;

    /// Durably replaces the record of a master key by something that its newest version has wrapped.
    fn record<'a>(&'a self, name: &'a str, wrapped: String)
    -> LedgerFuture<'a, Result<(), String>>;
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    pub name: String,
    pub number: u64,
    /// The start of the key's SHA-256; `None` for a key in Vault.
    pub fingerprint: Option<String>,
}

impl Version {
    /// The version that made `file:NUMBER:FINGERPRINT:…` or `vault:vNUMBER:…`.
    pub fn of(name: &str, wrapped: &str) -> Self {
        let mut fields = wrapped.split(':').skip(1);
        let number = fields.next().unwrap_or_default().trim_start_matches('v');
        let is_in_file = wrapped.starts_with(key_file::PREFIX);
        Self {
            name: name.to_owned(),
            number: number.parse().unwrap_or(0),
            fingerprint: fields.next().filter(|_| is_in_file).map(str::to_owned),
        }
    }
}

/// The wrapped keys of a store, by version.
#[derive(Debug, Default)]
pub struct Uses {
    /// One key that the version has wrapped, and the number of its buckets.
    samples: BTreeMap<Version, (String, u64)>,
    /// The same for the keys of buckets that encrypt no new object. Those that were recovered still protect old ones.
    forgotten: BTreeMap<Version, (String, u64)>,
    /// By name, including forgotten versions.
    highest: BTreeMap<String, u64>,
    /// Why some could not be read.
    pub failure: Option<String>,
}

impl Uses {
    /// Adds the key of a bucket, or a record.
    pub fn add(&mut self, name: &str, wrapped: &str, is_of_bucket: bool, is_forgotten: bool) {
        let version = Version::of(name, wrapped);
        let highest = self.highest.entry(name.to_owned()).or_default();
        *highest = version.number.max(*highest);
        if is_forgotten && !is_of_bucket {
            return;
        }
        let samples = if is_forgotten { &mut self.forgotten } else { &mut self.samples };
        let (sample, n_buckets) = samples.entry(version).or_default();
        if *n_buckets == 0 {
            wrapped.clone_into(sample);
        }
        *n_buckets += u64::from(is_of_bucket);
    }
}

/// Whether the KMS has a version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Presence {
    /// It unwraps what the store has.
    Present,
    /// It has none, or a different key under that name and number. The text is for operators.
    Missing(String),
    /// It can't be asked, for this reason.
    Unknown(String),
}

/// A version that the store needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Needed {
    pub version: Version,
    /// Buckets whose key it has wrapped.
    pub n_buckets: u64,
    pub presence: Presence,
}

#[derive(Clone, Debug, Default)]
pub struct Inventory {
    /// By name and number.
    pub needed: Vec<Needed>,
    /// Why the store may need more.
    pub failure: Option<String>,
    /// How long it took to read the metadata.
    pub scan_time: Duration,
    highest: BTreeMap<String, u64>,
}

impl Inventory {
    /// Checks that the KMS has every version that the store needs.
    pub fn require_complete(&self) -> Result<(), Error> {
        if let Some((version, why)) = self.missing().next() {
            return Err(missing(version, why));
        }
        match self.unknown().or(self.failure.as_deref()) {
            Some(why) => Err(Error::Unavailable(format!(
                "the master keys that the store needs can't be checked: {why}"
            ))),
            None => Ok(()),
        }
    }

    pub(crate) fn highest_version(&self, name: &str) -> u64 {
        self.highest.get(name).copied().unwrap_or(0)
    }

    fn missing(&self) -> impl Iterator<Item = (&Version, &str)> {
        self.needed.iter().filter_map(|key| match &key.presence {
            Presence::Missing(why) => Some((&key.version, why.as_str())),
            _ => None,
        })
    }

    fn unknown(&self) -> Option<&str> {
        self.needed.iter().find_map(|key| match &key.presence {
            Presence::Unknown(why) => Some(why.as_str()),
            _ => None,
        })
    }
}

fn missing(version: &Version, why: &str) -> Error {
    Error::Missing(format!(
        "{why}. Until then no master key is created or taken into use. If it is lost for good, run `lakeport admin \
         kms recover ALIAS --from REPLICA`, or without a replica `lakeport admin kms forget ALIAS {}`",
        version.name
    ))
}

/// What a node remembers between inventories.
#[derive(Default)]
pub(crate) struct Known {
    /// The versions that the store uses already, each with a key that it has wrapped.
    admitted: BTreeMap<Version, String>,
    missing: BTreeMap<Version, String>,
    has_unwrap_failed: bool,
    has_token_failed: bool,
}

impl Known {
    fn is_available(&self) -> bool {
        !self.has_unwrap_failed && !self.has_token_failed
    }

    fn set_gauges(&self) {
        metrics::gauge!("lakeport_kms_missing_keys").set(self.missing.len() as f64);
        metrics::gauge!("lakeport_kms_available").set(u8::from(self.is_available()));
    }
}

impl Kms {
    /// Tests each version that the store needs, and updates the log, health and metrics.
    pub async fn inventory(&self, ledger: &dyn Ledger) -> Inventory {
        let _changing = self.changing.lock().await;
        Box::pin(self.take_inventory(ledger)).await
    }

    /// Reasons for health. They have no names or addresses, because it is served without authentication.
    pub fn problems(&self) -> Vec<String> {
        let known = self.known.lock();
        let missing = (!known.missing.is_empty()).then(|| {
            format!(
                "master key versions that the store needs are missing ({}): their objects can't be read; run \
                 `lakeport admin kms list`",
                known.missing.len()
            )
        });
        let unavailable = (!known.is_available()).then(|| {
            let kms = self.vault.as_ref().map_or("the key file", |_| "Vault");
            format!("the KMS ({kms}) is unavailable to this node: requests for encrypted objects fail; its log has the cause")
        });
        missing.into_iter().chain(unavailable).collect()
    }

    /// Asks the KMS itself, not the cache, whether it can unwrap a key.
    pub async fn presence(&self, name: &str, wrapped: &str) -> Presence {
        match Box::pin(self.unwrap_now(name, wrapped)).await {
            Ok(_) => Presence::Present,
            Err(Error::Missing(why)) => Presence::Missing(why),
            Err(error) => Presence::Unknown(error.to_string()),
        }
    }

    /// The caller holds `changing`.
    pub(crate) async fn take_inventory(&self, ledger: &dyn Ledger) -> Inventory {
        let started = Instant::now();
        let mut uses = ledger.uses().await;
        let mut inventory = Inventory {
            needed: Vec::new(),
            failure: uses.failure,
            scan_time: started.elapsed(),
            highest: uses.highest,
        };
        let mut admitted = BTreeMap::new();
        let mut outage = None;
        for (version, (sample, n_buckets)) in uses.forgotten {
            let is_needed = match version.fingerprint {
                Some(_) if uses.samples.contains_key(&version) => true,
                // Recovered keys keep their mark, so the version counts as needed until the KMS says that it is gone.
                None if outage.is_some() => true,
                _ => match self.presence(&version.name, &sample).await {
                    unknown @ Presence::Unknown(_) if version.fingerprint.is_none() => {
                        outage = Some(unknown);
                        true
                    }
                    presence => presence == Presence::Present,
                },
            };
            if is_needed {
                uses.samples.entry(version).or_insert((sample, 0)).1 += n_buckets;
            }
        }
        for (version, (sample, n_buckets)) in uses.samples {
            let is_remote = version.fingerprint.is_none();
            // One timeout is enough.
            let presence = match outage.clone().filter(|_| is_remote) {
                Some(presence) => presence,
                None => self.presence(&version.name, &sample).await,
            };
            match presence {
                Presence::Present => drop(admitted.insert(version.clone(), sample)),
                Presence::Missing(_) if n_buckets == 0 && self.is_retired(&version).await => {
                    continue;
                }
                Presence::Unknown(_) if is_remote => outage = Some(presence.clone()),
                Presence::Missing(_) | Presence::Unknown(_) => {}
            }
            inventory.needed.push(Needed { version, n_buckets, presence });
        }
        self.remember(&inventory, admitted);
        inventory
    }

    /// Whether a version without buckets has a successor: a newer version, or Vault in place of the key file.
    async fn is_retired(&self, version: &Version) -> bool {
        match (version.fingerprint.is_some(), self.vault.is_some()) {
            (true, true) => true,
            (false, false) => false,
            _ => {
                let newest = self.newest_version(&version.name).await;
                newest.is_ok_and(|newest| newest > version.number)
            }
        }
    }

    fn remember(&self, inventory: &Inventory, admitted: BTreeMap<Version, String>) {
        let mut known = self.known.lock();
        let had_missing = !known.missing.is_empty();
        let before = std::mem::take(&mut known.missing);
        for (version, why) in inventory.missing() {
            if !before.contains_key(version) {
                let error = missing(version, why);
                tracing::error!("a master key that the store needs is missing: {error}");
            }
            known.missing.insert(version.clone(), why.to_owned());
        }
        if inventory.failure.is_some() || inventory.unknown().is_some() {
            // What could not be checked stays as it was.
            let unchecked = before.into_iter();
            known.missing.extend(unchecked.filter(|(version, _)| !admitted.contains_key(version)));
            known.admitted.extend(admitted);
        } else {
            known.admitted = admitted;
        }
        if had_missing && known.missing.is_empty() {
            tracing::info!("no master key is missing any more");
        }
        if let Some(why) = inventory.unknown().filter(|_| !known.has_unwrap_failed) {
            tracing::warn!(why, "a master key that the store needs can't be used");
        }
        known.has_unwrap_failed = inventory.unknown().is_some();
        known.set_gauges();
    }

    pub(crate) fn set_token_failed(&self, has_failed: bool) {
        let mut known = self.known.lock();
        known.has_token_failed = has_failed;
        known.set_gauges();
    }

    /// Refuses by the last inventory, so that requests can't cause a scan each. `None` stands for any key.
    pub(crate) fn refuse_if_known_missing(&self, name: Option<&str>) -> Result<(), Error> {
        let known = self.known.lock();
        let mut all = known.missing.iter();
        match all.find(|(version, _)| name.is_none_or(|name| version.name == name)) {
            Some((version, why)) => Err(missing(version, why)),
            None => Ok(()),
        }
    }

    /// Lets the store use the version that made `wrapped`: at once if it does already, otherwise only if none is missing.
    pub(crate) async fn admit(
        &self,
        ledger: &dyn Ledger,
        name: &str,
        wrapped: &str,
    ) -> Result<(), Error> {
        let version = Version::of(name, wrapped);
        if self.is_admitted(&version).await {
            return Ok(());
        }
        self.refuse_if_known_missing(None)?;
        let _changing = self.changing.lock().await;
        if self.is_admitted(&version).await {
            return Ok(());
        }
        let inventory = self.take_inventory(ledger).await;
        if self.is_admitted(&version).await {
            return Ok(());
        }
        inventory.require_complete()?;
        self.record(ledger, name).await
    }

    async fn is_admitted(&self, version: &Version) -> bool {
        let sample = self.known.lock().admitted.get(version).cloned();
        match sample {
            // Vault has no fingerprints: only this tells a key from another one with its name and number.
            Some(sample) => self.presence(&version.name, &sample).await == Presence::Present,
            None => false,
        }
    }

    /// Records the newest version of a key as in use.
    pub(crate) async fn record(&self, ledger: &dyn Ledger, name: &str) -> Result<(), Error> {
        let mut random = [0; 32];
        let filled = aws_lc_rs::rand::fill(&mut random);
        filled.map_err(|_| Error::Unavailable("no random numbers".to_owned()))?;
        let wrapped = self.wrap_now(name, &Secret::new(random)).await?;
        ledger.record(name, wrapped.clone()).await.map_err(|why| {
            Error::Unavailable(format!("master key '{name}' could not be recorded: {why}"))
        })?;
        let version = Version::of(name, &wrapped);
        self.known.lock().admitted.insert(version, wrapped);
        Ok(())
    }
}
