//! Generated code of the persistent and wire messages. Written by `cargo xtask proto` from
//! `proto/`; never by hand.
//!
//! **Invariant:** a field number, once released, keeps its meaning for ever.

mod notification;
mod recovery;

/// Records, commands and queries of the index plane.
pub mod index {
    #![allow(clippy::all)]
    include!("generated/lakeport.index.v1.rs");
}

/// Rows and commands of the control plane.
pub mod control {
    #![allow(clippy::all)]
    include!("generated/lakeport.control.v1.rs");
}

/// What nodes say to each other about shards.
pub mod shard {
    #![allow(clippy::all)]
    include!("generated/lakeport.shard.v1.rs");
}

/// Reads the messages that hold many others. prost's own `decode` is compiled in each crate that calls it, with
/// everything that a message may hold.
macro_rules! read_here {
    ($($message:ty),*) => {
        $(
            impl $message {
                /// Reads the message. What it has of bytes is shared, not copied.
                ///
                /// # Errors
                /// When these are not the bytes of one.
                pub fn read(bytes: bytes::Bytes) -> Result<Self, prost::DecodeError> {
                    prost::Message::decode(bytes)
                }
            }
        )*
    };
}

read_here!(control::Command, control::Outcome);
read_here!(index::Command, index::Outcome, index::Query, index::Answer);

impl index::ObjectLock {
    /// Whether its retention has not ended at this time.
    pub fn is_retained(&self, now_ms: u64) -> bool {
        self.mode() != index::RetentionMode::NoRetention && now_ms < self.retain_until_ms
    }

    /// Whether it keeps its version from being deleted at this time.
    pub fn is_active(&self, now_ms: u64) -> bool {
        self.legal_hold() == index::LegalHold::On || self.is_retained(now_ms)
    }
}

impl index::BucketSettings {
    /// Whether the index keeps the bucket's usage.
    pub fn has_usage(&self) -> bool {
        self.quota_bytes > 0 || self.is_counted
    }

    /// The settings that commands are checked against, which every group of the bucket has.
    #[must_use]
    pub fn for_commands(&self) -> Self {
        Self {
            versioning: self.versioning,
            object_lock: self.object_lock,
            quota_bytes: self.quota_bytes,
            is_counted: self.is_counted,
            recovery_window_ms: self.recovery_window_ms,
            notifications: self.notifications.clone(),
            ..Self::default()
        }
    }
}

impl index::Counts {
    /// What one version counts for.
    pub fn of_version(is_delete_marker: bool, is_current: bool) -> Self {
        Self {
            n_objects: (is_current && !is_delete_marker).into(),
            n_versions: (!is_delete_marker).into(),
            n_delete_markers: is_delete_marker.into(),
        }
    }

    /// Adds `other` this many times.
    pub fn add(&mut self, times: i64, other: Self) {
        self.n_objects += times * other.n_objects;
        self.n_versions += times * other.n_versions;
        self.n_delete_markers += times * other.n_delete_markers;
    }
}

impl std::ops::AddAssign for index::Retained {
    fn add_assign(&mut self, other: Self) {
        self.objects = self.objects.saturating_add(other.objects);
        self.bytes = self.bytes.saturating_add(other.bytes);
    }
}

impl index::ChangeKind {
    /// Its bit in [`index::NotificationRule::kinds`].
    pub const fn bit(self) -> u32 {
        1 << self as u32
    }

    /// Whether the change added an object, which a delete marker is not.
    pub fn is_creation(self) -> bool {
        matches!(self, Self::Put | Self::Copy | Self::Complete)
    }

    /// Whether the change added an object, or changed its tags or lock.
    pub fn leaves_an_object(self) -> bool {
        self.is_creation()
            || matches!(self, Self::PutTags | Self::DeleteTags | Self::Retention | Self::LegalHold)
    }
}
