//! Finds groups by their IDs, and asks which of those that have policies a user is in.

use super::client::{Connection, LdapUser, missing_base};
use super::config::{fill, is_below};
use super::entry::{Entry, IDS, equals, id_filter};
use super::error::LdapError;
use lakeport_iam::statements::Statements;
use lakeport_metadata::control::{ControlView, Group, ldap_dn, normalize_dn};
use lakeport_proto::control::LdapGroup;
use ldap3::Scope;
use std::collections::BTreeSet;

/// Groups that one filter names.
const IDS_PER_SEARCH: usize = 200;
/// Active Directory's matching rule for nested groups.
const IN_CHAIN: &str = "1.2.840.113556.1.4.1941";
const ANY_ENTRY: &str = "(objectClass=*)";
const HAS_MEMBERS: &str = "(|(member=*)(uniqueMember=*)(memberUid=*))";
/// Directories have many classes of groups, so this names the entries that are usually none.
const NO_GROUP: &str = "(|(objectClass=organizationalUnit)(objectClass=person)(objectClass=container)(objectClass=domain))";

/// The directory's groups that have policies. Only these memberships are stored, since every request reads them.
pub(super) fn mapped_groups(view: &ControlView) -> Result<Vec<Group>, LdapError> {
    Ok(view.ldap_groups()?.into_iter().filter(Group::has_permissions).collect())
}

fn id_of(group: &Group) -> &[u8] {
    group.ldap.as_ref().map_or(&[], |entry| &entry.entry_id)
}

fn is_among(group: &Group, entries: &[Entry]) -> bool {
    entries.iter().any(|entry| match id_of(group) {
        [] => normalize_dn(&entry.dn) == group.dn(),
        id => entry.id() == id,
    })
}

fn has_deny(view: &ControlView, group: &Group) -> Result<bool, LdapError> {
    let mut all = Statements::default();
    for name in &group.policies {
        view.policy(name)?.iter().for_each(|policy| all.add(&policy.document));
    }
    Ok(all.has_deny())
}

impl Connection {
    /// The entry at a DN below the groups' base DNs, unless it can have no members.
    pub(super) async fn group_at(&self, dn: &str) -> Result<Option<LdapGroup>, LdapError> {
        let find = |filter| self.locate(dn, &[], &self.config.group_base_dns, filter);
        let entry = if find(NO_GROUP).await?.is_some() {
            find(HAS_MEMBERS).await?
        } else {
            find(ANY_ENTRY).await?
        };
        Ok(entry.map(|entry| LdapGroup {
            entry_id: entry.id().into(),
            dn: entry.dn,
            is_missing: false,
            counts_primary: true,
        }))
    }

    /// What the row of a group should say of its entry now.
    pub(super) async fn follow_group(&self, group: &Group) -> Result<LdapGroup, LdapError> {
        let old = group.ldap.clone().unwrap_or_default();
        let dn = if old.dn.is_empty() { ldap_dn(&group.name).unwrap_or_default() } else { &old.dn };
        Ok(match self.locate(dn, &old.entry_id, &self.config.group_base_dns, ANY_ENTRY).await? {
            Some(entry) => {
                LdapGroup { entry_id: entry.id().into(), dn: entry.dn, is_missing: false, ..old }
            }
            None => LdapGroup { is_missing: true, ..old },
        })
    }

    /// The groups that pass a filter. If `among` has IDs, the server tests only those, which makes nested groups cheap.
    async fn search_groups(
        &self,
        filter: &str,
        among: Option<&[Group]>,
    ) -> Result<Vec<Entry>, LdapError> {
        let filters = match among
            .filter(|all| all.iter().all(|group| group.is_missing() || !id_of(group).is_empty()))
        {
            Some(all) => {
                let ids: Vec<String> =
                    all.iter().map(id_of).filter(|id| !id.is_empty()).map(id_filter).collect();
                ids.chunks(IDS_PER_SEARCH)
                    .map(|ids| format!("(&(|{}){filter})", ids.concat()))
                    .collect()
            }
            None => vec![filter.to_owned()],
        };
        let mut groups = Vec::new();
        for base in &self.config.group_base_dns {
            for filter in &filters {
                let found = self
                    .search(base, Scope::Subtree, filter, IDS.map(str::to_owned).into())
                    .await?;
                // Without the base the user might lose a group that has a Deny.
                groups.extend(found.ok_or_else(|| missing_base(base))?);
            }
        }
        Ok(groups)
    }

    /// A user's primary group, and with a filter for nested groups those that contain it.
    async fn primary_groups(
        &self,
        user: &LdapUser,
        among: Option<&[Group]>,
    ) -> Result<Vec<Entry>, LdapError> {
        let Some((sid, domain)) = user.primary_group.as_ref().zip(user.dn.find(",dc=")) else {
            return Ok(Vec::new());
        };
        let Some(primary) = self
            .search_entries(&user.dn[domain + 1..], Scope::Subtree, &equals("objectSid", sid))
            .await?
            .pop()
        else {
            return Ok(Vec::new());
        };
        let filter = &self.config.group_filter;
        let mut groups = Vec::new();
        if filter.contains(IN_CHAIN) {
            groups = self.search_groups(&fill(filter, &user.username, &primary.dn), among).await?;
        }
        let is_included =
            normalize_dn(&primary.dn).is_some_and(|dn| is_below(&dn, &self.config.group_base_dns));
        groups.extend(is_included.then_some(primary));
        Ok(groups)
    }

    /// The normalised DNs of all groups of a user, in order. That can take Active Directory seconds.
    pub(super) async fn all_groups(&self, user: &LdapUser) -> Result<Vec<String>, LdapError> {
        let mut found = self
            .search_groups(&fill(&self.config.group_filter, &user.username, &user.label), None)
            .await?;
        found.extend(self.primary_groups(user, None).await?);
        Ok(Vec::from_iter(
            found.iter().filter_map(|group| normalize_dn(&group.dn)).collect::<BTreeSet<_>>(),
        ))
    }

    /// Fills in the groups of the user whose row has this name.
    pub(super) async fn add_groups(
        &self,
        view: &ControlView,
        mapped: &[Group],
        name: &str,
        user: &mut LdapUser,
    ) -> Result<(), LdapError> {
        if user.is_disabled {
            return Ok(());
        }
        let counts_primary = |group: &Group| group.ldap.iter().any(|entry| entry.counts_primary);
        let listing = self
            .search_groups(
                &fill(&self.config.group_filter, &user.username, &user.label),
                Some(mapped),
            )
            .await?;
        let primary = if mapped.iter().any(counts_primary) {
            self.primary_groups(user, Some(mapped)).await?
        } else {
            Vec::new()
        };
        let before = view.user(name)?.map(|row| row.groups).unwrap_or_default();
        user.groups.clear();
        for group in mapped {
            let is_member =
                is_among(group, &listing) || (counts_primary(group) && is_among(group, &primary));
            // Deleting a group, or moving it out of sight, must not lift its Deny.
            let had_deny = !is_member
                && group.ldap.is_some()
                && before.contains(&group.name)
                && has_deny(view, group)?;
            if is_member || (had_deny && self.follow_group(group).await?.is_missing) {
                user.groups.push(group.name.clone());
            }
        }
        Ok(())
    }
}
