//! Feature levels, which keep a cluster from using a feature until all its nodes support it.
//!
//! Each constant after [`FEATURE_LEVEL`] is the lowest level at which the behaviour that it
//! describes is enabled.

use lakeport_proto::control::command::Kind;
use lakeport_proto::control::history_command::Kind as History;
use lakeport_proto::control::{
    AlterTable, DriveState, EntryChange, NewTable, SetDriveState, SetSchemaSource, TableOptions,
    UpdateShare, entry_change, new_table, site_command,
};

/// The highest feature level that this version supports.
pub const FEATURE_LEVEL: u32 = 20;
/// Shares refer to catalog tables by UUID instead of by name.
pub const SHARED_BY_UUID: u32 = 4;
/// A node may hold more positions of a closed placement group than the group's limit per node (s),
/// so that the group's drives can be drained.
pub const CLOSED_GROUPS_COLOCATED: u32 = 5;
/// A replaced drive is rebuilt, for each placement group, by the node that holds the most source
/// shards. Older versions choose the node of the group's first healthy drive. The rule is gated
/// because all nodes must choose the same node.
pub const REBUILD_BY_LOCALITY: u32 = 5;
/// Objects are re-encoded out of closed placement groups that have another geometry. This takes
/// index commands and queries that older nodes don't support.
pub const OBJECTS_RESTRIPED: u32 = 6;
/// Index groups can be added after bootstrap.
pub const INDEX_GROUPS_ADDED: u32 = 7;
/// A table can have additional locations, and keeps its previous location when it moves.
pub const TABLE_LOCATIONS: u32 = 8;
/// A table that is created with the UUID of a dropped table does not inherit that table's shares.
pub const SHARES_END_WITH_TABLE: u32 = 8;
/// Small objects are striped over cells smaller than 64 KiB, and drives pack small shards into
/// their header page.
pub const SMALL_CELLS: u32 = 9;
/// The rebuild of a replaced drive sets a placement fence in every index group.
pub const PLACEMENT_FENCES: u32 = 9;
/// The sealing key can be rotated.
pub const SEALING_KEY_ROTATED: u32 = 9;
/// Recipients and tokens have settings, and the last use of a token is recorded.
pub const RECIPIENT_SETTINGS: u32 = 9;
/// Nodes report their metadata copies, can rejoin after losing them, and can take over the drives
/// of other nodes.
pub const NODES_REJOIN: u32 = 9;
/// Shared tables have options, and shares can contain volumes and schemas with a source.
pub const SHARING_OPTIONS: u32 = 9;

/// Buckets support encryption, Object Lock, expiration rules, quotas and bucket policies.
pub const BUCKET_GOVERNANCE: u32 = 10;
/// Control state records restrictions, version numbers and the keys in use, and guards cluster
/// time.
pub const PROTECTION: u32 = 11;
/// The cluster supports change logs, standbys, imported versions, usage counts of buckets and
/// access key policies.
pub const REPLICATION: u32 = 12;
/// Sharing supports masks, recipient properties, share owners, publishing, and copies for Iceberg
/// clients.
pub const SHARING_RULES: u32 = 13;
/// Shared tables record their publications and reads, deleted objects can be retained, and columns
/// can be excluded.
pub const SHARE_HISTORY: u32 = 14;
/// Compaction converts equality deletes. Older nodes accept an engine's rewrite that would then
/// bring the deleted rows back.
pub const DELETES_CONVERTED: u32 = 14;
/// A share can have a rule for all its tables, and pinning a share keeps the versions that its
/// recipients have.
pub const SHARE_RULE: u32 = 15;
/// Buckets have recovery windows, and replicas detect a primary that has lost data.
pub const RECOVERY_WINDOW: u32 = 16;
/// Closed placement groups are fenced, and retired once they hold no writes.
pub const RETIRED_LAYOUTS: u32 = 17;
/// Users sign in through an LDAP directory.
pub const LDAP_SIGN_IN: u32 = 18;
/// Events can be sent to Kafka.
pub const KAFKA_TARGETS: u32 = 18;
/// Iceberg views of one table can be shared.
pub const SHARED_VIEWS: u32 = 18;
/// Shares store own options and withheld tables, published files are known by their commit order, and LDAP users and groups by
/// their entry IDs.
pub const ACCESS_INTENT: u32 = 19;
/// Promises name their recipient, index groups measure their space by holder, and erasures are purged from the drives.
pub const BOUNDED_RETENTION: u32 = 20;
/// Versions record the contents that their key has held.
pub const CONTENT_HISTORY: u32 = 20;

/// Returns the feature level that the cluster must have reached before `command` may be proposed.
/// Below that level, a node of an older version could stop at the command, or ignore fields that it
/// does not know.
pub fn level_of(command: &Kind) -> u32 {
    let of_options = match command {
        _ if has_bounded_retention(command) => Some(BOUNDED_RETENTION),
        _ if has_access_intent(command) => Some(ACCESS_INTENT),
        Kind::CreateShare(c) => options_in(&c.tables, &[], &c.sources).map(level_of_options).max(),
        Kind::UpdateShare(u) => {
            options_in(&u.add_tables, &u.alter_tables, &u.set_sources).map(level_of_options).max()
        }
        _ => None,
    };
    level_without_options(command).max(of_options.unwrap_or(1))
}

/// An older node would ignore an option that it does not know, and serve what the option withholds.
fn level_of_options(options: &TableOptions) -> u32 {
    let TableOptions {
        own,
        n_reopenings,
        view,
        exempt,
        inherited,
        excluded_columns,
        masks,
        by_name,
        self_contained,
        lineage,
        numbering,
        rewrite: _,
        columns: _,
        row_filter: _,
        partition_filter: _,
        schema_binding: _,
        allowed_locations: _,
        directory_access: _,
        delete_protection: _,
        maintenance_interval_secs: _,
        start_was_current: _,
    } = options;
    if own.is_some() || *n_reopenings > 0 {
        ACCESS_INTENT
    } else if view.is_some() {
        SHARED_VIEWS
    } else if *exempt || inherited.is_some() {
        SHARE_RULE
    } else if !excluded_columns.is_empty()
        || lineage.iter().any(|lineage| lineage.pending.is_some())
    {
        SHARE_HISTORY
    } else if !masks.is_empty() {
        SHARING_RULES
    } else if *by_name || *self_contained || lineage.is_some() || numbering.is_some() {
        PROTECTION
    } else {
        SHARING_OPTIONS
    }
}

fn level_without_options(command: &Kind) -> u32 {
    match command {
        Kind::AddNode(_)
        | Kind::SetNodeLeaving(_)
        | Kind::SetIndexGroupVoters(_)
        | Kind::ReleaseFormerVoters(_)
        | Kind::AddPlacementGroups(_)
        | Kind::OpenLayout(_) => 2,
        Kind::SetDriveState(SetDriveState { state, .. })
            if *state == DriveState::DriveRemoved as i32 =>
        {
            2
        }
        Kind::PutAccessKey(put)
            if (put.key.as_ref()).is_some_and(|key| {
                !key.policy.is_empty() || key.user == super::AccessKey::ROOT
            }) =>
        {
            REPLICATION
        }
        Kind::CreateShare(c) if c.rule.is_some() => SHARE_RULE,
        Kind::UpdateShare(u) if u.rule.is_some() || !u.frozen.is_empty() => SHARE_RULE,
        _ if has_sharing_rules(command) => SHARING_RULES,
        Kind::PutMasterKey(_) | Kind::SetClock(_) => PROTECTION,
        Kind::History(history) if matches!(history.kind, Some(History::Resume(_))) => {
            RECOVERY_WINDOW
        }
        Kind::History(_) => SHARE_HISTORY,
        Kind::HideBucket(_) | Kind::PutErasure(_) => RECOVERY_WINDOW,
        Kind::Edit(_) => SHARE_RULE,
        Kind::RetirePlacementGroups(_) => RETIRED_LAYOUTS,
        Kind::Site(site) if matches!(site.kind, Some(site_command::Kind::Timeline(_))) => {
            RECOVERY_WINDOW
        }
        Kind::Site(_) => REPLICATION,
        Kind::ChangeRanges(_) | Kind::SetNodeZone(_) => PROTECTION,
        Kind::BeginCreateBucket(begin)
            if begin.name == lakeport_types::BucketName::AUDIT_ARCHIVE =>
        {
            PROTECTION
        }
        _ if is_about_ldap(command) => LDAP_SIGN_IN,
        Kind::ResealSecrets(_) => SEALING_KEY_ROTATED,
        Kind::PutBucketAccess(_) => BUCKET_GOVERNANCE,
        Kind::StageTable(_) => PROTECTION,
        Kind::PutIdentityProvider(put)
            if put.provider.as_ref().is_some_and(|row| {
                !row.group_policies.is_empty() || !row.jwks.is_empty() || row.group_paths
            }) =>
        {
            PROTECTION
        }
        Kind::PutRecipient(_)
        | Kind::IssueToken(_)
        | Kind::UpdateToken(_)
        | Kind::ActivateToken(_)
        | Kind::RecordTokenUses(_) => RECIPIENT_SETTINGS,
        Kind::AddIndexGroups(_) => INDEX_GROUPS_ADDED,
        Kind::RejoinNode(_) | Kind::AttachDrive(_) | Kind::SetMetadataCopies(_) => NODES_REJOIN,
        Kind::CreateWarehouse(create) if create.once.is_some() => 4,
        Kind::RemoveWarehouse(remove) if remove.once.is_some() => 4,
        Kind::UpdateWarehouse(update) if update.kms_key.is_some() => PROTECTION,
        Kind::ChangeEntries(command) => level_of_entries(&command.changes),
        Kind::CreateWarehouse(_)
        | Kind::UpdateWarehouse(_)
        | Kind::RemoveWarehouse(_)
        | Kind::CreateNamespace(_)
        | Kind::UpdateNamespace(_)
        | Kind::RemoveNamespace(_)
        | Kind::PutIdentityProvider(_)
        | Kind::DeleteIdentityProvider(_) => 3,
        Kind::CreateShare(create) if has_former_tables(&create.sources) => PROTECTION,
        Kind::UpdateShare(update) if has_former_tables(&update.set_sources) => PROTECTION,
        Kind::CreateShare(create) if !create.volumes.is_empty() || !create.sources.is_empty() => {
            SHARING_OPTIONS
        }
        Kind::UpdateShare(update) if needs_sharing_options(update) => SHARING_OPTIONS,
        Kind::CreateShare(create) => level_of_tables(&create.tables),
        Kind::UpdateShare(update) => level_of_tables(&update.add_tables),
        _ => 1,
    }
}

fn has_bounded_retention(command: &Kind) -> bool {
    match command {
        Kind::History(history) => {
            matches!(&history.kind, Some(History::Read(read)) if !read.reader.is_empty() || read.erased_below > 0)
                || matches!(&history.kind, Some(History::Reader(put)) if put.row.iter().any(|row| !row.append_sizes.is_empty() || row.reload.is_some() || row.slot_migration.is_some() || row.followed_epoch.is_some()))
        }
        Kind::CreateShare(create) => create.prunes_before_copy,
        Kind::UpdateShare(update) => update.prunes_before_copy.is_some(),
        Kind::PutErasure(put) => {
            put.row.iter().any(|row| row.purge.is_some() || !row.left.is_empty())
        }
        _ => false,
    }
}

fn has_access_intent(command: &Kind) -> bool {
    match command {
        Kind::CreateShare(c) => !c.withhold.is_empty(),
        Kind::UpdateShare(u) => {
            let published =
                u.publish.iter().flat_map(|all| all.delta.values().chain(all.iceberg.values()));
            !(u.withhold.is_empty() && u.release.is_empty() && u.seen_until_ms.is_empty())
                || published
                    .chain(u.frozen.values())
                    .any(|pin| pin.files_order.or(pin.late_files_ms).is_some())
        }
        Kind::PutUser(put) => {
            put.user.iter().flat_map(|row| &row.ldap).any(|account| !account.dn.is_empty())
        }
        Kind::PutGroup(put) => {
            put.expected_members.is_some() || put.group.iter().any(|row| row.ldap.is_some())
        }
        Kind::PutIdentityProvider(put) => {
            put.provider.iter().any(|row| !row.access_token_issuer.is_empty())
        }
        Kind::IssueToken(issue) => issue
            .settings
            .iter()
            .flat_map(|all| &all.federation)
            .any(|policy| !policy.access_token_issuer.is_empty()),
        _ => false,
    }
}

fn is_about_ldap(command: &Kind) -> bool {
    match command {
        Kind::PutUser(put) => put.user.iter().any(|row| super::ldap_dn(&row.name).is_some()),
        Kind::PutGroup(put) => put.group.iter().any(|row| super::ldap_dn(&row.name).is_some()),
        Kind::PutSealedSecret(put) => put.name == super::LDAP_CONFIG,
        _ => false,
    }
}

fn has_sharing_rules(command: &Kind) -> bool {
    match command {
        Kind::PutRecipient(put) => put.settings.iter().any(|s| !s.properties.is_empty()),
        Kind::CreateShare(c) => c.publishing.is_some() || !c.owner.is_empty(),
        Kind::UpdateShare(u) => {
            u.publishing.is_some() || u.publish.is_some() || !u.owner.is_empty()
        }
        _ => false,
    }
}

fn level_of_entries(changes: &[EntryChange]) -> u32 {
    let levels = changes.iter().map(|change| match &change.change {
        Some(entry_change::Change::Locations(_)) => TABLE_LOCATIONS,
        Some(entry_change::Change::Recover(_)) => RECOVERY_WINDOW,
        Some(entry_change::Change::KmsKey(_)) => PROTECTION,
        Some(entry_change::Change::Undrop(_) | entry_change::Change::Release(_)) => PROTECTION,
        Some(entry_change::Change::Remove(remove)) if remove.stays_published => SHARE_HISTORY,
        Some(entry_change::Change::Remove(remove)) if remove.undrop.is_some() => PROTECTION,
        Some(entry_change::Change::Restore(_)) => SHARES_END_WITH_TABLE,
        _ => 3,
    });
    levels.max().unwrap_or(3)
}

fn options_in<'a>(
    added: &'a [NewTable],
    altered: &'a [AlterTable],
    sources: &'a [SetSchemaSource],
) -> impl Iterator<Item = &'a TableOptions> {
    let sources = sources.iter().flat_map(|set| &set.source);
    let options = added.iter().map(|table| &table.options);
    let options = options.chain(altered.iter().map(|table| &table.options));
    options.chain(sources.map(|s| &s.options)).flatten()
}

fn has_former_tables(sources: &[SetSchemaSource]) -> bool {
    sources.iter().flat_map(|set| &set.source).any(|source| !source.former.is_empty())
}

fn needs_sharing_options(update: &UpdateShare) -> bool {
    !update.remove_volumes.is_empty()
        || !update.add_volumes.is_empty()
        || !update.set_sources.is_empty()
        || update.alter_tables.iter().any(|t| t.options.is_some())
}

fn level_of_tables(tables: &[NewTable]) -> u32 {
    let levels = tables.iter().map(|table| match &table.source {
        _ if table.options.is_some() || table.discovered => SHARING_OPTIONS,
        Some(new_table::Source::Uniform(source)) if !source.table_uuid.is_empty() => SHARED_BY_UUID,
        Some(new_table::Source::Uniform(source)) if source.leave_out_columns => 3,
        _ => 1,
    });
    levels.max().unwrap_or(1)
}
