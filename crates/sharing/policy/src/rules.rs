//! A shared table for one recipient at one time: the values of its filters, the key of its masks, and its published version.

use crate::error::internal;
use crate::filter::Arguments;
use crate::kept_types::{KeptTypes, NeededLayout};
use lakeport_gateway::Gateway;
use lakeport_metadata::control::replicated::MASK_KEY;
use lakeport_metadata::control::{ControlView, Promised, SharedTable, TableOptions};
use lakeport_proto::control::ShareHistory;
use lakeport_restrictions::{Mask, Rewrite};
use lakeport_table_read::{Error, Feature, Head, Needs, needs_view};
use lakeport_table_store::CatalogTable;
use lakeport_types::Secret;
use std::ops::Deref;
use std::sync::Arc;
use uuid::Uuid;

const DAY_SECS: u64 = 86_400;

/// The options of a table, and all else that decides what a request gets of it.
#[derive(Clone, Default)]
pub struct Rules {
    pub options: TableOptions,
    /// The id of the shared table; `None` for options that the owner tries out.
    pub table_id: Option<Uuid>,
    pub arguments: Arguments,
    /// The key of hash masks, if a mask is a hash.
    pub mask_key: Option<Arc<Secret<[u8; 32]>>>,
    /// `None` if recipients see every commit.
    pub head: Option<Arc<Head>>,
    /// The versions that are read from retained files where necessary.
    pub promised: Promised,
    /// Whether every file is copied, with Iceberg's field ids.
    pub is_for_iceberg: bool,
    /// Whether copies have variants as structs of their binary encoding. A table that was shared below feature level 14
    /// keeps that column type until its options change, because recipients' queries depend on it.
    pub has_variant_structs: bool,
    /// Whether the files of an Iceberg table must name their partitions even without a filter.
    pub needs_partitions: bool,
    /// The share history, which has the secret for the ids of copies. `None` for options that the owner tries out.
    pub share_history: Option<ShareHistory>,
    /// Whether the client takes the types of columns from the files, in which INT96 has no time zone.
    pub avoids_int96: bool,
    /// What the client can read. A protocol sets it before it opens the table.
    pub needs: Needs,
    /// Whether deleted rows and dropped columns must not leave the store.
    pub withholds_deleted: bool,
}

impl Deref for Rules {
    type Target = TableOptions;

    fn deref(&self) -> &TableOptions {
        &self.options
    }
}

impl Rules {
    /// Returns the rules of a shared table for a recipient, without its published version.
    pub fn of_recipient(
        gateway: &Gateway,
        view: &ControlView,
        share: Uuid,
        table: &SharedTable,
        arguments: Arguments,
    ) -> Result<Self, Error> {
        Ok(Self {
            mask_key: has_hash_mask(&table.options)
                .then(|| mask_key(gateway, view, share))
                .transpose()?,
            head: None,
            promised: view.promised(table)?,
            options: table.options.clone(),
            table_id: Some(table.id),
            is_for_iceberg: false,
            has_variant_structs: table.timeline.epoch == 0
                && view
                    .share_history()
                    .is_none_or(|history| table.generation < history.since_revision),
            needs_partitions: false,

            share_history: view.share_history(),
            avoids_int96: false,
            needs: Needs::default(),
            withholds_deleted: !table.restrictions().shares_all_history()
                || table.serves_reference(),
            arguments,
        })
    }

    /// Returns the rules for validating and previewing options, at the table's own latest version. Hashes are those of no share.
    pub fn of_owner(gateway: &Gateway, options: &TableOptions) -> Result<Self, Error> {
        let key = || Arc::new(gateway.sealer().derive("previews of hash masks"));
        Ok(Self {
            arguments: Arguments::new(options, None, today(gateway))?,
            mask_key: has_hash_mask(options).then(key),
            options: options.clone(),
            ..Self::default()
        })
    }

    /// An Iceberg table as these rules read it.
    pub fn catalog<'a>(&self, table: CatalogTable<'a>) -> CatalogTable<'a> {
        let table = if self.needs_partitions && !needs_view(self) {
            table.for_view(
                &TableOptions { partition_filter: "TRUE".to_owned(), ..TableOptions::default() },
                self.needs,
            )
        } else {
            table.for_view(self, self.needs)
        };
        table.with_head(self.head.as_ref()).with_promised(&self.promised)
    }

    /// Whether the owner has asked for files that every client reads.
    pub fn asks_for_plain(&self) -> bool {
        self.rewrite || self.self_contained
    }

    /// Whether a spliced file may have Spark's INT96 timestamps, which a copy converts.
    pub fn allows_int96(&self) -> bool {
        !self.avoids_int96 && !self.asks_for_plain() && !self.is_self_contained()
    }

    /// Whether every file must have all shared columns.
    pub fn is_self_contained(&self) -> bool {
        self.self_contained || self.arguments.layout == NeededLayout::SelfContained
    }

    /// Whether the store takes deleted rows out of files, and lists no deletion vector.
    pub fn applies_vectors(&self) -> bool {
        self.withholds_deleted
            || self.needs.is_iceberg
            || self.needs.lacks.contains(Feature::DeletionVectors)
    }

    pub fn forbids_copies(&self) -> bool {
        Rewrite::of(self) == Rewrite::Never
    }

    /// Makes plain files keep the types that the client reads, unless the owner has asked for those that every client reads.
    pub fn keep_types(&mut self, mut types: KeptTypes) {
        // Delta 4.4 for Spark lists the feature, but refuses such columns unless a preview is enabled.
        types.geospatial &= !self.asks_for_plain();
        types.local_times &= !self.asks_for_plain();
        self.arguments.kept_types = types;
    }

    pub fn for_iceberg(mut self) -> Self {
        // Iceberg clients announce no types, so the owner chooses.
        let keeps = !self.asks_for_plain();
        self.arguments.kept_types =
            KeptTypes { variant: keeps, geospatial: keeps, local_times: true };
        (self.is_for_iceberg, self.options.self_contained) = (true, true);
        self
    }
}

/// Whether the options need the key of hash masks.
pub fn has_hash_mask(options: &TableOptions) -> bool {
    options.masks.values().any(|mask| mask.parse() == Ok(Mask::Hash))
}

/// Returns `current_date`, in days since the epoch.
pub fn today(gateway: &Gateway) -> i32 {
    i32::try_from(gateway.clock().wall().secs() / DAY_SECS).unwrap_or_default()
}

fn mask_key(
    gateway: &Gateway,
    view: &ControlView,
    share: Uuid,
) -> Result<Arc<Secret<[u8; 32]>>, Error> {
    let row = view.sealed_secret(MASK_KEY)?;
    let row = row.ok_or_else(|| internal("the store has no key for hash masks"))?;
    let root = gateway.sealer().open(MASK_KEY, &row.sealed_secret).map_err(internal)?;
    let root = root.expose()[..].try_into().map_err(internal)?;
    Ok(Arc::new(Secret::new(blake3::keyed_hash(root, share.as_bytes()).into())))
}
