//! The backup commands that work on the drives of a stopped node.

use super::archive::open_location;
use super::{KeyArgs, S3Args};
use crate::admin::list_text;
use crate::{ClientError, Context, Output};
use clap::Args;
use lakeport_backup::restore::{NewDrives, Report, Request, Restorer, StoppedNode, Survey};
use lakeport_backup::{BackupId, print_time};
use lakeport_types::TimestampMs;
use rustix::fs::{FileType, Mode, fchmod, fstat};
use serde_json::json;
use std::path::{Path, PathBuf};

const NEW_DRIVES: &str = "new drives have no shards and no audit log: objects above 16 KiB are lost, and locks and erasures \
                          since the backup are undone";

#[derive(Args)]
pub(super) struct NodeArgs {
    /// Drive directories of this node; {1...4} is a range
    #[arg(required = true, value_name = "DRIVE")]
    drives: Vec<String>,
    /// The server's --meta-dir, if it has one (repeatable)
    #[arg(long, env = "LAKEPORT_META_DIR", value_name = "DIR", value_delimiter = ',')]
    meta_dir: Vec<PathBuf>,
}

#[derive(Args)]
#[command(
    before_help = "Examples:
  lakeport admin backup restore /mnt/backup /mnt/d{1...4} --key-file backup.key
  lakeport admin backup restore /mnt/backup /mnt/d{1...4} --key-file backup.key --yes
  lakeport admin backup restore /mnt/backup /mnt/d{1...4} --key-file backup.key --survey node1.json node2.json node3.json --yes
  lakeport admin backup restore /mnt/backup /mnt/d{1...4} --key-file backup.key --new-drives --yes",
    after_help = "Stop all nodes, and run this as the server's user. For a cluster, run `survey` on every node first, \
                  then `restore` on every node with the same backup and all surveys. See docs/operations/backup.md."
)]
pub(super) struct RestoreArgs {
    /// Folder of the backups, or s3://BUCKET/PREFIX
    location: String,
    #[command(flatten)]
    node: NodeArgs,
    #[command(flatten)]
    key: KeyArgs,
    /// Backup ID (default: the newest of the drives' store)
    #[arg(long)]
    id: Option<String>,
    /// Output of `survey` from every node of a cluster, including this one
    #[arg(long, num_args = 1.., value_name = "FILE")]
    survey: Vec<PathBuf>,
    /// Restore although nodes of the backup have no survey
    #[arg(long)]
    allow_missing_nodes: bool,
    /// Discard metadata that is still on the nodes
    #[arg(long)]
    overwrite_metadata: bool,
    /// Only list the revocations and locks since the backup; by default they are repeated
    #[arg(long)]
    no_replay: bool,
    /// Restore onto empty drives, after all drives of the store were lost; objects above 16 KiB stay lost
    #[arg(long, conflicts_with = "survey")]
    new_drives: bool,
    /// With --new-drives in a cluster: the node of the backup that this machine replaces
    #[arg(long = "node", value_name = "ID", requires = "new_drives")]
    replaces: Option<u64>,
    #[command(flatten)]
    s3: S3Args,
}

impl From<NodeArgs> for StoppedNode {
    fn from(args: NodeArgs) -> Self {
        Self { drives: args.drives, meta_dirs: args.meta_dir }
    }
}

pub(super) async fn survey(
    node: NodeArgs,
    context: &Context,
    restorer: &dyn Restorer,
) -> Result<(), ClientError> {
    let survey = restorer.survey(&node.into()).await?;
    // The survey has audit records. Only the owner of the file can change its mode.
    let stdout = std::io::stdout();
    if fstat(&stdout).is_ok_and(|found| FileType::from_raw_mode(found.st_mode).is_file()) {
        let _ = fchmod(&stdout, Mode::RUSR | Mode::WUSR);
    }
    let out = Output { json: true, ..context.out };
    out.result("Survey", &survey, String::new)
}

pub(super) async fn restore(
    args: RestoreArgs,
    context: &Context,
    restorer: &dyn Restorer,
) -> Result<(), ClientError> {
    let is_applied = context.change.yes;
    let mut request = Request {
        key: args.key.read()?,
        id: args.id.as_deref().map(BackupId::parse).transpose()?,
        surveys: args.survey.iter().map(|path| read_survey(path)).collect::<Result<_, _>>()?,
        repository: open_location(&args.location, args.s3, context)?,
        node: args.node.into(),
        overwrite_metadata: args.overwrite_metadata,
        allow_missing_nodes: args.allow_missing_nodes,
        replay: !args.no_replay,
        apply: is_applied,
    };
    if args.new_drives {
        let new = restorer.format(&request, args.replaces).await?;
        if !is_applied || new.nodes.len() > 1 {
            return context.out.result("NewDrives", &new, || new_drives_text(&new, is_applied));
        }
        request.id = Some(new.backup);
    }
    let is_cluster = request.surveys.len() > 1;
    let report = restorer.restore(request).await?;
    let mut consequences = consequences(&report, !args.no_replay);
    consequences.extend(args.new_drives.then(|| NEW_DRIVES.to_owned()));
    let object = json!({
        "consequences": consequences,
        "applied": is_applied,
        "backup": report.backup,
        "plan": report.plan,
        "node": report.node,
        "findings": report.findings,
        "replay": !args.no_replay,
        "restrictions": report.replayed.restrictions,
        "auditGaps": report.replayed.gaps,
    });
    context.out.result("Restore", &object, || {
        report_text(&report, &consequences, is_applied, is_cluster, !args.no_replay)
    })
}

fn new_drives_text(new: &NewDrives, is_applied: bool) -> String {
    let mut lines = vec![
        format!("Backup: {}", new.backup),
        format!("Node: {} of {}", new.node, list_text(&new.nodes)),
    ];
    let drives = new.drives.iter();
    lines.extend(drives.map(|(path, id)| format!("New drive: {} as {id}", path.display())));
    lines.push(format!("Consequence: {NEW_DRIVES}"));
    lines.push(if is_applied {
"Formatted. Do the same on the other nodes. Then run `survey` on each, and `restore` with --survey in place \
                 of --new-drives and --node."
            .to_owned()
} else {
"Nothing was changed. Add --yes to format the drives.".to_owned()
});
    lines.join("\n")
}

fn read_survey(path: &Path) -> Result<Survey, ClientError> {
    let name = path.display().to_string();
    let file = std::fs::File::open(path).map_err(|error| ClientError::local(&name, error))?;
    serde_json::from_reader(std::io::BufReader::new(file)).map_err(|error| {
        let message = format!("not the output of `lakeport admin backup survey`: {error}");
        ClientError::malformed(name, message)
    })
}

fn report_text(
    report: &Report,
    consequences: &[String],
    is_applied: bool,
    is_cluster: bool,
    replays: bool,
) -> String {
    let backup = &report.backup;
    let found = &report.findings;
    let mut lines = vec![
        format!("Backup: {} of {}", backup.id, print_time(TimestampMs(backup.created_ms))),
        format!(
            "Contents: {} buckets, {} object versions, {} Iceberg tables and views, {} shares",
            found.buckets, backup.objects, found.tables, found.shares
        ),
    ];
    if is_cluster {
        lines.push(format!("Node: {}", report.node));
        lines.push(format!("Plan: {} (must be the same on every node)", report.plan));
    }
    if !found.added_nodes.is_empty() {
        lines.push(format!("Nodes added since: {}", list_text(&found.added_nodes)));
    }
    if !found.added_drives.is_empty() {
        lines.push(format!("Drives added since: {}", found.added_drives.join(", ")));
    }
    if found.moved_positions > 0 {
        lines.push(format!("Positions moved since: {}", found.moved_positions));
    }
    for one in &report.replayed.restrictions {
        let label = match (one.repeatable && replays, is_applied) {
            (true, true) => "Repeated",
            (true, false) => "To be repeated",
            (false, _) => "NOT repeated",
        };
        // Object keys and paths are a client's text.
        let line = format!("{label}: {} {}: {}", one.object, one.name, one.change);
        lines.push(line.replace(char::is_control, "?"));
    }
    lines.extend(consequences.iter().map(|line| format!("Consequence: {line}")));
    let next = "run `lakeport admin backup check ALIAS` and `lakeport admin backup confirm ALIAS`";
    lines.push(match (is_applied, is_cluster) {
        (false, _) => "Nothing was changed. Add --yes to restore.".to_owned(),
        (true, false) => format!("Restored. Start the server, then {next}."),
        (true, true) => {
            format!("Restored this node. Restore the others and start all of them, then {next}.")
        }
    });
    lines.join("\n")
}

/// What `--yes` accepts.
fn consequences(report: &Report, replays: bool) -> Vec<String> {
    let replayed = &report.replayed;
    let found = &report.findings;
    let all = replayed.restrictions.iter();
    let n_undone = all.filter(|one| !(one.repeatable && replays)).count();
    let mut lines = vec![match (n_undone, replays) {
        (0, true) => "all later writes and deletes are undone. Revocations, legal holds and retention are repeated as far as \
                      the audit log has them"
            .to_owned(),
        _ => format!(
            "all later writes and deletes are undone, and {n_undone} listed revocations or locks: repeat those before \
             clients can reach the store"
        ),
    }];
    let gaps = replayed.gaps.iter();
    lines.extend(
        gaps.map(|gap| format!("revocations or locks may be missing from the list: {gap}")),
    );
    if !found.missing_nodes.is_empty() {
        let nodes = list_text(&found.missing_nodes);
        lines.push(format!("nodes without a survey stay down: {nodes}. Give them up with `lakeport admin node lost`"));
    }
    if !found.missing_drives.is_empty() {
        let drives = found.missing_drives.join(", ");
        lines.push(format!(
            "drives of the backup were not found: {drives}. Mount them, or later run `lakeport admin drive replace` or `lost`"
        ));
    }
    if !found.unknown_placement_groups.is_empty() {
        let text = "the cluster was expanded after the backup: objects that were re-encoded since are lost. Prefer a newer backup";
        lines.push(text.to_owned());
    }
    lines
}
