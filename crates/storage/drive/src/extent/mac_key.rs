use lakeport_types::Secret;

/// The random key of a drive's MACs. It never leaves the drive, and no log shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MacKey(Secret<[u8; 32]>);

impl MacKey {
    pub(crate) fn new(key: [u8; 32]) -> Self {
        Self(Secret::new(key))
    }

    /// For computing MACs, and for writing the superblock.
    pub(crate) fn expose(&self) -> &[u8; 32] {
        self.0.expose()
    }
}
