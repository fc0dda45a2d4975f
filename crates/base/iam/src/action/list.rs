//! The names of actions.

macro_rules! actions {
    ($($(#[$doc:meta])* $name:ident = $text:literal,)+) => {
        /// Everything an API of the store can be asked to do, under the name that policies use.
        ///
        /// `s3:` and `sts:` names are AWS's, `admin:` and `s3tables:` names MinIO's where it has one; `sharing:`
        /// names are what recipients of a share do.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
        #[non_exhaustive]
        pub enum Action {
            $($(#[$doc])* $name,)+
        }

        impl Action {
            /// Every action.
            pub const ALL: &'static [Self] = &[$(Self::$name),+];

            /// The name that policies use.
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)+
                }
            }
        }
    };
}

actions! {
    // Buckets.
    /// ListBuckets.
    ListAllMyBuckets = "s3:ListAllMyBuckets",
    /// CreateBucket.
    CreateBucket = "s3:CreateBucket",
    /// DeleteBucket.
    DeleteBucket = "s3:DeleteBucket",
    /// HeadBucket, ListObjects, ListObjectsV2.
    ListBucket = "s3:ListBucket",
    /// ListObjectVersions.
    ListBucketVersions = "s3:ListBucketVersions",
    /// ListMultipartUploads.
    ListBucketMultipartUploads = "s3:ListBucketMultipartUploads",
    /// GetBucketLocation.
    GetBucketLocation = "s3:GetBucketLocation",
    /// GetBucketVersioning.
    GetBucketVersioning = "s3:GetBucketVersioning",
    /// PutBucketVersioning.
    PutBucketVersioning = "s3:PutBucketVersioning",
    /// GetBucketTagging.
    GetBucketTagging = "s3:GetBucketTagging",
    /// PutBucketTagging, DeleteBucketTagging.
    PutBucketTagging = "s3:PutBucketTagging",
    /// GetBucketPolicy.
    GetBucketPolicy = "s3:GetBucketPolicy",
    /// GetBucketPolicyStatus.
    GetBucketPolicyStatus = "s3:GetBucketPolicyStatus",
    /// PutBucketPolicy.
    PutBucketPolicy = "s3:PutBucketPolicy",
    /// DeleteBucketPolicy.
    DeleteBucketPolicy = "s3:DeleteBucketPolicy",
    /// GetBucketAcl.
    GetBucketAcl = "s3:GetBucketAcl",
    /// PutBucketAcl.
    PutBucketAcl = "s3:PutBucketAcl",
    /// GetBucketCors.
    GetBucketCors = "s3:GetBucketCORS",
    /// PutBucketCors, DeleteBucketCors.
    PutBucketCors = "s3:PutBucketCORS",
    /// GetBucketLifecycleConfiguration.
    GetLifecycleConfiguration = "s3:GetLifecycleConfiguration",
    /// PutBucketLifecycleConfiguration, DeleteBucketLifecycle.
    PutLifecycleConfiguration = "s3:PutLifecycleConfiguration",
    /// GetBucketEncryption.
    GetEncryptionConfiguration = "s3:GetEncryptionConfiguration",
    /// PutBucketEncryption, DeleteBucketEncryption.
    PutEncryptionConfiguration = "s3:PutEncryptionConfiguration",
    /// GetObjectLockConfiguration.
    GetBucketObjectLockConfiguration = "s3:GetBucketObjectLockConfiguration",
    /// PutObjectLockConfiguration.
    PutBucketObjectLockConfiguration = "s3:PutBucketObjectLockConfiguration",
    /// GetBucketNotificationConfiguration.
    GetBucketNotification = "s3:GetBucketNotification",
    /// PutBucketNotificationConfiguration.
    PutBucketNotification = "s3:PutBucketNotification",
    /// Following a bucket's events, as `mc watch` does. The name is MinIO's.
    ListenBucketNotification = "s3:ListenBucketNotification",
    /// GetBucketReplication.
    GetReplicationConfiguration = "s3:GetReplicationConfiguration",
    /// PutBucketReplication, DeleteBucketReplication.
    PutReplicationConfiguration = "s3:PutReplicationConfiguration",
    /// GetPublicAccessBlock.
    GetBucketPublicAccessBlock = "s3:GetBucketPublicAccessBlock",
    /// PutPublicAccessBlock, DeletePublicAccessBlock.
    PutBucketPublicAccessBlock = "s3:PutBucketPublicAccessBlock",
    /// GetBucketOwnershipControls.
    GetBucketOwnershipControls = "s3:GetBucketOwnershipControls",
    /// PutBucketOwnershipControls, DeleteBucketOwnershipControls.
    PutBucketOwnershipControls = "s3:PutBucketOwnershipControls",
    /// GetBucketAccelerateConfiguration.
    GetAccelerateConfiguration = "s3:GetAccelerateConfiguration",
    /// PutBucketAccelerateConfiguration.
    PutAccelerateConfiguration = "s3:PutAccelerateConfiguration",
    /// GetBucketRequestPayment.
    GetBucketRequestPayment = "s3:GetBucketRequestPayment",
    /// PutBucketRequestPayment.
    PutBucketRequestPayment = "s3:PutBucketRequestPayment",
    /// GetBucketLogging.
    GetBucketLogging = "s3:GetBucketLogging",
    /// GetBucketWebsite.
    GetBucketWebsite = "s3:GetBucketWebsite",

    // Objects.
    /// GetObject, HeadObject; the source of a copy.
    GetObject = "s3:GetObject",
    /// The same of a version that is named.
    GetObjectVersion = "s3:GetObjectVersion",
    /// GetObjectAttributes.
    GetObjectAttributes = "s3:GetObjectAttributes",
    /// GetObjectAttributes of a version that is named.
    GetObjectVersionAttributes = "s3:GetObjectVersionAttributes",
    /// PutObject, CopyObject and all that makes a multipart upload.
    PutObject = "s3:PutObject",
    /// DeleteObject, DeleteObjects.
    DeleteObject = "s3:DeleteObject",
    /// The same of a version that is named.
    DeleteObjectVersion = "s3:DeleteObjectVersion",
    /// GetObjectTagging.
    GetObjectTagging = "s3:GetObjectTagging",
    /// GetObjectTagging of a version that is named.
    GetObjectVersionTagging = "s3:GetObjectVersionTagging",
    /// PutObjectTagging.
    PutObjectTagging = "s3:PutObjectTagging",
    /// PutObjectTagging of a version that is named.
    PutObjectVersionTagging = "s3:PutObjectVersionTagging",
    /// DeleteObjectTagging.
    DeleteObjectTagging = "s3:DeleteObjectTagging",
    /// DeleteObjectTagging of a version that is named.
    DeleteObjectVersionTagging = "s3:DeleteObjectVersionTagging",
    /// GetObjectAcl.
    GetObjectAcl = "s3:GetObjectAcl",
    /// PutObjectAcl.
    PutObjectAcl = "s3:PutObjectAcl",
    /// GetObjectRetention.
    GetObjectRetention = "s3:GetObjectRetention",
    /// PutObjectRetention.
    PutObjectRetention = "s3:PutObjectRetention",
    /// GetObjectLegalHold.
    GetObjectLegalHold = "s3:GetObjectLegalHold",
    /// PutObjectLegalHold.
    PutObjectLegalHold = "s3:PutObjectLegalHold",
    /// Writing or deleting under governance retention.
    BypassGovernanceRetention = "s3:BypassGovernanceRetention",
    /// AbortMultipartUpload.
    AbortMultipartUpload = "s3:AbortMultipartUpload",
    /// ListParts.
    ListMultipartUploadParts = "s3:ListMultipartUploadParts",
    /// An S3 operation that this store does not offer: so that asking for it is authorised too.
    UnsupportedS3 = "s3:Unsupported",

    // The server and its drives.
    /// State of nodes, drives and groups.
    ServerInfo = "admin:ServerInfo",
    /// Capacity and health of the storage.
    StorageInfo = "admin:StorageInfo",
    /// How much is stored, by bucket.
    DataUsageInfo = "admin:DataUsageInfo",
    /// Metrics.
    Prometheus = "admin:Prometheus",
    /// Following requests as they come.
    ServerTrace = "admin:ServerTrace",
    /// Reading the server's log.
    ConsoleLog = "admin:ConsoleLog",
    /// Taking profiles.
    Profiling = "admin:Profiling",
    /// A bundle for support.
    HealthInfo = "admin:OBDInfo",
    /// Heal and scrub: start, watch, stop.
    Heal = "admin:Heal",
    /// Reading settings.
    ConfigGet = "admin:ConfigGet",
    /// Changing settings.
    ConfigUpdate = "admin:ConfigUpdate",
    /// Confirming a jump of the clock, and repairing dates in the future.
    ClockUpdate = "admin:ClockUpdate",
    /// Replacing, draining and naming drives and nodes.
    DriveAdmin = "admin:DriveUpdate",
    /// Restarting or stopping nodes.
    ServiceRestart = "admin:ServiceRestart",
    /// Rotating URL signing keys and other keys of the cluster.
    KeyRotate = "admin:KeyRotate",
    /// Configuring, creating and reading backups. A backup contains every secret of the store.
    Backup = "admin:Backup",
    /// Configuring replication, and changing the store's role. A replica gets all data and secrets.
    Replication = "admin:Replication",
    /// Setting a bucket's recovery window, and erasing what it retains.
    RecoveryWindow = "admin:RecoveryWindow",
    /// Restoring objects, tables and buckets as of a time, in any bucket.
    Restore = "admin:Restore",
    /// Adding and removing the webhooks that receive events.
    Webhooks = "admin:Webhooks",
    /// Searching all audit records, and reading the status of the audit log.
    AuditRead = "admin:AuditRead",
    /// Setting and removing the audit webhook.
    AuditUpdate = "admin:AuditUpdate",
    /// Shows a bucket's quota and usage.
    GetBucketQuota = "admin:GetBucketQuota",
    /// Sets or removes a bucket's quota.
    SetBucketQuota = "admin:SetBucketQuota",
    /// Lists master keys.
    KmsKeyStatus = "admin:KMSKeyStatus",
    /// Creates a master key.
    KmsCreateKey = "admin:KMSCreateKey",
    /// Writes versions with the time, ID and ETag that they have in another store.
    ImportObjects = "admin:ImportObjects",

    // Identity.
    /// Making users and changing them.
    CreateUser = "admin:CreateUser",
    /// Deleting users.
    DeleteUser = "admin:DeleteUser",
    /// Listing users.
    ListUsers = "admin:ListUsers",
    /// Reading one user.
    GetUser = "admin:GetUser",
    /// Enabling users.
    EnableUser = "admin:EnableUser",
    /// Disabling users.
    DisableUser = "admin:DisableUser",
    /// Making groups and adding users to them.
    AddUserToGroup = "admin:AddUserToGroup",
    /// Removing users from groups, and groups.
    RemoveUserFromGroup = "admin:RemoveUserFromGroup",
    /// Reading one group.
    GetGroup = "admin:GetGroup",
    /// Listing groups.
    ListGroups = "admin:ListGroups",
    /// Enables a group.
    EnableGroup = "admin:EnableGroup",
    /// Disables a group.
    DisableGroup = "admin:DisableGroup",
    /// Making access keys.
    CreateAccessKey = "admin:CreateServiceAccount",
    /// Changing, enabling and disabling access keys.
    UpdateAccessKey = "admin:UpdateServiceAccount",
    /// Deleting access keys.
    RemoveAccessKey = "admin:RemoveServiceAccount",
    /// Listing access keys.
    ListAccessKeys = "admin:ListServiceAccounts",
    /// Making policies and changing them.
    CreatePolicy = "admin:CreatePolicy",
    /// Deleting policies.
    DeletePolicy = "admin:DeletePolicy",
    /// Reading one policy.
    GetPolicy = "admin:GetPolicy",
    /// Listing policies.
    ListPolicies = "admin:ListUserPolicies",
    /// Attaching policies to users and groups, and detaching them. Also asked for by what comes to
    /// the same: changing a policy that is there, and making an access key of another user.
    AttachPolicy = "admin:AttachUserOrGroupPolicy",
    /// Asking for temporary credentials for oneself.
    AssumeRole = "sts:AssumeRole",
    /// The same with a token of an identity provider.
    AssumeRoleWithWebIdentity = "sts:AssumeRoleWithWebIdentity",

    // Shares, as their managers see them.
    /// Making shares.
    DeltaSharingCreateShare = "admin:DeltaSharingCreateShare",
    /// Reading one share.
    DeltaSharingGetShare = "admin:DeltaSharingGetShare",
    /// Listing shares.
    DeltaSharingListShares = "admin:DeltaSharingListShares",
    /// Changing shares.
    DeltaSharingUpdateShare = "admin:DeltaSharingUpdateShare",
    /// Removing shares.
    DeltaSharingDeleteShare = "admin:DeltaSharingDeleteShare",
    /// Reading who has accessed a share.
    DeltaSharingGetActivity = "admin:DeltaSharingGetActivity",
    /// Making tokens.
    DeltaSharingCreateToken = "admin:DeltaSharingCreateToken",
    /// Listing tokens.
    DeltaSharingListTokens = "admin:DeltaSharingListTokens",
    /// Removing tokens.
    DeltaSharingDeleteToken = "admin:DeltaSharingDeleteToken",
    /// Changing the description and limits of tokens.
    DeltaSharingUpdateToken = "admin:DeltaSharingUpdateToken",
    /// Creating recipients.
    DeltaSharingCreateRecipient = "admin:DeltaSharingCreateRecipient",
    /// Reading one recipient.
    DeltaSharingGetRecipient = "admin:DeltaSharingGetRecipient",
    /// Listing recipients.
    DeltaSharingListRecipients = "admin:DeltaSharingListRecipients",
    /// Changing, suspending and resuming recipients.
    DeltaSharingUpdateRecipient = "admin:DeltaSharingUpdateRecipient",
    /// Removing recipients.
    DeltaSharingDeleteRecipient = "admin:DeltaSharingDeleteRecipient",
    /// Granting shares to recipients.
    DeltaSharingGrantShare = "admin:DeltaSharingGrantShare",
    /// Revoking shares from recipients.
    DeltaSharingRevokeShare = "admin:DeltaSharingRevokeShare",

    // Shares, as their recipients see them.
    /// Listing the shares one may read.
    SharingListShares = "sharing:ListShares",
    /// Reading a share.
    SharingGetShare = "sharing:GetShare",
    /// Listing schemas of a share.
    SharingListSchemas = "sharing:ListSchemas",
    /// Listing tables of a share.
    SharingListTables = "sharing:ListTables",
    /// Asking for a table's version.
    SharingGetTableVersion = "sharing:GetTableVersion",
    /// Reading a table's protocol and metadata.
    SharingGetTableMetadata = "sharing:GetTableMetadata",
    /// Asking for a table's files.
    SharingQueryTable = "sharing:QueryTable",
    /// Asking for a table's changes.
    SharingQueryTableChanges = "sharing:QueryTableChanges",
    /// Fetching a data file by the URL of a query's answer.
    SharingGetFile = "sharing:GetFile",
    /// A recipient replacing its own token.
    SharingRotateToken = "sharing:RotateToken",

    // Warehouses of Iceberg tables. AWS says "TableBucket" where this says "Warehouse".
    /// Asking what a catalog offers and how it is to be used.
    GetConfig = "s3tables:GetConfig",
    /// Making warehouses, also of buckets that are there.
    CreateWarehouse = "s3tables:CreateWarehouse",
    /// Removing warehouses.
    DeleteWarehouse = "s3tables:DeleteWarehouse",
    /// Reading one warehouse.
    GetWarehouse = "s3tables:GetWarehouse",
    /// Listing warehouses.
    ListWarehouses = "s3tables:ListWarehouses",
    /// Setting how a warehouse is encrypted.
    PutWarehouseEncryption = "s3tables:PutWarehouseEncryption",
    /// Reading how a warehouse is encrypted.
    GetWarehouseEncryption = "s3tables:GetWarehouseEncryption",
    /// Ending the encryption of a warehouse.
    DeleteWarehouseEncryption = "s3tables:DeleteWarehouseEncryption",
    /// Putting the policy of a warehouse.
    PutWarehousePolicy = "s3tables:PutWarehousePolicy",
    /// Reading the policy of a warehouse.
    GetWarehousePolicy = "s3tables:GetWarehousePolicy",
    /// Deleting the policy of a warehouse.
    DeleteWarehousePolicy = "s3tables:DeleteWarehousePolicy",
    /// Setting how the tables of a warehouse are maintained.
    PutWarehouseMaintenanceConfiguration = "s3tables:PutWarehouseMaintenanceConfiguration",
    /// Reading how the tables of a warehouse are maintained.
    GetWarehouseMaintenanceConfiguration = "s3tables:GetWarehouseMaintenanceConfiguration",
    /// Tagging warehouses.
    TagWarehouse = "s3tables:TagWarehouse",
    /// Taking tags off warehouses.
    UntagWarehouse = "s3tables:UntagWarehouse",
    /// Listing the tags of a warehouse.
    ListTagsForWarehouse = "s3tables:ListTagsForWarehouse",

    // Namespaces.
    /// Making namespaces.
    CreateNamespace = "s3tables:CreateNamespace",
    /// Deleting empty namespaces.
    DeleteNamespace = "s3tables:DeleteNamespace",
    /// Reading one namespace.
    GetNamespace = "s3tables:GetNamespace",
    /// Listing namespaces.
    ListNamespaces = "s3tables:ListNamespaces",
    /// Changing the properties of namespaces.
    UpdateNamespaceProperties = "s3tables:UpdateNamespaceProperties",

    // Tables.
    /// Making tables.
    CreateTable = "s3tables:CreateTable",
    /// Reading the metadata of one table.
    GetTable = "s3tables:GetTable",
    /// Dropping tables; also deleting files in their locations.
    DeleteTable = "s3tables:DeleteTable",
    /// Renaming tables.
    RenameTable = "s3tables:RenameTable",
    /// Committing to tables.
    UpdateTable = "s3tables:UpdateTable",
    /// Taking tables into the catalog by a metadata file.
    RegisterTable = "s3tables:RegisterTable",
    /// Listing tables.
    ListTables = "s3tables:ListTables",
    /// Reading the files in a table's location.
    GetTableData = "s3tables:GetTableData",
    /// Writing files in a table's location.
    PutTableData = "s3tables:PutTableData",
    /// Asking where the current metadata file of a table lies.
    GetTableMetadataLocation = "s3tables:GetTableMetadataLocation",
    /// Setting where the current metadata file of a table lies.
    UpdateTableMetadataLocation = "s3tables:UpdateTableMetadataLocation",
    /// Granting and revoking access to a table or namespace.
    PutTablePolicy = "s3tables:PutTablePolicy",
    /// Listing who can read a table.
    GetTablePolicy = "s3tables:GetTablePolicy",
    /// Deleting the policy of a table.
    DeleteTablePolicy = "s3tables:DeleteTablePolicy",
    /// Setting how a table is encrypted.
    PutTableEncryption = "s3tables:PutTableEncryption",
    /// Reading how a table is encrypted.
    GetTableEncryption = "s3tables:GetTableEncryption",
    /// Ending the encryption of a table.
    DeleteTableEncryption = "s3tables:DeleteTableEncryption",
    /// Setting how a table is maintained.
    PutTableMaintenanceConfiguration = "s3tables:PutTableMaintenanceConfiguration",
    /// Reading how a table is maintained.
    GetTableMaintenanceConfiguration = "s3tables:GetTableMaintenanceConfiguration",
    /// Reading what maintenance has done to a table.
    GetTableMaintenanceJobStatus = "s3tables:GetTableMaintenanceJobStatus",
    /// Reporting what scans and commits have cost a client.
    TableMetrics = "s3tables:TableMetrics",
    /// Tagging tables.
    TagTable = "s3tables:TagTable",
    /// Taking tags off tables.
    UntagTable = "s3tables:UntagTable",
    /// Listing the tags of a table.
    ListTagsForTable = "s3tables:ListTagsForTable",
    /// Putting notes on tables.
    PutTableAnnotation = "s3tables:PutTableAnnotation",
    /// Reading a note on a table.
    GetTableAnnotation = "s3tables:GetTableAnnotation",
    /// Deleting notes on tables.
    DeleteTableAnnotation = "s3tables:DeleteTableAnnotation",
    /// Listing the notes on a table.
    ListTableAnnotations = "s3tables:ListTableAnnotations",

    // Views and functions.
    /// Making views.
    CreateView = "s3tables:CreateView",
    /// Reading one view.
    GetView = "s3tables:GetView",
    /// Dropping views.
    DeleteView = "s3tables:DeleteView",
    /// Renaming views.
    RenameView = "s3tables:RenameView",
    /// Replacing views.
    UpdateView = "s3tables:UpdateView",
    /// Taking views into the catalog by a metadata file.
    RegisterView = "s3tables:RegisterView",
    /// Listing views.
    ListViews = "s3tables:ListViews",
    /// Making functions.
    CreateFunction = "s3tables:CreateFunction",
    /// Reading one function.
    GetFunction = "s3tables:GetFunction",
    /// Dropping functions.
    DeleteFunction = "s3tables:DeleteFunction",
    /// Renaming functions.
    RenameFunction = "s3tables:RenameFunction",
    /// Replacing functions.
    UpdateFunction = "s3tables:UpdateFunction",
    /// Taking functions into the catalog.
    RegisterFunction = "s3tables:RegisterFunction",
    /// Listing functions.
    ListFunctions = "s3tables:ListFunctions",
}
