//! Generated code of the persistent and wire messages. Written by `cargo xtask proto` from
//! `proto/`; never by hand.
//!
//! **Invariant:** a field number, once released, keeps its meaning for ever.

/// Records, commands and queries of the index plane.
pub mod index {
    #![allow(missing_docs, clippy::all)]
    include!("generated/lakeport.index.v1.rs");
}

/// Rows and commands of the control plane.
pub mod control {
    #![allow(missing_docs, clippy::all)]
    include!("generated/lakeport.control.v1.rs");
}

/// What nodes say to each other about shards.
pub mod shard {
    #![allow(missing_docs, clippy::all)]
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
