//! The feature levels that old Raft logs pass through. The state machine keeps its own constants private.

pub(crate) const SHARED_BY_UUID: u32 = 4;
pub(crate) const CLOSED_GROUPS_COLOCATED: u32 = 5;
pub(crate) const INDEX_GROUPS_ADDED: u32 = 7;
pub(crate) const TABLE_LOCATIONS: u32 = 8;
pub(crate) const NODES_REJOIN: u32 = 9;
pub(crate) const RECIPIENT_SETTINGS: u32 = 9;
pub(crate) const SHARING_OPTIONS: u32 = 9;
pub(crate) const BUCKET_GOVERNANCE: u32 = 10;
pub(crate) const PROTECTION: u32 = 11;
pub(crate) const SHARING_RULES: u32 = 13;
pub(crate) const SHARE_HISTORY: u32 = 14;
pub(crate) const SHARE_RULE: u32 = 15;
pub(crate) const RECOVERY_WINDOW: u32 = 16;
pub(crate) const RETIRED_LAYOUTS: u32 = 17;
pub(crate) const LDAP_SIGN_IN: u32 = 18;
pub(crate) const SHARED_VIEWS: u32 = 18;
pub(crate) const ACCESS_INTENT: u32 = 19;
pub(crate) const BOUNDED_RETENTION: u32 = 20;
pub(crate) const VERSION_OFFSETS: u32 = 21;
