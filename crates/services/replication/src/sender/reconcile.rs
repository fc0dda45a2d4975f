//! Asks a replica what it has of some versions, and sends only the rest.

use super::Session;
use super::aside::name_of;
use crate::error::Result;
use crate::versions::{Loaded, UNREADABLE_DIGEST};
use crate::wire::{Action, Call, Item, Probe};
use bytes::Bytes;
use lakeport_proto::index::VersionClass;

/// A version, with this store's digest.
type Own = (Item, Bytes);

/// A version that this store can't read never replaces the replica's.
fn is_different(own: &[u8], theirs: &[u8]) -> bool {
    own != theirs && !own.is_empty() && own != UNREADABLE_DIGEST
}

fn items_of(all: &[Own]) -> Vec<Item> {
    all.iter().map(|(item, _)| item.clone()).collect()
}

impl Session<'_> {
    /// Leaves out the puts that an earlier attempt has finished.
    pub(super) async fn skip_arrived(&self, mut items: Vec<Item>) -> Result<Vec<Item>> {
        let is_asked = |item: &Item| item.action() == Action::Put && !item.is_retained();
        let asked: Vec<Item> = items.iter().filter(|item| is_asked(item)).cloned().collect();
        if self.flow.has_caught_up || asked.is_empty() {
            return Ok(items);
        }
        let found = self.node.find(&asked).await?;
        let mut arrived = Vec::new();
        let theirs =
            self.call(Call::Probe(Probe { items: asked, with_data: false })).await?.digests;
        for (own, theirs) in found.into_iter().zip(theirs) {
            let item = Item { object: own.object, ..Item::default() };
            let own = Loaded { item, bodies: Vec::new() }.digest(false).await?;
            arrived.push(!own.is_empty() && own == theirs);
        }
        let mut arrived = arrived.into_iter();
        items.retain(|item| !is_asked(item) || arrived.next() != Some(true));
        Ok(items)
    }

    /// The items that the replica lacks, and those that it has with another record or other bytes.
    async fn differences(
        &self,
        items: Vec<Item>,
        with_data: bool,
    ) -> Result<(Vec<Item>, Vec<Own>)> {
        let mut missing = Vec::new();
        let mut different = Vec::new();
        if items.is_empty() {
            return Ok((missing, different));
        }
        let probe = Probe { items, with_data };
        let theirs = self.call(Call::Probe(probe.clone())).await?.digests;
        let ours = self.node.probe(probe).await?;
        for ((item, own), theirs) in ours.items.into_iter().zip(ours.digests).zip(theirs) {
            if theirs.is_empty() {
                missing.push(item);
            } else if is_different(&own, &theirs) {
                different.push((item, own));
            }
        }
        Ok((missing, different))
    }

    /// Without those that are set aside, and those that have changed here, which the log brings.
    async fn still_different(&self, mut before: Vec<Own>, with_data: bool) -> Result<Vec<Own>> {
        before.retain(|(item, _)| !self.flow.failed.contains(&name_of(item)));
        let (_, mut after) = self.differences(items_of(&before), with_data).await?;
        after.retain(|one| before.contains(one));
        Ok(after)
    }

    /// Makes the replica's versions equal to these, by the cheapest means that does it.
    pub(super) async fn reconcile(&mut self, items: Vec<Item>, with_data: bool) -> Result<()> {
        self.check_set_aside(&items).await?;
        let (mut missing, different) = self.differences(items, with_data).await?;
        if missing.is_empty() && different.is_empty() {
            return Ok(());
        }
        self.narrow_access().await?;
        if missing.iter().any(Item::is_retained) {
            // A standby that still has the version retains its own bytes.
            self.send_as(Action::Update, missing.clone()).await?;
            missing = self.differences(missing, false).await?.0;
        }
        self.before_changing(&missing).await?;
        self.send_as(Action::Repair, missing.clone()).await?;
        // A copy's recovery window may have released the chunks just before their new record was there to protect them.
        missing.retain(|item| {
            self.config().location.is_some()
                && item.is_retained()
                && !self.flow.failed.contains(&name_of(item))
        });
        let incomplete = self.differences(missing, false).await?.0;
        self.send_as(Action::Repair, incomplete).await?;
        self.send_as(Action::Update, items_of(&different)).await?;

        let different = self.still_different(different, with_data).await?;
        let mut items = items_of(&different);
        items.iter_mut().for_each(|item| item.rewrites = true);
        self.before_changing(&items).await?;
        self.send_as(Action::Repair, items).await?;

        // A marker can't be rewritten as an object. All these were just read.
        let items = items_of(&self.still_different(different, with_data).await?);
        if !items.is_empty() {
            self.mark_incomplete().await?;
        }
        self.send_as(Action::Remove, items.clone()).await?;
        self.send_as(Action::Repair, items).await
    }

    pub(super) async fn before_changing(&mut self, items: &[Item]) -> Result<()> {
        if items.iter().any(|item| item.class() == VersionClass::Pointer) {
            self.mark_incomplete().await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_readable_version_replaces_the_replicas() {
        assert!(is_different(b"good", b"other") && is_different(b"good", UNREADABLE_DIGEST));
        assert!(!is_different(UNREADABLE_DIGEST, b"good"));
        assert!(!is_different(b"", b"good") && !is_different(b"good", b"good"));
    }
}
