//! The feature level that the command inside an edit needs.
//!
//! Releases up to 0.3.0 checked a command's level before they proposed it, but not that of a command
//! inside an edit. Their logs can therefore hold edits that the state machine refused, and a replay
//! must refuse them again. Edits exist from level 15 on, so lower levels need no check.

use crate::control::level::{
    ACCESS_INTENT, BOUNDED_RETENTION, LDAP_SIGN_IN, RECOVERY_WINDOW, RETIRED_LAYOUTS, SHARED_VIEWS,
};
use crate::control::{LDAP_CONFIG, ldap_dn};
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::history_command::Kind as History;
use lakeport_proto::control::{
    AlterTable, NewTable, SetSchemaSource, TableOptions, entry_change, site_command,
};

/// Returns `None` if every store that has edits accepts the command.
pub(super) fn level_of(command: &Kind) -> Option<u32> {
    let of_options = match command {
        Kind::CreateShare(c) => level_of_options(&c.tables, &[], &c.sources),
        Kind::UpdateShare(u) => level_of_options(&u.add_tables, &u.alter_tables, &u.set_sources),
        _ => None,
    };
    let of_command = match command {
        _ if has_bounded_retention(command) => Some(BOUNDED_RETENTION),
        _ if has_access_intent(command) => Some(ACCESS_INTENT),
        _ if is_about_ldap(command) => Some(LDAP_SIGN_IN),
        Kind::RetirePlacementGroups(_) => Some(RETIRED_LAYOUTS),
        _ if needs_recovery_window(command) => Some(RECOVERY_WINDOW),
        _ => None,
    };
    of_command.max(of_options)
}

fn level_of_options(
    added: &[NewTable],
    altered: &[AlterTable],
    sources: &[SetSchemaSource],
) -> Option<u32> {
    let level = |options: &TableOptions| {
        if options.own.is_some() || options.n_reopenings > 0 {
            Some(ACCESS_INTENT)
        } else {
            options.view.is_some().then_some(SHARED_VIEWS)
        }
    };
    let sources = sources.iter().flat_map(|set| &set.source);
    let options = added.iter().map(|table| &table.options);
    let options = options.chain(altered.iter().map(|table| &table.options));
    options.chain(sources.map(|source| &source.options)).flatten().filter_map(level).max()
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
        Kind::PutUser(put) => put.user.iter().any(|row| ldap_dn(&row.name).is_some()),
        Kind::PutGroup(put) => put.group.iter().any(|row| ldap_dn(&row.name).is_some()),
        Kind::PutSealedSecret(put) => put.name == LDAP_CONFIG,
        _ => false,
    }
}

fn needs_recovery_window(command: &Kind) -> bool {
    match command {
        Kind::History(history) => matches!(history.kind, Some(History::Resume(_))),
        Kind::HideBucket(_) | Kind::PutErasure(_) => true,
        Kind::Site(site) => matches!(site.kind, Some(site_command::Kind::Timeline(_))),
        Kind::ChangeEntries(command) => {
            let mut changes = command.changes.iter();
            changes.any(|entry| matches!(entry.change, Some(entry_change::Change::Recover(_))))
        }
        _ => false,
    }
}
