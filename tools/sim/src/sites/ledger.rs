//! The invariants, and the record of writes and commands that they need.
//!
//! 1. **Last copy.** A site gives up an acknowledged write only if a client deleted or overwrote it, a discard listed it,
//!    or a primary still has it. The deletion of a user counts as a write.
//! 2. **Valid tables.** The newest commit of a table on a consistent standby names a file that the standby has, unless
//!    the forced promotion of an incomplete standby left the primary without it.
//! 3. **Grants wait.** A user who was created after an object was deleted is never enabled beside that object.

use super::contents::{Contents, Fact, WAREHOUSE};
use super::site::SiteId;
use anyhow::{Result, ensure};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const DELTA_LOG: &str = "orders/_delta_log/";

#[derive(Clone, Default)]
pub(super) struct SiteRecord {
    pub(super) contents: Contents,
    /// The users whose deletion has reached this site.
    pub(super) deleted_users: BTreeSet<Fact>,
}

#[derive(Default)]
pub(super) struct Ledger {
    pub(super) sites: BTreeMap<SiteId, SiteRecord>,
    pub(super) acknowledged: BTreeSet<Fact>,
    /// What a client has asked to delete or overwrite.
    pub(super) deleted: BTreeSet<Fact>,
    /// What a discard has listed for a site.
    pub(super) discarded: BTreeSet<(SiteId, Fact)>,
    /// The data file of each commit.
    pub(super) files: BTreeMap<Fact, Fact>,
    /// Commits whose file an incomplete standby lacked when it was promoted by force.
    broken: BTreeSet<Fact>,
    /// For each user, the object that was deleted before it was created.
    pub(super) secrets: BTreeMap<String, Fact>,
    /// Whether a rollback or a promotion has given the sites different histories.
    pub(super) has_forked: bool,
    /// Whether a primary has lost part of its state, so that its tables may be invalid.
    pub(super) has_damage: bool,
}

impl Ledger {
    pub(super) fn contents(&mut self, site: SiteId) -> &Contents {
        &self.sites.entry(site).or_default().contents
    }

    pub(super) fn observe(&mut self, site: SiteId, now: Contents) -> Result<()> {
        let mut record = self.sites.remove(site).unwrap_or_default();
        let before = std::mem::replace(&mut record.contents, now);
        if record.contents.is_primary
            && !before.is_primary
            && !before.is_consistent_standby
            && let Some((_, commit)) = before.objects(WAREHOUSE, DELTA_LOG).last()
            && !before.facts.contains(&self.files[commit])
        {
            self.broken.insert(commit.clone());
        }
        let checked = self.check_losses(site, &before, &mut record);
        let checked = checked.and_then(|()| self.check_order(site, &record.contents));
        self.sites.insert(site, record);
        checked
    }

    fn check_losses(&self, site: SiteId, before: &Contents, record: &mut SiteRecord) -> Result<()> {
        let is_listed = |fact: &Fact| self.discarded.contains(&(site, fact.clone()));
        let primaries = || self.sites.values().filter(|other| other.contents.is_primary);
        let now = &record.contents.facts;
        for fact in before.facts.difference(now) {
            match fact {
                Fact::User(_) if self.deleted.contains(fact) => {
                    record.deleted_users.insert(fact.clone());
                }
                Fact::Disabled(name) if !now.contains(&Fact::User(name.clone())) => {}
                _ => ensure!(
                    !self.acknowledged.contains(fact)
                        || self.deleted.contains(fact)
                        || is_listed(fact)
                        || primaries().any(|primary| primary.contents.facts.contains(fact)),
                    "last copy: {site} has lost {fact:?}, and no command named it"
                ),
            }
        }
        for fact in now.difference(&before.facts) {
            ensure!(
                !record.deleted_users.remove(fact)
                    || is_listed(fact)
                    || primaries().any(|primary| primary.deleted_users.contains(fact)),
                "last copy: {site} has revived {fact:?}, and no command named it"
            );
        }
        Ok(())
    }

    fn check_order(&self, site: SiteId, now: &Contents) -> Result<()> {
        if self.has_damage {
            return Ok(());
        }
        if now.is_consistent_standby
            && let Some((_, commit)) = now.objects(WAREHOUSE, DELTA_LOG).last()
        {
            let file = &self.files[commit];
            ensure!(
                now.facts.contains(file) || self.broken.contains(commit),
                "valid tables: {site} has {commit:?} without {file:?}"
            );
        }
        for (user, secret) in &self.secrets {
            ensure!(
                !now.facts.contains(secret) || !now.enabled_users.contains(user),
                "grants wait: {site} has the user {user} and {secret:?}, which was deleted first"
            );
        }
        Ok(())
    }
}
