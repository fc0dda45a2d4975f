//! Tells which users certainly have the same access to some tables, so that it is computed once for all of them.

use super::target::Entry;
use crate::error::AdminError;
use lakeport_gateway::Requester;
use lakeport_metadata::control::{ControlView, TableGrant, TableLocations};
use std::collections::BTreeSet;

/// All that the access of such a user depends on.
#[derive(PartialEq, Eq, Hash)]
pub(super) struct Likeness {
    policies: Vec<String>,
    groups: Vec<String>,
}

pub(super) struct Alike<'a> {
    view: &'a ControlView,
    tables: Vec<&'a Entry>,
    buckets: BTreeSet<String>,
    has_personal_bucket_policy: bool,
}

/// Whether a policy may name users, or have a condition or variable about them. An escape could spell any of that.
fn may_tell_users_apart(document: &str) -> bool {
    let document = document.to_lowercase();
    ["\"aws\"", "username", "ldap:", "\\u"].iter().any(|part| document.contains(*part))
}

impl<'a> Alike<'a> {
    /// `tables` has each table under every name in question.
    pub(super) fn new(view: &'a ControlView, tables: Vec<&'a Entry>) -> Result<Self, AdminError> {
        let mut buckets = BTreeSet::new();
        for table in &tables {
            buckets.insert(TableLocations::of(&table.row).bucket().to_owned());
        }
        let mut has_personal_bucket_policy = false;
        for bucket in &buckets {
            let access = view.bucket_access(bucket)?;
            has_personal_bucket_policy |=
                access.is_some_and(|row| may_tell_users_apart(&row.policy));
        }
        Ok(Self { view, tables, buckets, has_personal_bucket_policy })
    }

    /// Returns `None` for somebody whose access may be theirs alone.
    pub(super) fn likeness(&self, requester: &Requester) -> Result<Option<Likeness>, AdminError> {
        let Requester::User(user) = requester else {
            return Ok(None);
        };
        let is_personal = self.has_personal_bucket_policy
            || user.table_grants.iter().any(|grant| self.may_reach(grant))
            || self.view.policies_of(user)?.iter().any(|one| may_tell_users_apart(&one.document));
        if is_personal {
            return Ok(None);
        }
        Ok(Some(Likeness { policies: user.policies.clone(), groups: user.groups.clone() }))
    }

    /// Any table in the same bucket may have added the location of one of the tables.
    fn may_reach(&self, grant: &TableGrant) -> bool {
        self.buckets.contains(&grant.warehouse)
            || self.tables.iter().any(|table| {
                let is_around =
                    !grant.namespace.is_empty() && table.row.levels.starts_with(&grant.namespace);
                table.warehouse == grant.warehouse
                    && (is_around || table.row.uuid == grant.table_uuid)
            })
    }
}
