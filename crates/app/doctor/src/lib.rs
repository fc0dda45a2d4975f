//! Walks the path of a recipient with a profile: DNS, TCP, TLS, the token, the clock, proxy buffering, each table for each
//! type of client, and a file of each kind by both protocols. It also reports what else the address exposes.
//! `lakeport share doctor` and the admin API both run it.
//!
//! **Invariant:** no finding holds a secret or a signed URL, and no secret is sent to a server whose certificate was refused.

mod api;
mod exposure;
mod files;
mod holder_hosts;
mod http;
mod iceberg_files;
mod network;
mod profile;
mod tables;
mod tls;

pub use holder_hosts::check_holder_host;
pub use profile::Profile;
pub use tls::ServedCertificate;

use futures::future::BoxFuture;
use lakeport_admin_api::{CheckResult, Finding};
use lakeport_diagnostics::{Advice, Warning, shell_word};
use lakeport_env::{Clock, SystemClock};
use rustls::pki_types::CertificateDer;
use std::fmt::Display;
use std::time::Duration;
use tokio::time::Instant;

/// The lifetime of a token that is created for a run, in case it can't be removed afterwards. It outlasts [`TIME_MAX`].
pub const TOKEN_TTL: Duration = Duration::from_mins(15);
/// Its description.
pub const TOKEN_DESCRIPTION: &str = "temporary, for lakeport share doctor";
/// The longest [`Options::time_limit`] for such a token.
pub const TIME_MAX: Duration = Duration::from_mins(10);

/// Certificates and profiles that expire within this time get a warning: it takes days to reach a recipient's operator.
const EXPIRY_WARNING_S: i64 = 14 * 86_400;

#[derive(Clone, Debug)]
pub struct Options {
    /// CA certificates to trust beside those of the system.
    pub authorities: Vec<CertificateDer<'static>>,
    /// Whether to go on after a certificate was refused.
    pub insecure: bool,
    /// Only this share; all that the profile opens if it is `None`.
    pub share: Option<String>,
    /// Only these tables, as `SCHEMA/TABLE`; all if it is empty.
    pub tables: Vec<String>,
    /// Tables that are not checked within this time are reported as skipped.
    pub time_limit: Duration,
}

/// Runs the checks, and passes each finding to `report` as soon as it is known. A check that others depend on ends the run
/// when it fails.
pub fn examine<'a>(
    profile: &'a Profile,
    options: &'a Options,
    report: &'a mut (dyn FnMut(Finding) + Send),
) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        let deadline = Instant::now() + options.time_limit;
        let mut run = Run { options, report };
        profile.check_expiry(&mut run);
        let Some(session) = api::connect(profile, &mut run).await else {
            return;
        };
        api::check_streaming(&session, &mut run).await;
        exposure::check(&session, &mut run).await;
        holder_hosts::check(&session, &mut run).await;
        tables::check_all(&session, deadline, &mut run).await;
    })
}

struct Run<'a> {
    options: &'a Options,
    report: &'a mut (dyn FnMut(Finding) + Send),
}

impl Run<'_> {
    /// Reports a finding, and returns whether the check did not fail.
    fn add(&mut self, mut finding: Finding) -> bool {
        for value in finding.diagnostics.iter_mut().flat_map(|one| one.parameters.values_mut()) {
            *value = plain(value);
        }
        let is_passed = finding.result != CheckResult::Failed;
        (self.report)(finding);
        is_passed
    }
}

/// The name of a check and what it looks at.
#[derive(Clone, Copy)]
struct Check<'a>(&'static str, &'a str);

impl Check<'_> {
    fn finding(self, result: CheckResult, message: &str, remedy: Option<&str>) -> Finding {
        Finding {
            check: self.0.to_owned(),
            subject: plain(self.1),
            result,
            message: plain(message),
            remedy: remedy.map(plain),
            diagnostics: Vec::new(),
        }
    }

    fn ok(self, message: impl AsRef<str>) -> Finding {
        self.finding(CheckResult::Ok, message.as_ref(), None)
    }

    fn skipped(self, message: impl AsRef<str>) -> Finding {
        self.finding(CheckResult::Skipped, message.as_ref(), None)
    }

    fn warning(self, code: Advice, message: impl Display, remedy: impl AsRef<str>) -> Finding {
        self.finding(CheckResult::Warning, &Warning::new(code, message), Some(remedy.as_ref()))
    }

    fn failed(self, message: impl AsRef<str>, remedy: impl AsRef<str>) -> Finding {
        self.finding(CheckResult::Failed, message.as_ref(), Some(remedy.as_ref()))
    }
}

/// Parts of a finding come from the server, and end up in a terminal.
fn plain(text: &str) -> String {
    text.replace(char::is_control, " ")
}

fn now_s() -> i64 {
    i64::try_from(SystemClock::new().wall().secs()).unwrap_or(i64::MAX)
}

/// The day of a time in seconds since the epoch, in UTC.
fn date(seconds: i64) -> String {
    let moment = time::OffsetDateTime::from_unix_timestamp(seconds);
    moment.map_or_else(|_| seconds.to_string(), |moment| moment.date().to_string())
}
