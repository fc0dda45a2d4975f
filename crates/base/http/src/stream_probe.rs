//! The response in two parts, by which a client detects a proxy that buffers.

use std::time::Duration;

/// Its path below the endpoint of a profile, so that a proxy treats it as it treats queries.
pub const STREAM_PROBE_PATH: &str = "/_stream-probe";
/// The pause between its parts.
pub const STREAM_PROBE_PAUSE: Duration = Duration::from_millis(500);
