//! From which feature level on a command may be proposed.

use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{
    AlterTable, DriveState, EntryChange, NewTable, SetDriveState, SetSchemaSource, TableOptions,
    UpdateShare, entry_change, new_table,
};

/// The feature level of this version: what its nodes understand.
pub const FEATURE_LEVEL: u32 = 13;
/// From this level on shares know the tables of the catalog by their UUIDs, and no longer by their names.
pub const SHARED_BY_UUID: u32 = 4;
/// From this level on the positions of closed placement groups may stand closer than s, so that their drives can be
/// emptied.
pub const CLOSED_STAND_CLOSER: u32 = 5;
/// From this level on a replaced drive is filled by the nodes that have most of what is read for that. Of older ones each
/// takes the first drive of a placement group to say whose work it is, and all have to agree.
pub const MOST_READ_FILLS: u32 = 5;
/// From this level on objects leave closed placement groups of another geometry: commands and queries of index groups that older
/// nodes don't know.
pub const OBJECTS_RESTRIPED: u32 = 6;
/// From this level on a store gets index groups beside those that it was bootstrapped with.
pub const INDEX_GROUPS_ADDED: u32 = 7;
/// From this level on a table can have further locations, and keeps its old location when it moves.
pub const TABLE_LOCATIONS: u32 = 8;
/// From this level on a table that is created under the UUID of a dropped one is not in that table's shares.
pub const SHARES_END_WITH_TABLE: u32 = 8;
/// From this level on small objects are spread over cells below 64 KiB, and drives pack small shards into their header page.
pub const SMALL_CELLS: u32 = 9;
/// From this level on the rebuild of a replaced drive sets a placement fence in every index group.
pub const PLACEMENT_FENCES: u32 = 9;
/// From this level on the sealing key can be rotated.
pub const SEALING_KEY_ROTATED: u32 = 9;
/// From this level on recipients and tokens have settings, and the last use of a token is recorded.
pub const RECIPIENT_SETTINGS: u32 = 9;
/// From this level on nodes report their metadata copies, rejoin after losing them, and take over drives of others.
pub const NODES_REJOIN: u32 = 9;
/// From this level on shared tables have options, and shares have volumes and schemas with a source.
pub const SHARING_OPTIONS: u32 = 9;

/// From this level on there are encryption, Object Lock, expiration rules, quotas and bucket policies.
pub const BUCKET_GOVERNANCE: u32 = 10;
/// From this level on restrictions, version numbers and keys in use are recorded, and cluster time is guarded.
pub const PROTECTION: u32 = 11;
/// From this level on there are change logs, standbys, imported versions, counted buckets and policies of access keys.
pub const REPLICATION: u32 = 12;
/// From this level on there are masks, recipient properties, owners and publishing of shares, and copies for Iceberg clients.
pub const SHARING_RULES: u32 = 13;

/// The level that a cluster must have before anybody proposes `command`: a node of an older version
/// would stop at it, or read past a part of it.
pub fn level_of(command: &Kind) -> u32 {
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
        _ if has_sharing_rules(command) => SHARING_RULES,
        Kind::PutMasterKey(_) => PROTECTION,
        Kind::SetClock(_) => PROTECTION,
        Kind::Site(_) => REPLICATION,
        Kind::ChangeRanges(_) => PROTECTION,
        Kind::BeginCreateBucket(begin)
            if begin.name == lakeport_types::BucketName::AUDIT_ARCHIVE =>
        {
            PROTECTION
        }
        Kind::SetNodeZone(_) => PROTECTION,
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
        Kind::CreateShare(create) if has_lineage(&create.tables, &[], &create.sources) => {
            PROTECTION
        }
        Kind::UpdateShare(u) if has_lineage(&u.add_tables, &u.alter_tables, &u.set_sources) => {
            PROTECTION
        }
        Kind::CreateShare(create) if !create.volumes.is_empty() || !create.sources.is_empty() => {
            SHARING_OPTIONS
        }
        Kind::UpdateShare(update) if needs_sharing_options(update) => SHARING_OPTIONS,
        Kind::CreateShare(create) => level_of_tables(&create.tables),
        Kind::UpdateShare(update) => level_of_tables(&update.add_tables),
        _ => 1,
    }
}

fn has_sharing_rules(command: &Kind) -> bool {
    match command {
        Kind::PutRecipient(put) => put.settings.iter().any(|s| !s.properties.is_empty()),
        Kind::CreateShare(c) => {
            c.publishing.is_some() || !c.owner.is_empty() || has_masks(&c.tables, &[], &c.sources)
        }
        Kind::UpdateShare(u) => {
            u.publishing.is_some()
                || u.publish.is_some()
                || !u.owner.is_empty()
                || has_masks(&u.add_tables, &u.alter_tables, &u.set_sources)
        }
        _ => false,
    }
}

fn level_of_entries(changes: &[EntryChange]) -> u32 {
    let levels = changes.iter().map(|change| match &change.change {
        Some(entry_change::Change::Locations(_)) => TABLE_LOCATIONS,
        Some(entry_change::Change::KmsKey(_)) => PROTECTION,
        Some(entry_change::Change::Undrop(_) | entry_change::Change::Release(_)) => PROTECTION,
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

fn has_masks(added: &[NewTable], altered: &[AlterTable], sources: &[SetSchemaSource]) -> bool {
    options_in(added, altered, sources).any(|options| !options.masks.is_empty())
}

fn has_lineage(added: &[NewTable], altered: &[AlterTable], sources: &[SetSchemaSource]) -> bool {
    let mut options = options_in(added, altered, sources);
    let mut sources = sources.iter().flat_map(|set| &set.source);
    options.any(|o| o.by_name || o.self_contained || o.lineage.is_some() || o.numbering.is_some())
        || sources.any(|source| !source.former.is_empty())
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
