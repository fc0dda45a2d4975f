//! Checks of a recipient's path to a share.

use lakeport_diagnostics::{Code, Diagnostic};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

routes! {
    /// Check the configured endpoint and the share's tables from the server, with a token that is removed afterwards
    RUN_DOCTOR: Post "/shares/{share}/doctor", DeltaSharingCreateToken, DoctorRequest => DoctorReport;
}

/// What to check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DoctorRequest {
    /// Tables as `SCHEMA/TABLE` (default: all).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tables: Vec<String>,
    /// Check as this recipient, with its properties and limits (default: with a token of the share).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recipient: Option<String>,
    /// Run only the check `partitions`, which needs the owner's rights and no token.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_partitions: bool,
}

/// The results of the checks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct DoctorReport {
    /// In the order of a recipient's requests.
    pub findings: Vec<Finding>,
}

/// The header that marks every response of the public listener.
pub const PUBLIC_LISTENER_HEADER: &str = "x-lakeport-public-listener";
/// Its value if a balancer has passed the client's TLS through.
pub const PASSED_THROUGH: &str = "passthrough";

/// The result of one check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Finding {
    /// `profile`, `dns`, `connect`, `tls`, `token`, `clock`, `buffering`, `exposure`, `table`, `iceberg`, `partitions`,
    /// `file-sizes` or `range`.
    pub check: String,
    /// The host or table that was checked; may be empty.
    pub subject: String,
    /// How it went.
    pub result: CheckResult,
    /// What was seen.
    pub message: String,
    /// What to do about a warning or a failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
    /// Its cause, for programs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub diagnostics: Vec<Diagnostic>,
}

impl Finding {
    /// Adds its cause.
    #[must_use]
    pub fn with_code(mut self, code: Code<'_>) -> Self {
        self.diagnostics.push(code.into());
        self
    }
}

open_enum! {
    /// How a check went.
    CheckResult {
        /// Nothing is wrong.
        Ok = "ok",
        /// It could not be run.
        Skipped = "skipped",
        /// Some recipients are affected, or all will be soon. The message ends with the code of the warning.
        Warning = "warning",
        /// Recipients can't read, get wrong rows, or send their tokens unencrypted.
        Failed = "failed",
    }
}
