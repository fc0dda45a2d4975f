//! What can go wrong for the command line, and the exit code each kind ends with.
//!
//! Exit codes are an interface: scripts branch on them. 0 ok, 1 general, 2 usage, 3 network (the
//! same command may be tried again), 4 authentication or permission, 5 not found, 6 conflict or
//! precondition, 7 unsupported, 9 a check failed, 130 interrupted. An outcome that is not known is 1 and never 3,
//! since trying again could do it twice.

use lakeport_diagnostics::{Diagnostic, shell_word};
use serde_json::{Value, json};
use std::fmt::Display;
use std::io::ErrorKind;

#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The command can't mean anything as it stands.
    #[error("{message}")]
    Usage {
        message: String,
        /// How it is written.
        remedy: String,
    },
    #[error("there is no alias '{0}'")]
    NoSuchAlias(String),
    /// Something asked for by name that an answer does not have.
    #[error("there is no {what} '{name}'")]
    NotFound { what: &'static str, name: String },
    #[error("{what}: not supported in this version")]
    NotImplemented {
        /// What is asked for.
        what: &'static str,
    },
    /// A file or stream of this machine.
    #[error("{what}: {source}")]
    Local { what: String, source: std::io::Error },
    /// A local file that can't be understood.
    #[error("{path}: {message}")]
    Malformed { path: String, message: String },
    /// The server was not reached, or a request that changes nothing got no answer.
    #[error("{url} can't be reached: {cause}")]
    Network { url: String, cause: String },
    /// The request may or may not have been executed.
    #[error("{url} did not respond, so the outcome of the request is unknown: {cause}")]
    OutcomeUnknown { url: String, cause: String },
    #[error("{message}")]
    Refused {
        status: u16,
        /// Stable code of the server.
        code: String,
        message: String,
        /// What to do; may be empty.
        remedy: String,
        /// The causes that the server named.
        diagnostics: Vec<Diagnostic>,
    },
    /// A failed import, with what programs get besides the error.
    #[error("{error}")]
    Import {
        error: Box<Self>,
        /// Those that it had printed by then.
        warnings: Vec<lakeport_diagnostics::Warning>,
        /// Of the error and the warnings.
        diagnostics: Vec<Diagnostic>,
    },
    /// An answer that no Lakeport server gives.
    #[error("{url} sent a response (status {status}) that is not Lakeport's: {cause}")]
    Foreign {
        url: String,
        status: u16,
        /// What was seen.
        cause: String,
    },
    #[error("{job} failed: {message}")]
    JobFailed {
        job: String,
        /// Its own words.
        message: String,
    },
    /// Checks whose findings were printed, with their counts.
    #[error("{0}")]
    ChecksFailed(String),
    /// No failure: a dry run ends at the request that would have made this change.
    #[error("dry run: nothing was changed")]
    Planned(Box<lakeport_admin_api::Plan>),
    /// Ctrl-C.
    #[error("interrupted")]
    Interrupted,
}

impl ClientError {
    pub fn usage(message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::Usage { message: message.into(), remedy: remedy.into() }
    }

    /// Whether the server has refused the request itself, so that it would refuse it again.
    pub fn is_rejection(&self) -> bool {
        match self {
            Self::Refused { status, .. } => *status != 429 && (*status < 500 || *status == 501),
            _ => false,
        }
    }

    /// A command whose arguments do not have its `form`.
    pub fn wrong_form(message: impl Into<String>, form: &str) -> Self {
        Self::usage(message, format!("write {form}"))
    }

    pub fn local(what: impl Into<String>, source: std::io::Error) -> Self {
        Self::Local { what: what.into(), source }
    }

    pub fn malformed(path: impl Display, message: impl Display) -> Self {
        let path = path.to_string();
        let message = message.to_string();
        Self::Malformed { path, message }
    }

    pub fn job_failed(job: impl Into<String>, message: impl Into<String>) -> Self {
        let job = job.into();
        let message = message.into();
        Self::JobFailed { job, message }
    }

    /// A refusal whose remedy follows from its code.
    pub fn refused(status: u16, code: &str, message: &str) -> Self {
        Self::Refused {
            status,
            code: code.to_owned(),
            message: message.to_owned(),
            remedy: String::new(),
            diagnostics: Vec::new(),
        }
    }

    /// A refusal with the causes that the server named.
    pub fn with_diagnostics(mut self, named: Vec<Diagnostic>) -> Self {
        if let Self::Refused { diagnostics, .. } = &mut self {
            *diagnostics = named;
        }
        self
    }

    /// Returns the causes that the server named.
    pub fn diagnostics(&self) -> &[Diagnostic] {
        match self {
            Self::Refused { diagnostics, .. } | Self::Import { diagnostics, .. } => diagnostics,
            _ => &[],
        }
    }

    /// A refusal with what to do about it, where the command knows better than the code says.
    pub fn with_remedy(mut self, better: &str) -> Self {
        if let Self::Refused { remedy, .. } = &mut self {
            better.clone_into(remedy);
        }
        self
    }

    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Usage { .. } => 2,
            Self::NoSuchAlias(_) | Self::NotFound { .. } => 5,
            Self::NotImplemented { .. } => 7,
            Self::Local { .. } | Self::Malformed { .. } | Self::OutcomeUnknown { .. } => 1,
            Self::JobFailed { .. } => 1,
            Self::Network { .. } => 3,
            Self::Foreign { status, .. } => exit_code_of_status(*status, ""),
            Self::Refused { status, code, .. } => exit_code_of_status(*status, code),
            Self::Import { error, .. } => error.exit_code(),
            Self::ChecksFailed(_) => 9,
            Self::Planned(_) => 0,
            Self::Interrupted => 130,
        }
    }

    /// Stable, for programs.
    pub fn code(&self) -> &str {
        match self {
            Self::Usage { .. } => "Usage",
            Self::NoSuchAlias(_) => "NoSuchAlias",
            Self::NotFound { .. } => "NotFound",
            Self::NotImplemented { .. } => "NotImplemented",
            Self::Local { .. } => "LocalFile",
            Self::Malformed { .. } => "MalformedFile",
            Self::Network { .. } => "Unreachable",
            Self::OutcomeUnknown { .. } => "OutcomeUnknown",
            Self::Refused { code, .. } => code,
            Self::Import { error, .. } => error.code(),
            Self::Foreign { .. } => "NotLakeport",
            Self::JobFailed { .. } => "JobFailed",
            Self::ChecksFailed(_) => "ChecksFailed",
            Self::Planned(_) => "Planned",
            Self::Interrupted => "Interrupted",
        }
    }

    /// What to do about it; empty when there is nothing to say.
    pub fn remedy(&self) -> String {
        match self {
            Self::Usage { remedy, .. } => remedy.clone(),
            Self::NoSuchAlias(name) => {
                let name = shell_word(name);
                format!("`lakeport alias set {name} URL KEY SECRET`; `lakeport alias list` lists the aliases")
            }
            Self::NotImplemented { .. } => "`lakeport table --help` lists the supported commands".to_owned(),
            Self::Network { cause, .. } if cause.contains("certificate") => {
                remedy_of_certificate(cause).to_owned()
            }
            Self::Network { .. } => {
                "check that the server runs and that the URL of the alias is right: `lakeport alias list`"
                    .to_owned()
            }
            Self::OutcomeUnknown { .. } => {
                "check with `info` or `list` whether it took effect before trying again".to_owned()
            }
            Self::Foreign { status, cause, .. } => {
                let check = "check that the URL of the alias names a Lakeport server and its S3 port: `lakeport alias list`";
                if *status == 404 && cause.is_empty() {
                    format!("{check}; if it does, the server may be too old for this command: upgrade every node first")
                } else {
                    check.to_owned()
                }
            }
            Self::Refused { status, code, message, remedy, .. } if remedy.is_empty() => {
                let of_protection = remedy_of_protection(message).filter(|_| *status == 403);
                of_protection.unwrap_or_else(|| remedy_of_code(code)).to_owned()
            }
            Self::Refused { remedy, .. } => remedy.clone(),
            Self::Import { error, .. } => error.remedy(),
            Self::Malformed { .. } => "correct the file and run the command again".to_owned(),
            Self::NotFound { what: "object or folder", .. } => "`lakeport ls` shows the existing names".to_owned(),
            Self::NotFound { .. } => "`list` shows the existing names".to_owned(),
            Self::Local { source, .. } => remedy_of_kind(source.kind()).to_owned(),
            Self::JobFailed { .. } | Self::ChecksFailed(_) | Self::Planned(_) | Self::Interrupted => {
                String::new()
            }
        }
    }

    fn cause(&self) -> String {
        match self {
            Self::Local { source, .. } => source.to_string(),
            Self::Network { cause, .. }
            | Self::OutcomeUnknown { cause, .. }
            | Self::Foreign { cause, .. } => cause.clone(),
            Self::Import { error, .. } => error.cause(),
            other => other.to_string(),
        }
    }

    /// The object programs get.
    pub fn to_json(&self) -> Value {
        let mut error = json!({
            "code": self.code(),
            "message": self.to_string(),
            "cause": { "message": self.cause() },
            "exitCode": self.exit_code(),
        });
        let remedy = self.remedy();
        if !remedy.is_empty() {
            error["remedy"] = Value::String(remedy);
        }
        if !self.diagnostics().is_empty() {
            error["diagnostics"] = json!(self.diagnostics());
        }
        if let Self::Import { warnings, .. } = self {
            // Not `warnings`: programs recognise a result by that field.
            error["earlierWarnings"] = json!(warnings);
        }
        json!({ "status": "error", "error": error })
    }
}

impl From<lakeport_http::Error> for ClientError {
    fn from(error: lakeport_http::Error) -> Self {
        match error {
            lakeport_http::Error::CaUnreadable { path, cause } => {
                Self::local(path.display().to_string(), cause)
            }
            lakeport_http::Error::CaInvalid { path, cause } => {
                Self::malformed(path.display(), cause)
            }
            other => Self::local("setting up HTTP", std::io::Error::other(other)),
        }
    }
}

fn exit_code_of_status(status: u16, code: &str) -> u8 {
    match (status, code) {
        // Retrying could do it twice.
        (_, "OutcomeUnknown" | "CommitStateUnknownException") => 1,
        (400, "InvalidArgument" | "BadRequestException" | "ValidationException") => 2,
        (401 | 403, _) | (400, "ExpiredToken" | "InvalidToken") => 4,
        (404 | 410, _) => 5,
        (409 | 412, _) => 6,
        (405 | 501, _) => 7,
        (408 | 429 | 502 | 503 | 504, _) => 3,
        _ => 1,
    }
}

/// What to do about a failure of this machine.
fn remedy_of_kind(kind: ErrorKind) -> &'static str {
    match kind {
        ErrorKind::NotFound => "check the spelling of the file name",
        ErrorKind::StorageFull => {
            "free some disk space, or set TMPDIR to another folder for temporary files"
        }
        _ => "",
    }
}

/// What to do about a server whose certificate is refused.
fn remedy_of_certificate(cause: &str) -> &'static str {
    if cause.contains("CaUsedAsEndEntity") {
        "the server uses a CA certificate, which `openssl req -x509` creates by default, and --ca-file cannot fix that: \
         create another one with `-addext basicConstraints=critical,CA:FALSE -addext subjectAltName=DNS:NAME`, or skip \
         verification with --insecure"
    } else if cause.contains("not valid for name") {
        "use a host name that the certificate covers, or create one with `subjectAltName=DNS:NAME`; --insecure skips verification"
    } else if cause.contains("expired") {
        "renew the certificate of the server, or skip verification with --insecure"
    } else {
        "pass the CA that signed the server's certificate with --ca-file FILE, or skip verification with --insecure"
    }
}

/// The remedy for a denial that no policy lifts. S3 has one code for all denials, and in the response
/// to a bulk delete only the message distinguishes them.
fn remedy_of_protection(message: &str) -> Option<&'static str> {
    let remedies = [
        ("its share has delete protection", "ask the share's owner to run that command"),
        ("this store is a read-only standby", "repeat the command with the alias of the primary"),
    ];
    remedies.into_iter().find(|(cause, _)| message.contains(cause)).map(|(_, remedy)| remedy)
}

/// What to do about refusals that come without a remedy.
fn remedy_of_code(code: &str) -> &'static str {
    match code {
        "InvalidAccessKeyId"
        | "SignatureDoesNotMatch"
        | "MissingCredentials"
        | "NotAuthorizedException" => {
            "the credentials of the alias are wrong: `lakeport alias set NAME URL KEY SECRET`"
        }
        "ExpiredToken" | "InvalidToken" | "InvalidTokenId" => {
            "save new temporary credentials: `lakeport alias set NAME URL KEY SECRET --session-token TOKEN`"
        }
        "RequestTimeTooSkewed" => "synchronise the clocks of this machine and the server with NTP",
        "AccessDenied" | "ForbiddenException" => {
            "ask an administrator for a policy that allows the action"
        }
        "AlreadyExists" => "choose another name, or change the existing one with `update`",
        "Changed" => "check the current state, then repeat the change",
        "Unavailable" | "ServiceUnavailableException" | "TooManyRequestsException" => {
            "try again; `lakeport admin cluster health ALIAS` says what is wrong with the store"
        }
        "OutcomeUnknown" | "CommitStateUnknownException" => {
            "check with `info` or `list` whether it took effect before trying again"
        }
        _ => remedy_of_catalog_code(code),
    }
}

/// The same for what the Iceberg catalog refuses.
fn remedy_of_catalog_code(code: &str) -> &'static str {
    match code {
        "NoSuchWarehouseException" => {
            "`lakeport table warehouse create ALIAS/WAREHOUSE` creates one; `lakeport table warehouse list ALIAS` lists them"
        }
        "NoSuchNamespaceException" => {
            "`lakeport table namespace create ALIAS/WAREHOUSE/NAMESPACE` creates one; `lakeport table namespace list \
             ALIAS/WAREHOUSE` lists them"
        }
        "NoSuchTableException" => {
            "`lakeport table list ALIAS/WAREHOUSE/NAMESPACE` lists the tables"
        }
        "NoSuchViewException" => {
            "`lakeport table view list ALIAS/WAREHOUSE/NAMESPACE` lists the views"
        }
        "AlreadyExistsException" => "choose another name",
        "NamespaceNotEmptyException" => "remove its tables, views and namespaces first",
        "CommitFailedException" => "another writer changed it: try again",
        "NoSuchBucket" => "`lakeport mb ALIAS/BUCKET` creates one; `lakeport ls ALIAS` lists them",
        "NoSuchKey" => "`lakeport ls ALIAS/BUCKET` lists the objects",
        "BucketNotEmpty" => {
            "`lakeport rm --recursive ALIAS/BUCKET` removes its objects; remove old versions with an S3 client"
        }
        _ => "",
    }
}

pub fn status_of(error: &ClientError) -> Option<u16> {
    match error {
        ClientError::Refused { status, .. } | ClientError::Foreign { status, .. } => Some(*status),
        _ => None,
    }
}

/// `None` for what does not exist.
pub fn optional<T>(result: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match result {
        Err(error) if status_of(&error) == Some(404) => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(status: u16, code: &str) -> ClientError {
        ClientError::refused(status, code, "m")
    }

    #[test]
    fn exit_codes() {
        for (status, code, expected) in [
            (400, "InvalidArgument", 2),
            (400, "LimitReached", 1),
            (400, "ValidationException", 2),
            (401, "InvalidAccessKeyId", 4),
            (403, "AccessDenied", 4),
            (404, "NoSuchShare", 5),
            (409, "AlreadyExists", 6),
            (412, "Changed", 6),
            (429, "SlowDown", 3),
            (500, "Internal", 1),
            (501, "NotImplemented", 7),
            (503, "Unavailable", 3),
            (503, "OutcomeUnknown", 1),
            (504, "CommitStateUnknownException", 1),
            (507, "OutOfSpace", 1),
        ] {
            assert_eq!(refused(status, code).exit_code(), expected, "{status} {code}");
        }
        let url = String::new();
        let cause = String::new();
        let network = ClientError::Network { url: url.clone(), cause: cause.clone() };
        assert_eq!(network.exit_code(), 3);
        assert_eq!(ClientError::OutcomeUnknown { url, cause }.exit_code(), 1);
        assert_eq!(ClientError::usage("x", "y").exit_code(), 2);
        assert_eq!(ClientError::NoSuchAlias("x".into()).exit_code(), 5);
        assert_eq!(ClientError::Interrupted.exit_code(), 130);
        assert_eq!(ClientError::NotImplemented { what: "x" }.exit_code(), 7);
    }

    /// For a certificate that --ca-file can't help, --ca-file was advised.
    #[test]
    fn what_helps_with_certificates() {
        let check = |cause: &str, expected: &str| {
            let error = ClientError::Network {
                url: String::new(),
                cause: format!("client error (Connect): invalid peer certificate: {cause}"),
            };
            let remedy = error.remedy();
            assert!(remedy.contains(expected), "{cause}: {remedy}");
        };
        check("UnknownIssuer", "with --ca-file FILE");
        check("Other(OtherError(CaUsedAsEndEntity))", "CA:FALSE");
        check("certificate not valid for name \"localhost\"", "subjectAltName");
        check("certificate expired: verification time", "renew");
    }

    #[test]
    fn better_remedies() {
        let refused = refused(409, "AlreadyExistsException");
        assert_eq!(refused.remedy(), "choose another name");
        assert_eq!(refused.with_remedy("x").remedy(), "x");
    }

    #[test]
    fn json_has_what_programs_look_for() {
        let line = refused(404, "NoSuchShare").to_json();
        assert_eq!(line["status"], "error");
        assert_eq!(line["error"]["code"], "NoSuchShare");
        assert_eq!(line["error"]["message"], "m");
        assert_eq!(line["error"]["cause"]["message"], "m");
        assert_eq!(line["error"]["exitCode"], 5);
        let line = refused(403, "SignatureDoesNotMatch").to_json();
        assert!(line["error"]["remedy"].as_str().unwrap().contains("alias set"));
    }
}
