//! The command line: what can be typed, and which part of the program does it.

use crate::changes::{change_options, with_change_options};
use crate::help::with_unwrapped_examples;
use crate::names::{in_declared_form, with_path_usage};
use clap::error::ErrorKind;
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use lakeport_cli::{self as client, ChangeOptions, ClientError, Context, Output, Trust};
use lakeport_node::{self as server, RecoverArgs, ServerArgs};
use std::ffi::OsString;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

const COMMIT: &str = env!("LAKEPORT_BUILD_COMMIT");
const VERSION: &str = concat!(
    env!("CARGO_PKG_VERSION"),
    " (",
    env!("LAKEPORT_BUILD_COMMIT"),
    ")",
    env!("LAKEPORT_BUILD_NOTE")
);
const IS_DEMO_BUILD: bool = !env!("LAKEPORT_BUILD_NOTE").is_empty();

/// An object store that shares tables: server and client in one binary
#[derive(Parser)]
#[command(
    name = "lakeport",
    version = VERSION,
    before_help = "Examples:
  # From a file to a recipient. To try it on sample tables first, run `lakeport demo`.
  lakeport server ./data
  lakeport alias set here http://localhost:9000 minioadmin minioadmin
  lakeport table warehouse create here/lake
  lakeport table namespace create here/lake/shop
  lakeport table import orders.csv here/lake/shop/orders
  lakeport share create here/sales emea here/lake/shop/orders --columns id,amount
  lakeport recipient create here/acme --share sales
  lakeport share preview here/sales --as acme
  lakeport recipient token create here/acme --expires 90d --activation-link
  lakeport share update here/sales --table emea.orders --all-columns --dry-run",
    after_help = "Exit codes: 0 ok, 1 general, 2 usage, 3 network (try again), 4 authentication or
permission, 5 not found, 6 conflict or precondition, 7 unsupported, 9 a check failed,
130 interrupted."
)]
struct Cli {
    #[command(flatten)]
    global: GlobalArgs,
    /// For the imports of the console
    #[arg(long, hide = true)]
    unix_socket: Option<PathBuf>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Args)]
#[command(next_help_heading = "Global options")]
struct GlobalArgs {
    /// Print one JSON object per line (or set LAKEPORT_JSON=true)
    #[arg(long, global = true)]
    json: bool,
    /// Print results and errors only
    #[arg(long, short, global = true)]
    quiet: bool,
    /// Confirm whatever the command would ask about
    #[arg(long, global = true)]
    yes: bool,
    /// Disable colours (or set NO_COLOR)
    #[arg(long, global = true)]
    no_color: bool,
    /// Skip TLS certificate verification
    #[arg(long, global = true)]
    insecure: bool,
    /// PEM file with additional CA certificates to trust (or set LAKEPORT_CA_FILE)
    #[arg(long, global = true, env = "LAKEPORT_CA_FILE", hide_env = true, value_name = "FILE")]
    ca_file: Option<PathBuf>,
}

#[derive(Subcommand)]
enum Command {
    /// Start a temporary store with sample tables and a share
    Demo(client::demo::DemoArgs),
    /// Run a server
    Server(ServerArgs),
    /// Manage aliases: named servers with their credentials
    Alias(client::alias::AliasArgs),
    /// Import, inspect, correct and maintain tables
    Table(client::table::TableArgs),
    /// Share tables through Delta Sharing; short for `table share`
    Share(client::share::ShareArgs),
    /// Manage recipients of shares: their grants, tokens and address ranges
    Recipient(client::recipient::RecipientArgs),
    /// Make shares and recipients match a YAML file, or export them as one
    Apply(client::apply::ApplyArgs),
    #[command(flatten)]
    Object(client::objects::ObjectCommand),
    /// Administer the cluster, users, keys, policies, settings and drives
    Admin(client::admin::AdminArgs),
    /// Move from another object store
    Migrate(client::migrate::MigrateArgs),
    /// Recover after permanent loss of the metadata quorum
    Recover(RecoverArgs),
    /// Print a shell completion script
    #[command(before_help = "Examples:
  lakeport completion bash > /etc/bash_completion.d/lakeport
  lakeport completion zsh > \"${fpath[1]}/_lakeport\"
  lakeport completion fish > ~/.config/fish/completions/lakeport.fish")]
    Completion {
        /// The shell
        shell: clap_complete::Shell,
    },
}

pub(crate) fn command() -> clap::Command {
    let root = Cli::command().mut_subcommands(crate::verbs::with_standard_verbs);
    map_leaves("", root, &mut |path, leaf| with_path_usage(path, with_change_options(path, leaf)))
}

/// Changes every command that has no subcommands. A path is the words after `lakeport`.
pub(crate) fn map_leaves(
    path: &str,
    command: clap::Command,
    change: &mut dyn FnMut(&str, clap::Command) -> clap::Command,
) -> clap::Command {
    if !command.has_subcommands() {
        return change(path, command);
    }
    command.mut_subcommands(|sub| {
        let path = format!("{path} {}", sub.get_name());
        map_leaves(path.trim_start(), sub, change)
    })
}

fn parse(line: Vec<OsString>) -> Result<(Cli, ChangeOptions), clap::Error> {
    let command = with_unwrapped_examples(command());
    let line = in_declared_form(&command, &line).unwrap_or(line);
    let matches = command.try_get_matches_from(line)?;
    let cli = Cli::from_arg_matches(&matches)?;
    let change = change_options(&matches, cli.global.yes);
    Ok((cli, change))
}

/// Runs the command this process was started with.
pub(crate) fn run() -> ExitCode {
    let (cli, change) = match parse(std::env::args_os().collect()) {
        Ok(parsed) => parsed,
        Err(error) => return refuse(&error),
    };
    let out = Output {
        // Also where it stands among the words of a command that takes any.
        json: cli.global.json || is_json_by_environment() || has_json_word(),
        quiet: cli.global.quiet,
        no_color: cli.global.no_color || is_set("NO_COLOR"),
    };
    let trust = Trust {
        ca_file: cli.global.ca_file,
        insecure: cli.global.insecure,
        unix_socket: cli.unix_socket,
    };
    if IS_DEMO_BUILD && matches!(cli.command, Command::Server(_) | Command::Demo(_)) {
        out.warn(
            client::Advice::UnoptimisedBuild,
            format!("this is lakeport {VERSION}; use `make build`"),
        );
    }
    let context = Context { out, trust, change };
    let code = match cli.command {
        Command::Server(args) => {
            end(server::run(&args.with_ca_file(context.trust.ca_file), COMMIT))
        }
        Command::Recover(args) => end(server::recover(&args, change.yes)),
        Command::Completion { shell } => client::run(out, Box::pin(async { complete(shell) })),
        Command::Alias(args) => client::run(out, client::alias::run(args, &context)),
        Command::Demo(args) => client::run(out, client::demo::run(args, out)),
        Command::Object(command) => client::run(out, client::objects::run(command, &context)),
        Command::Table(args) => client::run(out, client::table::run(args, &context)),
        Command::Recipient(args) => client::run(out, client::recipient::run(args, &context)),
        Command::Apply(args) => client::run(out, client::apply::run(args, &context)),
        Command::Migrate(args) => client::run(out, client::migrate::run(args, &context)),
        Command::Share(args) => client::run(out, client::share::run(args, &context)),
        Command::Admin(args) => {
            client::run(out, client::admin::run(args, &context, &server::LocalRestorer))
        }
    };
    ExitCode::from(code)
}

/// The end of what had a store open.
fn end(done: anyhow::Result<()>) -> ! {
    let Err(error) = done else { server::leave(0) };
    // Nowhere is left to say that stderr is gone.
    let _ = writeln!(std::io::stderr(), "error: {error:#}");
    server::leave(server::code_of(&error))
}

/// Help and version go to stdout and are no errors; the rest is a command nobody can run.
fn refuse(error: &clap::Error) -> ExitCode {
    // Nowhere is left to say that the stream is gone.
    let _ = error.print();
    if matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion) {
        return ExitCode::SUCCESS;
    }
    let is_json = is_json_by_environment() || has_json_word();
    if is_json {
        let text = error.render().to_string();
        let lines: Vec<&str> = text.lines().take_while(|l| !l.is_empty()).map(str::trim).collect();
        let message = lines.join(" ");
        let usage = ClientError::Usage {
            message: message.trim_start_matches("error: ").to_owned(),
            remedy: "see --help for the usage".to_owned(),
        };
        let _ = writeln!(std::io::stdout(), "{}", usage.to_json());
    }
    ExitCode::from(2)
}

fn complete(shell: clap_complete::Shell) -> Result<(), ClientError> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command(), "lakeport", &mut script);
    match std::io::stdout().write_all(&script) {
        Err(e) if e.kind() != std::io::ErrorKind::BrokenPipe => {
            Err(ClientError::Local { what: "standard output".to_owned(), source: e })
        }
        _ => Ok(()),
    }
}

/// Ours, and the one that scripts for `mc` set.
fn is_json_by_environment() -> bool {
    ["LAKEPORT_JSON", "MC_JSON"].iter().any(|name| {
        std::env::var(name).is_ok_and(|value| matches!(value.as_str(), "true" | "1" | "yes" | "on"))
    })
}

fn has_json_word() -> bool {
    std::env::args_os().any(|word| word == "--json")
}

fn is_set(name: &str) -> bool {
    std::env::var_os(name).is_some_and(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(line: &str, is_good: bool) {
        let words = std::iter::once("lakeport").chain(line.split_whitespace());
        let parsed = parse(words.map(OsString::from).collect());
        assert_eq!(parsed.is_ok(), is_good, "{line}: {:?}", parsed.err().map(|e| e.to_string()));
    }

    #[test]
    fn the_definition_is_consistent() {
        command().debug_assert();
    }

    #[test]
    fn what_can_be_listed_can_be_shown_and_removed() {
        let mut nouns: Vec<_> = command().get_subcommands().cloned().collect();
        let mut without_remove = Vec::new();
        while let Some(noun) = nouns.pop() {
            let has = |verb| noun.find_subcommand(verb).is_some();
            assert!(has("info") || !(has("list") || has("remove")), "{noun}");
            if has("list") && !has("remove") {
                without_remove.push(noun.get_name().to_owned());
            }
            nouns.extend(noun.get_subcommands().cloned());
        }
        without_remove.sort();
        // The server deletes these by its own rules, or never.
        assert_eq!(without_remove, ["audit", "job", "kms", "range", "recovery-window", "restore"]);
    }

    /// Words as a shell would make them of an example; a pipe or redirection ends them.
    fn words(line: &str) -> Vec<String> {
        let mut words = Vec::new();
        let mut word = None::<String>;
        let mut is_quoted = false;
        for c in line.chars() {
            match c {
                '"' => {
                    is_quoted = !is_quoted;
                    word.get_or_insert_default();
                }
                '|' | '<' | '>' if !is_quoted => break,
                ' ' if !is_quoted => words.extend(word.take()),
                c => word.get_or_insert_default().push(c),
            }
        }
        words.extend(word);
        words
    }

    fn check_help(path: &str, command: &clap::Command) {
        let text = |styled: Option<&clap::builder::StyledStr>| {
            styled.map(ToString::to_string).unwrap_or_default()
        };
        let help = text(command.get_before_help()) + "\n" + &text(command.get_after_help());
        let examples = text(command.get_before_help());
        assert!(examples.contains("Examples:"), "{path} has no examples");
        let printed = command.clone().term_width(40).render_help().to_string();
        assert!(printed.contains(&examples), "{path}: {printed}");
        for line in help.replace("\\\n", "").lines() {
            let Some((before, example)) = line.split_once("lakeport ") else {
                continue;
            };
            // Only lines that are commands; a pipe may stand in front.
            if !before.trim().is_empty() && !before.ends_with("| ") {
                continue;
            }
            let mut line = vec!["lakeport".to_owned()];
            line.extend(words(example));
            let refused =
                parse(line.iter().map(OsString::from).collect()).err().map(|e| e.to_string());
            assert_eq!(refused, None, "{path}: {example}");
        }
        for sub in command.get_subcommands() {
            check_help(&format!("{path} {}", sub.get_name()), sub);
        }
    }

    #[test]
    fn every_command_has_examples_that_can_be_typed() {
        check_help("lakeport", &with_unwrapped_examples(Cli::command()));
    }

    const GOOD: &[&str] = &[
        "server /data",
        "server /data/d{1...4} --address :9000 --console-address :9001",
        "server /data --index-groups 255",
        "server /data --force-init",
        "server /data --found-new",
        "admin verify a",
        "admin census a",
        "alias set here http://localhost:9000 minioadmin minioadmin",
        "alias set here http://localhost:9000 - -",
        "alias set here http://localhost:9000",
        "alias list --json",
        "table share create a/s HR employees:delta:analytics:employees/ --description x",
        "table share create a s HR employees:delta:analytics:employees/",
        "table share update a/s --add HR:sales:delta:b:p --add HR:x:delta:b:q",
        "table share update a/s --remove HR/sales",
        "table share update a/s --description=",
        "table share info a/s",
        "table share info a s",
        "table share list a",
        "table share ls a",
        "table share remove a/s",
        "table share token create a/s --expires 90d --json",
        "--json table share token list a/s",
        "table share token remove a 238fe2ac-2ed6-4c2d-b7f3-6119049d08ba",
        "table create a/w/n/t --schema {}",
        "table create a w n t --schema {} -a k=v --attr l=w -p",
        "table warehouse create a w -p",
        "table warehouse create a/w --upgrade-existing",
        "table warehouse ls a",
        "table warehouse remove a w --purge --force",
        "table namespace create a w n --attr k=v",
        "table namespace list a w",
        "table namespace update a/w/n --set k=v --remove l",
        "table namespace delete a w n",
        "table import x.parquet a/w/n/t",
        "table import x.csv y.csv a/b/p/q --format delta --delimiter ;",
        "table import a w n t x.csv.gz --type id=long --type p=decimal(9,2) --delimiter \\t",
        "table ls a w n --json",
        "table show a/w/n/t",
        "table rename a w n t u --to-namespace m",
        "table register a w n t -l s3://w/t/metadata/1.json",
        "table remove a w n t --purge",
        "table undrop a/w/n/t --to-name u --to-namespace m",
        "table dropped ls a/w",
        "table dropped release a w n t --force",
        "table view create a w n v --sql SELECT",
        "table view exists a/w/n/v",
        "table config a w --spark",
        "table config a/w --duckdb --json",
        "table maintenance get a/w/n/t",
        "table maintenance set a/w/n/t --type icebergSnapshotManagement --max-age-hours 9 --min-snapshots 2",
        "table maintenance update a w n t --type icebergsnapshotmanagement --status disabled",
        "table maintenance set a/w/n/t --type icebergCompaction --target-file-size-mb 256",
        "table maintenance run a/w/n/t --type icebergCompaction",
        "table warehouse maintenance info a w --type files",
        "table optimize a/b/t a/b/u --target-file-size-mb 64 --dry-run",
        "table checkpoint a/b/t --json",
        "table vacuum a/b/t --retain 2d --yes --force --uncommitted",
        "table tag set a w k=v",
        "table warehouse tag set a/w k=v --anything",
        "table replicate resync open a --anything",
        "admin info a",
        "admin user create a alice --policy p --policy q",
        "admin user update a alice --disable",
        "admin key create a alice --secret-file -",
        "admin key update a AK --enable",
        "admin policy create a p -",
        "admin idp openid add a sso config_url=https://x client_id=y allowed_policies=*",
        "admin idp openid ls a",
        "admin idp openid rm a sso",
        "admin config set a k v",
        "admin config reset a k",
        "admin heal a --wait",
        "admin drive replace a x",
        "admin job list a",
        "admin job get a 7-3 --wait",
        "admin job watch a 7-3",
        "admin job stop a 7-3",
        "admin node list a",
        "admin node info a 3",
        "admin node drain a 3",
        "admin node drain a 3 --dry-run --force --json",
        "admin node drain a 3 --yes --wait --force --json",
        "admin node lost a 3 --yes",
        "admin node keep a 3",
        "admin drive add a 3 /mnt/d5",
        "admin drive drain a x --wait",
        "admin drive lost a x --yes",
        "admin drive keep a x",
        "admin drive remove a x",
        "admin cluster info a --watch",
        "admin cluster expand a",
        "admin cluster expand a --apply",
        "admin cluster health a --maintenance --json",
        "admin cluster groups a",
        "admin cluster lead a control 3",
        "admin cluster move-vote a 4 1 5",
        "admin lb-config haproxy a",
        "admin lb-config nginx a --address :8080 --certificate lake.pem --tls-name lake.example.net",
        "completion fish",
    ];

    const BAD: &[&str] = &[
        "",
        "server",
        "server /data --index-groups 0",
        "server /data --index-groups 256",
        "alias",
        "alias set here",
        "table share create",
        "table share info a/s t u",
        "table share token create a/s --expires",
        "table create a/w/n/t",
        "table import a/w/n/t",
        "table import x a/w/n/t --format hudi",
        "table import x.csv a/w/n/t --delimiter ;;",
        "table warehouse create a w n",
        "table rename a/w/n/t",
        "table register a/w/n/t",
        "table remove a/w/n/t --force",
        "table config a/w",
        "table config a/w --spark --trino",
        "table view create a/w/n/v",
        "table maintenance set a/w/n/t --max-age-hours 9",
        "table maintenance update a/w/n/t --type files --status on",
        "table maintenance run a/w/n/t",
        "table optimize",
        "table optimize a/b/t --target-file-size-mb 0",
        "table vacuum a/b/t --retain soon",
        "admin user update a alice --enable --disable",
        "admin user update a alice --policy p --no-policy",
        "admin key update a AK",
        "admin idp openid update a sso",
        "admin node drain a",
        "admin node keep a 3 --wait",
        "admin job stop a",
        "admin drive add a /mnt/d5",
        "admin cluster expand",
        "admin cluster lead a control",
        "admin user create a/alice bob",
        "admin user list a --dry-run",
        "share update a/s --rule --table s/t --row-filter x",
        "completion tcsh",
        "nonsense",
    ];

    #[test]
    fn command_lines() {
        for good in GOOD {
            check(good, true);
        }
        for bad in BAD {
            check(bad, false);
        }
    }
}
