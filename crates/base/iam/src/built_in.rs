/// A policy that comes with Lakeport.
#[derive(Clone, Copy, Debug)]
pub struct BuiltInPolicy {
    pub name: &'static str,
    /// JSON; [`crate::Policy::parse_new`] takes it.
    pub document: &'static str,
    /// From which feature level of the cluster on it exists.
    pub since: u32,
}

/// Policies that come with Lakeport. Their names and reach are MinIO's, so that what operators attach
/// there works here.
///
/// The names decide in the replicated state which policies exist: a further one needs a new feature
/// level of the cluster.
pub const BUILT_IN_POLICIES: &[BuiltInPolicy] = &[
    BuiltInPolicy {
        name: "readwrite",
        since: 1,
        document: r#"{"Version":"2012-10-17","Statement":[
            {"Effect":"Allow","Action":["s3:*"],"Resource":["arn:aws:s3:::*"]}]}"#,
    },
    BuiltInPolicy {
        name: "readonly",
        since: 1,
        document: r#"{"Version":"2012-10-17","Statement":[
            {"Effect":"Allow","Action":["s3:GetBucketLocation","s3:GetObject",
             "s3:GetObjectVersion","s3:ListAllMyBuckets"],"Resource":["arn:aws:s3:::*"]}]}"#,
    },
    BuiltInPolicy {
        name: "writeonly",
        since: 1,
        document: r#"{"Version":"2012-10-17","Statement":[
            {"Effect":"Allow","Action":["s3:PutObject"],"Resource":["arn:aws:s3:::*"]}]}"#,
    },
    BuiltInPolicy {
        name: "diagnostics",
        since: 1,
        document: r#"{"Version":"2012-10-17","Statement":[
            {"Effect":"Allow","Action":["admin:ServerInfo","admin:StorageInfo",
             "admin:DataUsageInfo","admin:ServerTrace","admin:ConsoleLog","admin:Profiling",
             "admin:OBDInfo","admin:Prometheus"],"Resource":["*"]}]}"#,
    },
    BuiltInPolicy {
        name: "consoleAdmin",
        since: 1,
        document: r#"{"Version":"2012-10-17","Statement":[
            {"Effect":"Allow","Action":["admin:*","sharing:*","sts:*"],"Resource":["*"]},
            {"Effect":"Allow","Action":["s3:*"],"Resource":["arn:aws:s3:::*"]},
            {"Effect":"Allow","Action":["s3tables:*"],"Resource":["arn:aws:s3tables:::*"]}]}"#,
    },
    BuiltInPolicy {
        name: "tablesAdmin",
        since: 3,
        document: r#"{"Version":"2012-10-17","Statement":[
            {"Effect":"Allow","Action":["s3tables:*"],"Resource":["arn:aws:s3tables:::*"]}]}"#,
    },
    BuiltInPolicy {
        name: "tablesReadWrite",
        since: 3,
        document: r#"{"Version":"2012-10-17","Statement":[
            {"Effect":"Allow","Resource":["arn:aws:s3tables:::*"],"Action":[
             "s3tables:GetConfig","s3tables:ListWarehouses","s3tables:GetWarehouse",
             "s3tables:ListNamespaces","s3tables:GetNamespace","s3tables:CreateNamespace",
             "s3tables:DeleteNamespace","s3tables:UpdateNamespaceProperties",
             "s3tables:ListTables","s3tables:GetTable","s3tables:CreateTable",
             "s3tables:UpdateTable","s3tables:RenameTable","s3tables:DeleteTable",
             "s3tables:RegisterTable","s3tables:GetTableData","s3tables:PutTableData",
             "s3tables:GetTableMetadataLocation","s3tables:UpdateTableMetadataLocation",
             "s3tables:TableMetrics","s3tables:ListViews","s3tables:GetView",
             "s3tables:CreateView","s3tables:UpdateView","s3tables:RenameView",
             "s3tables:DeleteView","s3tables:RegisterView"]}]}"#,
    },
    BuiltInPolicy {
        name: "tablesReadOnly",
        since: 3,
        document: r#"{"Version":"2012-10-17","Statement":[
            {"Effect":"Allow","Resource":["arn:aws:s3tables:::*"],"Action":[
             "s3tables:GetConfig","s3tables:ListWarehouses","s3tables:GetWarehouse",
             "s3tables:ListNamespaces","s3tables:GetNamespace","s3tables:ListTables",
             "s3tables:GetTable","s3tables:GetTableData","s3tables:GetTableMetadataLocation",
             "s3tables:TableMetrics","s3tables:ListViews","s3tables:GetView"]}]}"#,
    },
];

/// A built-in policy by its name, whatever the feature level.
pub fn built_in_policy(name: &str) -> Option<&'static BuiltInPolicy> {
    BUILT_IN_POLICIES.iter().find(|policy| policy.name == name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Policy;

    #[test]
    fn every_built_in_policy_parses() {
        for policy in BUILT_IN_POLICIES {
            let read = Policy::parse_new(policy.document);
            assert!(read.is_ok(), "{}: {read:?}", policy.name);
        }
    }

    // Replicas decide by these names; see the constant.
    #[test]
    fn names_are_the_released_ones() {
        let names = BUILT_IN_POLICIES.iter().map(|p| (p.since, p.name));
        assert_eq!(
            names.collect::<Vec<_>>(),
            [
                (1, "readwrite"),
                (1, "readonly"),
                (1, "writeonly"),
                (1, "diagnostics"),
                (1, "consoleAdmin"),
                (3, "tablesAdmin"),
                (3, "tablesReadWrite"),
                (3, "tablesReadOnly"),
            ]
        );
    }
}
