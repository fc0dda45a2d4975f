//! The steps of an edit that concern the whole share: its rule, its publishing, its owner, and the key of its masks.

use super::Edit;
use super::published::is_reference;
use super::rebinding::Addressed;
use crate::error::AdminError;
use crate::share_access::{may_read_share, may_retain};
use crate::shares::iceberg_views::options::{NAMES_REMEDY, without_view};
use crate::shares::terms::{Terms, folder_url, refuse_empty};
use crate::shares::{owner, preview, rule};
use lakeport_admin_api::{ShareRuleView, ShareView, TableOptionsView};
use lakeport_diagnostics::{Advice, Warning};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::replicated::MASK_KEY;
use lakeport_metadata::control::{
    ControlView, OwnOptions, Publishing, Restrictions, ShareRule, basis_absent, fold_name,
};
use lakeport_proto::control::{PutSealedSecret, UpdateShare, command};
use lakeport_sharing_policy::{has_hash_mask, parameters};
use lakeport_types::{ErrorClass, HasClass};

/// Adds the remedy for a table that a column of its share's rule does not fit, or for a view.
pub(super) fn explain_rule(error: AdminError, terms: &Terms) -> AdminError {
    let lacks_remedy = error.class() == ErrorClass::InvalidInput && error.body().remedy.is_empty();
    if lacks_remedy && terms.options.inherited.is_some() {
        error.with_remedy(rule::REMEDY)
    } else if lacks_remedy && terms.options.view.is_some() {
        error.with_remedy(NAMES_REMEDY)
    } else {
        error
    }
}

impl Edit<'_> {
    /// Changes or replaces the share's rule, and returns the new one. Call it before the steps for tables and sources,
    /// and alter each of those if the edit then [changes the rule](Self::changes_rule).
    pub(crate) async fn set_rule(
        &mut self,
        change: Option<&ShareRuleView>,
        replaces: bool,
    ) -> Result<Option<ShareRuleView>, AdminError> {
        let none = ShareRule::default();
        let mut new = if replaces { none.clone() } else { self.rule.clone() };
        if let Some(change) = change {
            let about = |error: AdminError| error.about("the share's rule");
            if replaces {
                refuse_empty(&change.options()).map_err(about)?;
            }
            new = rule::changed(&new, change).map_err(about)?;
            if new == none && (replaces || self.rule == none) {
                return Err(AdminError::invalid("the share's rule is empty")
                    .with_remedy("give it a filter, a mask or an excluded column"));
            }
        }
        if new != self.rule {
            self.may_read_all().await?;
            self.command.rule = Some(new.clone());
        }
        (self.rule, self.states_rule) = (new, true);
        Ok((self.rule != none).then(|| rule::view_of(&self.rule)))
    }

    pub(crate) fn changes_rule(&self) -> bool {
        self.command.rule.is_some()
    }

    /// Adds the share's rule to the terms that a request gives in place of `old`.
    pub(super) fn with_rule(
        &self,
        old: &Terms,
        new: Terms,
        base: &OwnOptions,
        is_delta: bool,
    ) -> Result<Terms, AdminError> {
        let mut new = new.derived(base, &self.rule)?;
        if Restrictions::of(&new.options).filters != Restrictions::of(&old.options).filters {
            new.options.schema_binding.clear();
        }
        new.validate(is_delta)?;
        Ok(new)
    }

    /// The terms of a table or source after a change of its own options, or of its source's, which are now `base`.
    pub(super) fn changed_terms(
        &mut self,
        name: &str,
        old: &Terms,
        change: &TableOptionsView,
        addressed: Addressed,
        base: &OwnOptions,
        is_delta: bool,
    ) -> Result<Terms, AdminError> {
        let new = match addressed {
            Addressed::Itself => old.changed(change, base, is_delta),
            Addressed::Confirmed | Addressed::Implicitly => old.following(change, base, is_delta),
        };
        let new = new.and_then(|new| self.with_rule(old, new, base, is_delta));
        let new = new.map_err(|error| error.about(&format!("table '{name}'")))?;
        if !self.states_rule
            && new.options.inherited.is_some()
            && rule::overrides(change, &without_view(&new.options))
        {
            self.overridden.push(name.to_owned());
        }
        Ok(new)
    }

    /// Names the recipients that the filters of this edit would refuse.
    pub(crate) async fn warn_of_missing_properties(&mut self) -> Result<(), AdminError> {
        if self.options().all(|options| parameters(options).is_empty()) {
            return Ok(());
        }
        if let (Some(share), Some(after)) = (&self.existing, self.preview()?) {
            let required_properties = rule::required_properties(&after, self.id)?;
            let mut found = ShareView { required_properties, ..ShareView::default() };
            preview::warn_of_missing_properties(self.caller, &after, share, &mut found).await?;
            self.warnings.extend(found.warnings);
        }
        Ok(())
    }

    /// Sets when recipients see commits, and returns that.
    pub(crate) async fn set_publishing(
        &mut self,
        text: Option<&str>,
    ) -> Result<Publishing, AdminError> {
        let new = text.map_or(Ok(Publishing::Immediate), str::parse);
        let new = new.map_err(|why| AdminError::invalid(format!("publish: {why}")))?;
        if new != self.existing.clone().map(|share| share.publishing).unwrap_or_default() {
            self.may_read_all().await?;
            self.command.publishing = Some(new.clone().into());
            self.explain_mode(&new);
        }
        Ok(new)
    }

    /// Says what another publishing mode means for the versions that recipients have.
    fn explain_mode(&mut self, new: &Publishing) {
        let Some(share) = &self.existing else {
            return;
        };
        if self.freezes() {
            let note = if is_reference(&share.publishing) {
                "recipients keep the snapshots that they read now. `share publish` moves them to the latest version of the main branch"
            } else {
                "recipients keep the versions that they read now. `share publish` moves them to the latest ones, without a delay"
            };
            self.exposed.insert(note.to_owned(), vec!["all tables".to_owned()]);
        } else if is_reference(new) {
            let warning = "a branch or tag has its own version numbers and no history: streams and change feeds are \
                           refused while the share follows it, and must start again afterwards";
            self.warnings.push(Warning::new(Advice::ClientCannotRead, warning));
        } else if matches!(new, Publishing::Delayed(_))
            && share.n_grants > 0
            && !is_reference(&share.publishing)
        {
            let note = "recipients keep the versions that they can read now, and the delay applies to later ones";
            self.exposed.insert(note.to_owned(), vec!["all tables".to_owned()]);
        }
    }

    /// Records the latest version that recipients have of each table before the mode changes.
    async fn record_visible(&mut self) -> Result<(), AdminError> {
        let sharing = &self.admin.sharing;
        for table in self.view.tables(self.id, None, usize::MAX)? {
            if self.view.lost_bucket(&table)?.is_some() {
                continue;
            }
            let version = match sharing.history.versions.head(self.view, &table).await {
                Ok(Some(head)) => Ok(head.version),
                Ok(None) => sharing
                    .validator
                    .identify(&table.source, &table.options)
                    .await
                    .map(|found| found.1),
                Err(error) => Err(error),
            };
            let key = table.id.simple().to_string();
            self.command.visible.extend(version.ok().map(|version| (key, version)));
        }
        Ok(())
    }

    /// Without a value, a new share prunes only by partitions before it copies, and an existing one stays as it is.
    pub(crate) async fn set_pruning(&mut self, prunes: Option<bool>) -> Result<(), AdminError> {
        let old = self.existing.as_ref().map(|share| share.prunes_before_copy);
        let new = prunes.or(old).unwrap_or(false);
        if new && old == Some(false) {
            self.may_read_all().await?;
        }
        if new && old != Some(true) {
            let note = "the duration of a query can reveal the lowest and highest values of withheld rows in shared columns";
            self.exposed.insert(note.to_owned(), vec!["all tables".to_owned()]);
        }
        self.command.prunes_before_copy = (Some(new) != old).then_some(new);
        Ok(())
    }

    /// Makes the caller the share's owner.
    pub(crate) async fn adopt(&mut self) -> Result<(), AdminError> {
        let foreign = || AdminError::invalid("only root or a user of the store can own a share");
        self.command.owner = owner::name_of(self.caller).ok_or_else(foreign)?;
        self.may_read_all().await
    }

    async fn may_read_all(&self) -> Result<(), AdminError> {
        match &self.existing {
            Some(share) => may_read_share(self.caller, self.view, share).await,
            None => Ok(()),
        }
    }

    /// Whether it turns manual publishing on.
    pub(super) fn pins(&self) -> bool {
        Publishing::from(self.command.publishing.clone()) == Publishing::Manual
    }

    /// What a valid command needs before it is proposed.
    pub(super) async fn prepare_rules(&mut self) -> Result<(), AdminError> {
        let Some(after) = self.preview()? else {
            return Ok(());
        };
        if after
            .share_by_id(self.id)?
            .is_some_and(|share| share.publishing != Publishing::Immediate)
        {
            self.authorize_retention(&after).await?;
        }
        if is_reference(&Publishing::from(self.command.publishing.clone())) {
            self.keep_open_at_reference(&after).await?;
        }
        if self.freezes() {
            self.freeze().await?;
        } else if self.pins() && self.existing.is_some() {
            let after = self.add_successors(after).await?;
            self.command.publish = Some(self.admin.latest_versions(&after, self.id).await?);
        }
        if self.options().any(has_hash_mask) && self.view.sealed_secret(MASK_KEY)?.is_none() {
            self.create_mask_key().await?;
        }
        if self.command.publishing.is_some() && !self.freezes() {
            self.record_visible().await?;
        }
        Ok(())
    }

    /// Replaces the tables whose successors were waiting for a delay, and returns the state after that.
    async fn add_successors(&mut self, after: ControlView) -> Result<ControlView, AdminError> {
        for table in after.tables(self.id, None, usize::MAX)? {
            if table.options.lineage.as_ref().is_none_or(|lineage| lineage.pending.is_none()) {
                continue;
            }
            let mut own = UpdateShare::default();
            Box::pin(self.admin.discovery.replace(&after, self.id, &table, &mut own)).await?;
            if !own.add_tables.is_empty() && !self.is_removed(&table.schema, &table.name) {
                // The successor has the altered options already.
                self.command
                    .alter_tables
                    .retain(|one| one.schema != table.schema || one.table != table.name);
                self.command.remove_tables.extend(own.remove_tables);
                self.command.add_tables.extend(own.add_tables);
            }
        }
        Ok(self.preview()?.unwrap_or(after))
    }

    /// For the tables and sources whose versions are newly held back.
    async fn authorize_retention(&self, after: &ControlView) -> Result<(), AdminError> {
        let is_new = self.command.publishing.is_some();
        for table in after.tables(self.id, None, usize::MAX)? {
            if (is_new || self.view.table_by_id(table.id)?.is_none())
                && let Some(folder) = after.folders_of(&table)?.first()
            {
                may_retain(self.caller, folder).await?;
            }
        }
        for schema in after.schemas(self.id, None, usize::MAX)? {
            let is_set = self
                .command
                .set_sources
                .iter()
                .any(|set| fold_name(&set.schema) == fold_name(&schema.name));
            if let Some(whole) = schema.source.filter(|_| is_new || is_set) {
                may_retain(self.caller, &folder_url(&whole.bucket, &whole.prefix)).await?;
            }
        }
        Ok(())
    }

    async fn create_mask_key(&self) -> Result<(), AdminError> {
        let gateway = &self.admin.gateway;
        let mut key = [0; 32];
        gateway.random().fill(&mut key);
        let put = command::Kind::PutSealedSecret(PutSealedSecret {
            name: MASK_KEY.to_owned(),
            secret: Some(gateway.sealer().sealed(MASK_KEY, &key)),
            based_on: basis_absent(),
        });
        let created = self.admin.propose(put, "the key of hash masks").await;
        // Another request may have created it first.
        match self.admin.control(Freshness::Linearizable).await?.sealed_secret(MASK_KEY)? {
            Some(_) => Ok(()),
            None => created.map(drop),
        }
    }
}
