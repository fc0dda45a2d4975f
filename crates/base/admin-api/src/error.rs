//! Errors: a stable code, the cause and a remedy.

use lakeport_diagnostics::Diagnostic;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The body of every error response.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = Error)]
pub struct ErrorResponse {
    /// The error.
    pub error: ErrorBody,
}

/// An error.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ErrorBody {
    /// Stable code for programs, such as `NoSuchShare` or `AccessDenied`.
    pub code: String,
    /// The cause.
    pub message: String,
    /// What to do about it, if known.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub remedy: String,
    /// The cause, where `code` is too general to choose a remedy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub diagnostics: Vec<Diagnostic>,
    /// What has changed since the revision that the request required, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<String>,
}

/// The code of the 409 for a change that lacks its confirmation. The message says what the change would do.
pub const CONFIRMATION_REQUIRED: &str = "ConfirmationRequired";

/// The header that marks the 503 of a node that is starting, whatever API was asked.
pub const STARTING_HEADER: &str = "x-lakeport-starting";
/// The code of that 503.
pub const STARTING_CODE: &str = "NodeStarting";
/// Its message.
pub const STARTING_MESSAGE: &str = "this node is starting";
/// Its remedy.
pub const STARTING_REMEDY: &str =
    "check its log to see what it is waiting for, or use another node";

/// The request header that, with the value `true`, confirms a change.
pub const CONFIRM_HEADER: &str = "lakeport-confirm";
