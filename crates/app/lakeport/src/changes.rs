//! Gives `--dry-run` to the commands that change access, and `--if-revision` to those that change an object.

use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use lakeport_cli::ChangeOptions;

/// Not `dry_run`: commands such as `apply` and `table import` implement that flag themselves.
const PLAN: &str = "plan";
const IF_REVISION: &str = "if_revision";

/// Nouns, each with some of its verbs.
type Commands = &'static [(&'static str, &'static str)];

/// The commands with a plan. One that does not send its change through the admin API must end a dry run itself.
const PLANNED: Commands = &[
    ("share", "create update sync publish remove"),
    ("share token", "create update remove"),
    ("recipient", "create update remove grant revoke suspend resume"),
    ("recipient token", "create rotate update remove"),
    ("admin user", "create update delete"),
    ("admin group", "create update delete"),
    ("admin key", "create update delete"),
    ("admin policy", "create update delete"),
    ("admin idp openid", "add update enable disable delete"),
    ("admin idp ldap", "add update enable disable remove"),
    ("admin idp ldap policy", "attach detach"),
    ("admin config", "update delete"),
    ("admin prometheus", "generate"),
    ("table", "grant revoke rename"),
    ("table location", "add remove"),
];

/// The commands that depend on an object with a revision, by the kind of that object.
const CONDITIONAL: &[(&str, Commands)] = &[
    ("share", &[("share", "update sync publish remove"), ("share token", "create")]),
    ("recipient", &[("recipient", "update remove grant revoke suspend resume")]),
    ("recipient", &[("recipient token", "create rotate")]),
    ("token", &[("share token", "update remove"), ("recipient token", "update remove")]),
    ("user", &[("admin user", "update delete"), ("admin key", "create")]),
    ("group", &[("admin group", "update delete")]),
    ("key", &[("admin key", "update delete")]),
    ("policy", &[("admin policy", "update delete")]),
    ("provider", &[("admin idp openid", "update enable disable delete")]),
    ("configuration", &[("admin idp ldap", "update enable disable remove")]),
    ("setting", &[("admin config", "update delete")]),
    ("webhook", &[("admin webhook", "add add-kafka remove")]),
    ("quota", &[("admin quota", "set clear")]),
];

fn has(commands: Commands, path: &str) -> bool {
    let path = path.replace("table share", "share");
    let (noun, verb) = path.rsplit_once(' ').unwrap_or(("", &path));
    commands.iter().any(|(own, verbs)| *own == noun && verbs.split(' ').any(|own| own == verb))
}

/// Adds the flags that the command at `path` takes.
pub(crate) fn with_change_options(path: &str, command: Command) -> Command {
    let flag = |id, long| Arg::new(id).long(long).help_heading("Safety options");
    let dry_run = has(PLANNED, path).then(|| {
        let help = "Print how this would change access, and change nothing";
        flag(PLAN, "dry-run").action(ArgAction::SetTrue).help(help)
    });
    let object = CONDITIONAL.iter().find(|(_, commands)| has(commands, path));
    let if_revision = object.map(|(object, _)| {
        let help = format!("Fail unless the {object} has this revision, as `info --json` shows it");
        let flag = flag(IF_REVISION, "if-revision").action(ArgAction::Set).value_name("N");
        flag.value_parser(value_parser!(u64)).help(help)
    });
    command.args(dry_run).args(if_revision)
}

pub(crate) fn change_options(mut matches: &ArgMatches, yes: bool) -> ChangeOptions {
    while let Some((_, inner)) = matches.subcommand() {
        matches = inner;
    }
    ChangeOptions {
        dry_run: matches!(matches.try_get_one::<bool>(PLAN), Ok(Some(true))),
        if_revision: matches.try_get_one::<u64>(IF_REVISION).ok().flatten().copied(),
        yes,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const READING_VERBS: &str = "list info get show describe status preview verify exists search explain watch lookup access history";

    /// The commands that change no permission, credential or share: they read, or work on data or on the cluster.
    const OTHERS: Commands = &[
        ("", "server demo mb rb ls cp cat rm completion"),
        ("recover", "apply"),
        ("alias", "set remove"),
        ("share", "erase-copies activity doctor maintenance"),
        ("table", "create register remove undrop checkpoint config tag mirror mirrors"),
        ("table warehouse", "create remove tag"),
        ("table warehouse maintenance", "set update remove run"),
        ("table maintenance", "set update remove run"),
        ("table namespace", "create update remove"),
        ("table dropped", "release"),
        ("table encrypt", "set clear"),
        ("table view", "create drop"),
        ("admin", "usage heal lb-config erase speedtest"),
        ("admin kms", "create rotate forget recover"),
        ("admin quota", "set clear"),
        ("admin range", "split move cancel"),
        ("admin replication", "add resync pause resume update remove switchover promote rebuild"),
        ("admin webhook", "add add-kafka remove skip skipped"),
        ("admin recovery-window", "set"),
        ("admin restore", "cancel"),
        ("admin audit webhook", "set remove"),
        ("admin lifecycle", "dry-run"),
        ("admin clock", "confirm"),
        ("admin cluster", "expand health groups lead move-vote"),
        ("admin cluster", "rotate-authority rotate-signing-key rotate-sealing-key"),
        ("admin node", "keep zone"),
        ("admin drive", "replace add attach keep remove"),
        ("admin rebuild", "hold release"),
        ("admin job", "stop"),
        ("admin backup", "configure disable create delete survey restore check confirm"),
    ];

    #[test]
    fn every_command_has_a_dry_run_or_is_known_to_leave_access_alone() {
        let mut undecided = Vec::new();
        let _ = crate::cli::map_leaves("", crate::cli::command(), &mut |path, command| {
            let is_decided = command.get_arguments().any(|arg| arg.get_long() == Some("dry-run"))
                || READING_VERBS.split(' ').any(|verb| verb == command.get_name())
                || has(OTHERS, path);
            undecided.extend((!is_decided).then(|| path.to_owned()));
            command
        });
        assert!(undecided.is_empty(), "add to PLANNED or to OTHERS: {undecided:?}");
    }
}
