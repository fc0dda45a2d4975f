//! How much the control plane holds. Every node keeps all of it, so that each limit is a bound on
//! the memory and start-up time of every node: at all limits together some gigabytes.
//!
//! A limit is part of what `apply` decides. Raising one needs a new feature level: an old node
//! would refuse what a new one accepts, and their rows would part.

/// Largest encoded command. One entry of the log holds as much, and commands are not split.
pub const COMMAND_BYTES_MAX: usize = 1024 * 1024;

/// Characters in a name of a share, schema, table or recipient (the sharing protocol's limit).
pub const SHARE_NAME_CHARS_MAX: usize = 255;
/// Characters in a name of a user, group or policy.
pub const IDENTITY_NAME_CHARS_MAX: usize = 128;
pub const ACCESS_KEY_ID_CHARS_MAX: usize = 128;
/// Characters in the key of a setting, and in a name of a sealed secret.
pub const SETTING_KEY_CHARS_MAX: usize = 128;

/// Bytes of a description: the sharing protocol's limit for comments, in characters.
pub const DESCRIPTION_BYTES_MAX: usize = 64 * 1024;
/// Bytes of a short text for people: drive label, serial, reason, address, principal.
pub const LABEL_BYTES_MAX: usize = 1024;
/// Bytes of a setting's value. A row holds it [`SETTING_HISTORY`] + 1 times.
pub const SETTING_BYTES_MAX: usize = 16 * 1024;
/// Former values that are kept of a setting.
pub const SETTING_HISTORY: usize = 10;
/// Bytes of a sealed secret. The longest is a private key of a certificate authority.
pub const SEALED_BYTES_MAX: usize = 16 * 1024;
/// Bytes of a policy document; `iam` parses no longer one.
pub const POLICY_BYTES_MAX: usize = 64 * 1024;
/// Bytes of encoded bucket settings in a creation intent.
pub const BUCKET_SETTINGS_BYTES_MAX: usize = 64 * 1024;
/// Bytes of a location in a bucket: an object key's.
pub const LOCATION_BYTES_MAX: usize = lakeport_types::MAX_KEY_BYTES;
/// Levels of an Iceberg namespace.
pub const NAMESPACE_LEVELS_MAX: usize = 32;

pub const NODES_MAX: usize = 10_000;
/// Drives ever known, replaced ones included.
pub const DRIVES_MAX: usize = 200_000;
/// Drives that a node brings: several times what the largest chassis holds.
pub const DRIVES_PER_NODE_MAX: usize = 512;
/// Index groups, those included that were abandoned: with the control plane as many as the guard of a node's votes has
/// room for.
pub const INDEX_GROUPS_MAX: usize = 255;
/// Placement groups of all layouts together: two full ones, some 60 MiB.
pub const PLACEMENT_GROUPS_MAX: usize = 131_072;
/// Settings ever set.
pub const SETTINGS_MAX: u64 = 1_000;
/// URL signing keys there are at a time: a month of daily rotation.
pub const SIGNING_KEYS_MAX: usize = 32;
/// Sealed secrets of the cluster: one per purpose.
pub const SEALED_SECRETS_MAX: usize = 64;
/// Master keys. Each node checks all of them once a minute.
pub const MASTER_KEYS_MAX: usize = 10_000;

pub const USERS_MAX: u64 = 100_000;
pub const GROUPS_MAX: u64 = 10_000;
/// Policies besides the built-in ones.
pub const POLICIES_MAX: u64 = 10_000;
/// Policies attached to one user or group: each is evaluated at each of their requests.
pub const ATTACHED_POLICIES_MAX: usize = 32;
/// Groups of one user, for the same reason.
pub const GROUPS_PER_USER_MAX: usize = 32;
/// Groups of a directory's user. Active Directory itself admits no user with more than 1,015.
pub const LDAP_GROUPS_MAX: usize = 1_024;
/// Bytes of a normalised distinguished name. Sessions carry one in every request.
pub const DN_BYTES_MAX: usize = 512;
/// Access keys of one user: removing the user removes them in one entry.
pub const ACCESS_KEYS_PER_USER_MAX: usize = 256;
/// Identity providers: all are looked at for each token that one of them has signed.
pub const IDENTITY_PROVIDERS_MAX: usize = 64;
/// Audiences that one of them signs tokens for: client ids of applications.
pub const AUDIENCES_MAX: usize = 64;
/// Patterns of policies, or of subjects, that one of them has: all are compared at each request of somebody
/// whom it knows.
pub const PROVIDER_PATTERNS_MAX: usize = 64;
/// Pairs of a group and a policy in one identity provider.
pub const GROUP_POLICIES_MAX: usize = 256;
/// Bytes of the key set that is stored with an identity provider.
pub const JWKS_BYTES_MAX: usize = 32 * 1024;

pub const BUCKETS_MAX: u64 = 1_000_000;
/// How long a deletion belongs to the one who began it. Afterwards anybody may take it over.
pub const BUCKET_DELETE_TAKEOVER_MS: u64 = 10_000;

pub const SHARES_MAX: u64 = 10_000;
pub const SCHEMAS_PER_SHARE_MAX: u32 = 1_000;
/// Tables of one share: removing the share removes them in one entry.
pub const TABLES_PER_SHARE_MAX: u32 = 10_000;
/// Removed and excluded tables that one share remembers. Each round of discovery reads them.
pub const WITHHELD_PER_SHARE_MAX: usize = 20_000;
/// Volumes of one share, for the same reason.
pub const VOLUMES_PER_SHARE_MAX: u32 = 1_000;
/// Encoded bytes of a shared table's options. Its row is decoded for every request.
pub const TABLE_OPTIONS_BYTES_MAX: usize = 128 * 1024;
/// Encoded bytes of a schema's source, with its exclusions and skipped tables.
pub const SCHEMA_SOURCE_BYTES_MAX: usize = 256 * 1024;
/// Bytes of a share's notice. Every request of a recipient decodes it.
pub const NOTICE_BYTES_MAX: usize = 4 * 1024;
/// Encoded bytes of a table's recorded state, with its columns and their changes.
pub const TABLE_STATE_BYTES_MAX: usize = 384 * 1024;
/// Shared tables and volumes of the whole cluster.
pub const SHARED_TABLES_MAX: u64 = 2_000_000;
/// Recipients, those made for one token of one share included.
pub const RECIPIENTS_MAX: u64 = 200_000;
/// Recipients granted one share: removing the share removes the grants in one entry.
pub const GRANTS_PER_SHARE_MAX: u32 = 10_000;
/// Shares granted to one recipient, for the same reason.
pub const GRANTS_PER_RECIPIENT_MAX: u32 = 1_000;
/// Tokens of one recipient: enough for overlapping rotation.
pub const TOKENS_PER_RECIPIENT_MAX: u32 = 32;
/// Removed tokens whose recipients are remembered: about 4 MB of rows.
pub const REMOVED_TOKENS_MAX: u64 = 10_000;
/// Address ranges of one recipient: each is compared at each of its requests.
pub const ADDRESSES_PER_RECIPIENT_MAX: usize = 100;
/// Federation policies of one issuer, over all recipients: each is compared with each JWT of that issuer.
pub const TOKENS_PER_ISSUER_MAX: usize = 1_000;
/// Uses of tokens that one command records: each rewrites two rows of up to 64 KiB, in one batch of the store.
pub const TOKEN_USES_MAX: usize = 200;

/// Characters in a level of an Iceberg namespace, and in the name of a table or view.
pub const CATALOG_NAME_CHARS_MAX: usize = 255;
/// Bytes of all levels of a namespace together. They stand in the keys of what is in it.
pub const NAMESPACE_BYTES_MAX: usize = 1024;
/// Bytes of a place in the store as the catalog writes it: scheme and bucket, then an object key.
pub const CATALOG_LOCATION_BYTES_MAX: usize = 128 + LOCATION_BYTES_MAX;
/// Previous and added locations of one table. Every authorisation of one of its files compares them.
pub const TABLE_LOCATIONS_MAX: usize = 64;
/// Bytes of those locations and of the names of who added them. They are part of the table's row, and a command's rows
/// and its stored answer must fit one batch of the store.
pub const TABLE_LOCATIONS_BYTES_MAX: usize = 8 * 1024;
/// Properties of a warehouse or of a namespace.
pub const PROPERTIES_MAX: usize = 256;
/// Bytes of those properties, names and values together. A namespace's row is written again whenever
/// a table comes or goes.
pub const PROPERTIES_BYTES_MAX: usize = 32 * 1024;
/// Bytes of the properties of a Delta table's entry. Every authorisation of one of its files decodes them.
pub const ENTRY_PROPERTIES_BYTES_MAX: usize = 8 * 1024;
/// Grants of one user or group. A request compares its table with each of them.
pub const TABLE_GRANTS_MAX: usize = 1_000;
/// Bytes of those grants. Their row is replicated in one command, with other rows.
pub const TABLE_GRANTS_BYTES_MAX: usize = 256 * 1024;
pub const WAREHOUSES_MAX: u64 = 10_000;
/// Namespaces of all warehouses.
pub const NAMESPACES_MAX: u64 = 200_000;
/// Tables and views of all warehouses, in one or in many: some 500 bytes of rows each.
pub const ENTRIES_MAX: u64 = 2_000_000;
/// Tables and views that one command changes: it answers with their rows, of up to 15 KB.
pub const ENTRY_CHANGES_MAX: usize = 1_000;
/// Tables and views that one command removes: each takes [`DELTA_VERSIONS_PER_TABLE_MAX`] rows along.
pub const ENTRY_REMOVALS_MAX: usize = 10;
/// Versions that are known of one table: a week of commits every minute, longer than engines keep
/// snapshots unless told to. The oldest ones go first.
pub const DELTA_VERSIONS_PER_TABLE_MAX: u64 = 10_000;
/// Versions that are known of all tables, some 200 bytes each. While there are more, a table that
/// gets a new one keeps only [`DELTA_VERSIONS_PER_TABLE_MIN`].
pub const DELTA_VERSIONS_MAX: u64 = 10_000_000;
/// Versions that are known of a table while a share has promised them. A drop deletes all in one batch.
pub const PROMISED_VERSIONS_MAX: u64 = 100_000;
/// Promises of each kind in the row of a shared table. Those that are made in quick succession are merged.
pub const PROMISES_MAX: usize = 24;
/// What one recipient was told about one table: at least the largest filters with their properties, twice.
pub const READER_BYTES_MAX: usize = 512 << 10;
/// Versions that a table keeps whatever the others have.
pub const DELTA_VERSIONS_PER_TABLE_MIN: u64 = 10;
/// Old versions that go when one comes: more than one, so that a table comes down to what it may keep.
pub const DELTA_VERSIONS_DROPPED_MAX: u64 = 4;
/// Versions that are kept of a dropped table, some 20 bytes each.
pub const DROPPED_VERSIONS_MAX: u64 = 1_000;
/// Bytes of the rows of all dropped tables: several hundred thousand with few versions. The oldest go first.
pub const DROPPED_TABLE_BYTES_MAX: u64 = 64 << 20;
/// Dropped tables that can be undropped. Each takes about as much as a table without its versions.
pub const RETAINED_TABLES_MAX: u64 = 100_000;
/// The latest time that a version may come with, in milliseconds: the end of the year 9999. Clients
/// can't show later ones, and those of all versions after it are later still.
pub const DELTA_TIMESTAMP_MS_MAX: u64 = 253_402_300_799_999;
/// Bytes of answers kept for repeated requests, row keys included: a thousand commits a second for as
/// long as [`ONCE_KEPT_MS`]. Past it requests that want to be remembered are refused: to forget one
/// early could tell a client that its commit failed, and it would delete the files of that commit.
pub const ONCE_BYTES_MAX: u64 = 1 << 30;
/// Old answers that are forgotten when one comes: more than one, so that they become fewer.
pub const ONCE_FORGOTTEN_MAX: usize = 8;
/// How long the answer to a mutation of the catalog is kept for a client that asks for it again: what
/// the catalog tells clients as the lifetime of their idempotency keys.
pub const ONCE_KEPT_MS: u64 = 30 * 60 * 1000;

/// How long the location of a staged table is remembered if the table is never created: longer than any query runs.
pub const STAGED_TABLE_KEPT_MS: u64 = 7 * 24 * 3_600_000;

/// Staged tables that are remembered at once. Beyond it the oldest is forgotten. Each `StageTable` reads them all.
pub const STAGED_TABLES_MAX: usize = 10_000;
/// Bytes of the names and values of a recipient's properties. Every request of it reads them.
pub const PROPERTIES_OF_RECIPIENT_BYTES_MAX: usize = 16 * 1024;

/// Deleted buckets whose last policies are kept.
pub const FORMER_POLICIES_MAX: usize = 1_000;
