use crate::drive::Drive;
use std::sync::Arc;

/// What a drive is stored on. Equal names mean the same thing, also between nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hardware {
    /// The file system, or the pool whose space it shares.
    pub file_system: String,
    /// The whole disks under it. It is taken to fail with any of them.
    pub disks: Vec<String>,
    /// The disks with the live `--meta-dir` copies of the drive's node; empty without that option.
    pub metadata_disks: Vec<String>,
    /// Whether the kernel takes it for a hard disk, if that is known.
    pub is_rotational: Option<bool>,
}

impl Drive {
    /// What the drive is stored on, if its owner has set that.
    pub fn hardware(&self) -> Option<Arc<Hardware>> {
        self.hardware.read().clone()
    }

    /// Sets what [`Drive::hardware`] returns. Not stored: device names change with a reboot.
    pub fn set_hardware(&self, hardware: Hardware) {
        *self.hardware.write() = Some(Arc::new(hardware));
    }

    pub fn set_metadata_disks(&self, disks: &[String]) {
        if let Some(hardware) = &mut *self.hardware.write() {
            disks.clone_into(&mut Arc::make_mut(hardware).metadata_disks);
        }
    }
}
