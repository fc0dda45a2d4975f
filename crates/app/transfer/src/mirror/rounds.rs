//! The rounds of one table, and what is printed of them.

use super::Mirror;
use async_trait::async_trait;
use lakeport_client::ClientError;
use lakeport_types::format_size as human_bytes;
use serde::Serialize;
use serde_json::json;
use std::cell::Cell;
use std::pin::pin;
use std::time::{Duration, Instant};

const PROGRESS_EVERY: Duration = Duration::from_secs(10);

#[async_trait(?Send)]
pub(super) trait Table {
    /// Copies the commits that the source has now.
    async fn catch_up(&mut self, round: &Round) -> Result<(), ClientError>;

    /// Deletes the files that the source has deleted. Called only right after a successful [`Self::catch_up`].
    async fn vacuum(&mut self, round: &Round) -> Result<(), ClientError>;
}

/// What a round has done so far.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Round {
    pub(super) commits: Cell<u64>,
    pub(super) files: Cell<u64>,
    pub(super) bytes: Cell<u64>,
    pub(super) deleted_files: Cell<u64>,
    pub(super) pending_files: Cell<usize>,
    /// When the source got the oldest commit that a mirrored table lacked.
    #[serde(skip)]
    pub(super) behind_since_ms: Cell<Option<u64>>,
    /// Whether a commit has told of a vacuum.
    #[serde(skip)]
    pub(super) saw_vacuum: Cell<bool>,
}

/// Why a table can't be followed any more.
#[derive(Clone, Copy)]
pub(super) enum Stop {
    Rebuilt,
    Missed,
    LocalWrite,
    Outside,
}

impl Stop {
    const CODES: [&str; 4] = ["SourceRebuilt", "LogMissed", "LocalWrite", "FileOutsideTable"];

    pub(super) fn because(self, detail: &str) -> ClientError {
        let again = "to start over, delete the copy with `lakeport table remove --purge`, mirror it again, and have recipients restart their streams";
        let (what, remedy) = match self {
            Self::Rebuilt => ("the source's table was rebuilt or rolled back", again),
            Self::Missed => ("the source has cleaned up commits that were not mirrored yet", again),
            Self::LocalWrite => (
                "the table here has content that is not from the source",
                "if writers have switched to it, stop mirroring it; otherwise mirror to another place, or discard it with `lakeport table remove --purge`",
            ),
            Self::Outside => (
                "the source names a file that can't be mirrored",
                "a Delta table needs relative paths, and an Iceberg table all files in its location, in a bucket with the warehouse's name",
            ),
        };
        ClientError::refused(409, Self::CODES[self as usize], &format!("{what}: {detail}"))
            .with_remedy(remedy)
    }
}

/// Runs one round, or with `--follow` rounds until the table is stopped. Returns whether it is current.
pub(super) async fn follow(
    mirror: &Mirror<'_>,
    name: String,
    mut table: Box<dyn Table + '_>,
) -> Result<bool, ClientError> {
    let args = mirror.args;
    let mut vacuum_at = Instant::now();
    let mut was_current = false;
    loop {
        let turn = mirror.rounds.acquire().await;
        let round = Round::default();
        let mut work = pin!(async {
            table.catch_up(&round).await?;
            if !args.no_vacuum && (round.saw_vacuum.get() || vacuum_at <= Instant::now()) {
                vacuum_at = Instant::now() + args.vacuum_interval;
                table.vacuum(&round).await.map_err(|error| {
                    let message = format!("files that the source has vacuumed may remain: {error}");
                    ClientError::refused(500, "VacuumFailed", &message).with_remedy(
                        "deal with the cause and run the command again, or pass --no-vacuum",
                    )
                })?;
            }
            Ok::<_, ClientError>(())
        });
        let error = loop {
            match tokio::time::timeout(PROGRESS_EVERY, &mut work).await {
                Ok(done) => break done.err(),
                Err(_) => report(mirror, &name, &round, "copying", None)?,
            }
        };
        drop(turn);
        let state = match &error {
            None => "current",
            Some(error) if Stop::CODES.contains(&error.code()) => "stopped",
            Some(_) => "failed",
        };
        if !was_current || error.is_some() || round.commits.get() + round.deleted_files.get() > 0 {
            report(mirror, &name, &round, state, error.as_ref())?;
        }
        was_current = error.is_none();
        if !args.follow || state == "stopped" {
            return Ok(was_current);
        }
        tokio::time::sleep(args.interval).await;
    }
}

/// Reports a folder or namespace whose tables can't be mirrored. The others go on, and the command fails at its end.
pub(super) fn leave_out(
    mirror: &Mirror<'_>,
    name: &str,
    error: &ClientError,
) -> Result<(), ClientError> {
    if !mirror.left_out.borrow_mut().insert(name.to_owned()) {
        return Ok(());
    }
    report(mirror, name, &Round::default(), "failed", Some(error))
}

fn report(
    mirror: &Mirror<'_>,
    name: &str,
    round: &Round,
    state: &str,
    error: Option<&ClientError>,
) -> Result<(), ClientError> {
    let out = mirror.context.out;
    let now_ms = mirror.transfer.target.store().now().0;
    let lag = round
        .behind_since_ms
        .get()
        .map(|since_ms| Duration::from_millis(now_ms.saturating_sub(since_ms)).as_secs_f64());
    let mut object = json!(round);
    (object["table"], object["state"], object["lagSeconds"]) =
        (name.into(), state.into(), lag.into());
    if let Some(error) = error {
        (object["status"], object["error"]) = ("error".into(), error.to_json()["error"].take());
        let text =
            format!("{:<8} {name}: {error}\n{:<8} {}", state.to_uppercase(), "", error.remedy());
        return out.result("MirrorRound", &object, || text.trim_end().to_owned());
    }
    let commits = round.commits.get();
    let files = round.files.get();
    let bytes = human_bytes(round.bytes.get());
    let mut parts = vec![format!("{state:<8} {name}: commits {commits}, files {files} ({bytes})")];
    parts.extend(
        Some(round.pending_files.get()).filter(|n| *n > 0).map(|n| format!("at least {n} to go")),
    );
    parts
        .extend(Some(round.deleted_files.get()).filter(|n| *n > 0).map(|n| format!("deleted {n}")));
    parts.extend(lag.map(|seconds| format!("lag {seconds:.1} s")));
    out.done("MirrorRound", &object, &parts.join(", "))
}
