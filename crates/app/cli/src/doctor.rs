//! `lakeport share doctor`: checks a recipient's path to a share, and prints each finding with its remedy.

use crate::target::{ShareName, parse_share};
use crate::{ClientError, Context, Output, Trust};
use clap::Args;
use lakeport_admin_api::{self as api, CheckResult, DoctorRequest, Finding};
use lakeport_diagnostics::{Advice, counted};
use lakeport_doctor::{Options, Profile, TIME_MAX, TOKEN_DESCRIPTION, TOKEN_TTL, examine};
use std::io::{IsTerminal, Read};
use std::path::{Path, PathBuf};

/// Profiles have a few hundred bytes.
const PROFILE_BYTES_MAX: u64 = 64 * 1024;
/// Columns of the result and of the check's name, after which messages and remedies begin.
const INDENT: usize = 21;

/// Check a recipient's path to a share: DNS, TLS, proxies, the clock, each table and its files
#[derive(Args)]
#[command(
    override_usage = "lakeport share doctor ALIAS/SHARE [OPTIONS]\n       lakeport share doctor PROFILE-FILE [OPTIONS]",
    before_help = "Examples:
  lakeport share doctor here/sales
  lakeport share doctor here/sales --recipient acme --table emea/orders
  lakeport share doctor profile.share --json",
    after_help = "For a share it creates a token and removes it afterwards. A profile file needs no alias, so a recipient can run \
                  it from their own network.

Exit codes: 0 no check failed, 9 a check failed (or, with --strict, gave a warning)."
)]
pub(crate) struct DoctorArgs {
    /// ALIAS/SHARE, or a profile file
    #[arg(required_unless_present = "profile", num_args = 1..=2, value_name = "ALIAS/SHARE|PROFILE-FILE")]
    words: Vec<String>,
    /// Profile file to check
    #[arg(long, value_name = "FILE", conflicts_with_all = ["words", "recipient", "from_server"])]
    profile: Option<PathBuf>,
    /// Check as this recipient, with its properties, endpoint, address ranges and limits
    #[arg(long, visible_alias = "as", value_name = "NAME")]
    recipient: Option<String>,
    /// Check only this table (repeatable; default: all)
    #[arg(long, value_name = "SCHEMA/TABLE")]
    table: Vec<String>,
    /// Run the checks on the server instead of this machine
    #[arg(long)]
    from_server: bool,
    /// Exit with 9 on warnings too
    #[arg(long)]
    strict: bool,
}

pub(crate) async fn run(mut args: DoctorArgs, context: &Context) -> Result<(), ClientError> {
    let file = match &args.words[..] {
        [word] if Path::new(word).is_file() || word.ends_with(".share") && !word.contains('/') => {
            Some(PathBuf::from(word))
        }
        _ => args.profile.clone(),
    };
    let mut printer =
        Printer { out: context.out, alias: None, n_warnings: 0, n_failed: 0, error: None };
    if let Some(file) = file {
        if args.from_server || args.recipient.is_some() {
            let message = "--from-server and --recipient don't apply to a profile file";
            return Err(ClientError::usage(message, "write ALIAS/SHARE instead of the file"));
        }
        for table in &mut args.table {
            *table = crate::share::names::with_slash(table, "");
        }
        let profile = read_profile(&file)?;
        let options = options(&args, None, &context.trust)?;
        examine(&profile, &options, &mut |finding| printer.print(finding)).await;
    } else {
        let (name, _) =
            parse_share(&args.words, 0, "share doctor ALIAS/SHARE, or share doctor PROFILE-FILE")?;
        crate::share::names::replace_paths(&mut args.table, &name, context).await?;
        printer.alias = Some(name.alias.clone());
        check_share(&args, &name, context, &mut printer).await?;
    }
    printer.finish(args.strict)
}

async fn check_share(
    args: &DoctorArgs,
    name: &ShareName,
    context: &Context,
    printer: &mut Printer,
) -> Result<(), ClientError> {
    let store = context.api(&name.alias)?;
    if args.from_server {
        let request = DoctorRequest {
            tables: args.table.clone(),
            recipient: args.recipient.clone(),
            only_partitions: false,
        };
        let report = store.call(&api::RUN_DOCTOR, [&name.share], &request).await?;
        report.findings.into_iter().for_each(|finding| printer.print(finding));
        return Ok(());
    }
    let mut trust = context.trust.clone();
    trust.ca_file = trust.ca_file.or(crate::alias_of(&name.alias)?.ca_file);
    let options = options(args, Some(&name.share), &trust)?;
    let description = TOKEN_DESCRIPTION.to_owned();
    let expires = Some(format!("{}s", TOKEN_TTL.as_secs()));
    let (id, profile) = if let Some(recipient) = &args.recipient {
        let request = api::RecipientTokenRequest { description, expires, ..Default::default() };
        let issued = store.call(&api::CREATE_RECIPIENT_TOKEN, [recipient], &request).await?;
        (issued.token_id, issued.profile.unwrap_or_default())
    } else {
        let request = api::TokenRequest { description, expires, ..Default::default() };
        let issued = store.call(&api::CREATE_TOKEN, [&name.share], &request).await?;
        (issued.token_id, issued.profile)
    };
    let _token = TemporaryToken { id, alias: &name.alias, context };
    let profile = serde_json::to_value(profile)
        .map_err(|error| error.to_string())
        .and_then(Profile::from_json);
    let profile = profile.map_err(|why| ClientError::malformed("the server's profile", why))?;
    examine(
        &profile.temporary().of_recipient(args.recipient.is_some()),
        &options,
        &mut |finding| printer.print(finding),
    )
    .await;
    let request =
        DoctorRequest { tables: args.table.clone(), recipient: None, only_partitions: true };
    match store.call(&api::RUN_DOCTOR, [&name.share], &request).await {
        Ok(report) => report.findings.into_iter().for_each(|finding| printer.print(finding)),
        // The other checks need fewer rights, and their results stand.
        Err(error) => printer.print(Finding {
            check: "partitions".to_owned(),
            subject: name.share.clone(),
            result: CheckResult::Skipped,
            message: error.to_string(),
            remedy: None,
            diagnostics: Vec::new(),
        }),
    }
    Ok(())
}

fn options(args: &DoctorArgs, share: Option<&str>, trust: &Trust) -> Result<Options, ClientError> {
    Ok(Options {
        authorities: lakeport_http::read_authorities(trust.ca_file.as_deref())?,
        insecure: trust.insecure,
        share: share.map(str::to_owned),
        tables: args.table.clone(),
        time_limit: TIME_MAX,
    })
}

fn read_profile(file: &Path) -> Result<Profile, ClientError> {
    let path = file.display().to_string();
    let mut content = Vec::new();
    let read = std::fs::File::open(file)
        .and_then(|file| file.take(PROFILE_BYTES_MAX).read_to_end(&mut content));
    read.map_err(|error| ClientError::local(path.clone(), error))?;
    let json = serde_json::from_slice(&content).map_err(|error| format!("it is not JSON: {error}"));
    json.and_then(Profile::from_json).map_err(|message| ClientError::Malformed { path, message })
}

/// Removes a token when it is dropped, which also happens on Ctrl-C.
struct TemporaryToken<'a> {
    id: String,
    alias: &'a str,
    context: &'a Context,
}

impl Drop for TemporaryToken<'_> {
    fn drop(&mut self) {
        let Self { id, alias, context } = &*self;
        // The command's own runtime can't be waited on from within.
        let remove = || {
            let delete = async { context.api(alias)?.get(&api::DELETE_TOKEN, [id]).await };
            crate::block_on(delete).or_else(|error| match error {
                ClientError::Refused { status: 404, .. } => Ok(()),
                error => Err(error),
            })
        };
        if let Ok(Err(error)) = std::thread::scope(|scope| scope.spawn(remove).join()) {
            context.out.warn(Advice::CleanUpFailed, format!(
                "the temporary token was not removed ({error}). It expires within {} minutes; to remove it now, run \
                 `lakeport table share token remove {alias} {id}`",
                TOKEN_TTL.as_secs() / 60
            ));
        }
    }
}

struct Printer {
    out: Output,
    /// Fills the placeholder in remedies.
    alias: Option<String>,
    n_warnings: u64,
    n_failed: u64,
    error: Option<ClientError>,
}

impl Printer {
    fn print(&mut self, mut finding: Finding) {
        self.n_warnings += u64::from(finding.result == CheckResult::Warning);
        self.n_failed += u64::from(finding.result == CheckResult::Failed);
        if let (Some(remedy), Some(alias)) = (&mut finding.remedy, &self.alias) {
            *remedy = remedy.replace("ALIAS", alias);
        }
        if self.out.quiet && !self.out.json && finding.remedy.is_none() {
            return;
        }
        let is_colored = !self.out.no_color && std::io::stdout().is_terminal();
        let printed = self.out.verbatim("Finding", &finding, || text(&finding, is_colored));
        self.error = self.error.take().or(printed.err());
    }

    fn finish(self, is_strict: bool) -> Result<(), ClientError> {
        if let Some(error) = self.error {
            return Err(error);
        }
        let failures = counted(self.n_failed, "failure");
        let summary = format!("{failures}, {}", counted(self.n_warnings, "warning"));
        if self.n_failed > 0 || (is_strict && self.n_warnings > 0) {
            return Err(ClientError::ChecksFailed(summary));
        }
        self.out.note(&summary);
        Ok(())
    }
}

fn text(finding: &Finding, is_colored: bool) -> String {
    let Finding { check, subject, result, message, remedy, .. } = finding;
    let color = match result {
        CheckResult::Ok => "32",
        CheckResult::Warning => "33",
        CheckResult::Failed => "1;31",
        CheckResult::Skipped | CheckResult::Other(_) => "2",
    };
    let result = format!("{:<8}", result.as_str());
    let result = if is_colored { format!("\x1b[{color}m{result}\x1b[0m") } else { result };
    let subject = if subject.is_empty() { String::new() } else { format!("{subject}: ") };
    let remedy = remedy.as_ref().map(|remedy| format!("\n{:INDENT$}fix: {remedy}", ""));
    let details = format!("{check:<11} {subject}{message}{}", remedy.unwrap_or_default());
    format!("{result} {}", crate::output::printable(&details))
}
