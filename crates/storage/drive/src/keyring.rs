use crate::extent::MacKey;
use lakeport_types::DriveId;

/// What every page of a drive is bound to.
#[derive(Clone, Debug)]
pub(crate) struct Keyring {
    pub(crate) drive: DriveId,
    pub(crate) mac_key: MacKey,
}
