//! What APIs can be asked to do, and by which names policies know it.

mod known;
mod list;

pub(crate) use known::check as check_known;
pub use list::Action;

use std::fmt;

/// Actions on warehouses with the names that AWS has for them: the two are equal in every policy.
const TABLE_BUCKET_NAMES: [(Action, &str); 12] = [
    (Action::CreateWarehouse, "s3tables:CreateTableBucket"),
    (Action::DeleteWarehouse, "s3tables:DeleteTableBucket"),
    (Action::GetWarehouse, "s3tables:GetTableBucket"),
    (Action::ListWarehouses, "s3tables:ListTableBuckets"),
    (Action::PutWarehouseEncryption, "s3tables:PutTableBucketEncryption"),
    (Action::GetWarehouseEncryption, "s3tables:GetTableBucketEncryption"),
    (Action::DeleteWarehouseEncryption, "s3tables:DeleteTableBucketEncryption"),
    (Action::PutWarehousePolicy, "s3tables:PutTableBucketPolicy"),
    (Action::GetWarehousePolicy, "s3tables:GetTableBucketPolicy"),
    (Action::DeleteWarehousePolicy, "s3tables:DeleteTableBucketPolicy"),
    (
        Action::PutWarehouseMaintenanceConfiguration,
        "s3tables:PutTableBucketMaintenanceConfiguration",
    ),
    (
        Action::GetWarehouseMaintenanceConfiguration,
        "s3tables:GetTableBucketMaintenanceConfiguration",
    ),
];

impl Action {
    /// The action with this name, with case.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|a| a.as_str() == name)
    }

    /// Whether this is what recipients of a share do; none of it changes anything.
    pub fn is_sharing_read(self) -> bool {
        self.as_str().starts_with("sharing:")
    }

    /// Whether whoever has an access key, or a token of an identity provider, may do it, unless a policy
    /// denies it: it gives them nothing that they don't have.
    pub fn is_allowed_by_default(self) -> bool {
        matches!(self, Self::AssumeRole | Self::AssumeRoleWithWebIdentity)
    }

    /// Whether a client needs it to find a table. Whoever may use a table may perform it on the way to that table.
    pub fn is_discovery(self) -> bool {
        matches!(
            self,
            Self::GetConfig
                | Self::ListWarehouses
                | Self::GetWarehouse
                | Self::ListNamespaces
                | Self::GetNamespace
                | Self::ListTables
                | Self::ListViews
        )
    }

    /// For an action on one version, the same action on an object.
    pub fn without_version(self) -> Option<Self> {
        match self {
            Self::GetObjectVersion => Some(Self::GetObject),
            Self::GetObjectVersionAttributes => Some(Self::GetObjectAttributes),
            Self::DeleteObjectVersion => Some(Self::DeleteObject),
            Self::GetObjectVersionTagging => Some(Self::GetObjectTagging),
            Self::PutObjectVersionTagging => Some(Self::PutObjectTagging),
            Self::DeleteObjectVersionTagging => Some(Self::DeleteObjectTagging),
            _ => None,
        }
    }

    /// Whether it can put rights into hands that keep them: by a new key, a policy, a group or a grant.
    pub fn hands_out_rights(self) -> bool {
        matches!(
            self,
            Self::CreateAccessKey
                | Self::AttachPolicy
                | Self::AddUserToGroup
                | Self::PutTablePolicy
        )
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The names of one action: a policy that fits any of them is about it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Names<'a> {
    name: &'a str,
    other: Option<&'static str>,
}

impl<'a> Names<'a> {
    pub(crate) fn of(name: &'a str) -> Self {
        let known = TABLE_BUCKET_NAMES.iter();
        let mut known = known.filter(|_| name.starts_with("s3tables:"));
        let other = known.find(|(action, _)| action.as_str() == name);
        Self { name, other: other.map(|(_, other)| *other) }
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = &'a str> {
        std::iter::once(self.name).chain(self.other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn names_are_distinct_and_lead_back() {
        let names = Action::ALL.iter().flat_map(|a| Names::of(a.as_str()).iter());
        let names: BTreeSet<_> = names.collect();
        assert_eq!(names.len(), Action::ALL.len() + TABLE_BUCKET_NAMES.len());
        for &action in Action::ALL {
            assert_eq!(Action::from_name(action.as_str()), Some(action));
        }
        assert_eq!(Action::from_name("s3:Nothing"), None);
    }

    /// Seventy-five names of actions on tables, as policies for MinIO's server know them.
    #[test]
    fn warehouses_are_table_buckets() {
        for (action, other) in TABLE_BUCKET_NAMES {
            assert_eq!(action.as_str().replace("Warehouse", "TableBucket"), other);
        }
        let on_tables = Action::ALL.iter().map(|a| a.as_str());
        let on_tables = on_tables.filter(|name| name.starts_with("s3tables:"));
        assert_eq!(on_tables.flat_map(|name| Names::of(name).iter()).count(), 75);
    }

    #[test]
    fn recipients_only_read() {
        assert!(Action::SharingQueryTable.is_sharing_read());
        assert!(!Action::DeltaSharingGetShare.is_sharing_read());
        assert!(!Action::GetObject.is_sharing_read());
    }
}
