//! The worker process of an import.

use super::arguments::ALIAS;
use axum::body::Body;
use futures::StreamExt;
use lakeport_worker::{Death, Supervisor, Watch};
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use serde_json::{Map, Value, json};
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;
use std::time::Duration;
use std::{fs, io};
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixListener;
use tokio::process::{Child, ChildStdin, Command};
use tokio::sync::oneshot;
use tokio::time::timeout;

const TEMPORARY_FILE_BYTES_MAX: u64 = 4 << 30;
const OUTPUT_BYTES_MAX: u64 = 32 << 20;
const UPLOAD_SILENCE_MAX: Duration = Duration::from_secs(60);

/// The fields are dropped in this order. The process is killed before its input ends, or it would import a part of the file.
pub(super) struct Process {
    child: Child,
    input: Option<ChildStdin>,
    watch: Watch,
    limit_bytes: u64,
    _folder: TempDir,
}

/// In the form of the command's errors. It may have committed before it was stopped.
pub(super) fn failure(cause: &dyn std::fmt::Display) -> Value {
    json!({"status": "error", "error": {
        "code": "OutcomeUnknown",
        "message": format!("the command was stopped: {cause}"),
        "remedy": "look at the table's Snapshots before you repeat it; the command line has no limits of size or time",
    }})
}

impl Process {
    /// Also returns the socket that it connects to.
    pub(super) fn spawn(arguments: &[String]) -> io::Result<(Self, UnixListener)> {
        let folder = tempfile::Builder::new()
            .prefix("lakeport-import-")
            .permissions(fs::Permissions::from_mode(0o700))
            .tempdir()?;
        let home = folder.path();
        let opened = fs::File::open(&folder)?;
        // A socket's path has at most 107 bytes, which `TMPDIR` may exceed.
        let socket = UnixListener::bind(format!("/proc/self/fd/{}/socket", opened.as_raw_fd()))?;
        let aliases = json!({"version": 1, "aliases": {ALIAS: {"url": "http://localhost", "accessKey": "", "secretKey": ""}}});
        fs::create_dir(home.join("lakeport"))?;
        fs::write(home.join("lakeport/aliases.json"), aliases.to_string())?;
        let supervisor = Supervisor::installed().ok_or(io::ErrorKind::Unsupported)?;
        let limit_bytes = supervisor.limits.limit_bytes;
        let mut child = Command::from(lakeport_worker::command(limit_bytes))
            .args(["--json", "--unix-socket=socket", "table"])
            .args(arguments)
            .envs([("XDG_CONFIG_HOME", home), ("TMPDIR", home)])
            .current_dir(home)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        // It gets no byte of a file before `run`.
        let id = child.id().ok_or(io::ErrorKind::NotFound)?;
        let watch = supervisor.watch(id)?;
        let pid = id.try_into().ok().and_then(Pid::from_raw).ok_or(io::ErrorKind::NotFound)?;
        let own = rustix::process::getrlimit(Resource::Fsize).maximum;
        let limit = Some(own.unwrap_or(u64::MAX).min(TEMPORARY_FILE_BYTES_MAX));
        prlimit(Some(pid), Resource::Fsize, Rlimit { current: limit, maximum: limit })?;
        lakeport_worker::demote(Some(pid));
        let input = child.stdin.take();
        Ok((Self { child, input, watch, limit_bytes, _folder: folder }, socket))
    }

    /// Returns the command's result, with what it printed for people as `messages`.
    pub(super) async fn run(
        mut self,
        body: Body,
        size: u64,
        uploaded: oneshot::Sender<()>,
    ) -> Value {
        let stdout = read(self.child.stdout.take());
        let stderr = read(self.child.stderr.take());
        let feed = async {
            self.feed(body, size).await?;
            let _ = uploaded.send(());
            self.child.wait().await
        };
        let (status, stdout, stderr) = match tokio::try_join!(feed, stdout, stderr) {
            Ok(ended) => ended,
            Err(error) => return failure(&error),
        };
        let Some(mut result) = result_in(&stdout) else {
            let limit = self.limit_bytes >> 20;
            return failure(&match Death::of(status, self.watch.has_exceeded_limit()) {
                Death::Memory => {
                    format!("the file needs more than the {limit} MiB of --worker-memory")
                }
                Death::Crash(_) => {
                    format!(
                        "the file is damaged, or needs far more than the {limit} MiB of --worker-memory ({status})"
                    )
                }
                Death::Interrupted(_) => {
                    format!("the file may need more than 4 GiB of temporary space ({status})")
                }
            });
        };
        result.insert("messages".to_owned(), String::from_utf8_lossy(&stderr).lines().collect());
        result.into()
    }

    async fn feed(&mut self, body: Body, size: u64) -> io::Result<()> {
        let mut pieces = body.into_data_stream();
        let mut received = 0;
        while let Ok(Some(Ok(piece))) = timeout(UPLOAD_SILENCE_MAX, pieces.next()).await {
            received += piece.len() as u64;
            if let Some(input) = &mut self.input {
                match input.write_all(&piece).await {
                    // It has ended with an error, which the browser reads only after its upload.
                    Err(error) if error.kind() == io::ErrorKind::BrokenPipe => self.input = None,
                    written => written?,
                }
            }
        }
        if received != size {
            return Err(io::Error::other("the upload is incomplete"));
        }
        self.input = None;
        Ok(())
    }
}

/// The last line of the command's output, unless it was stopped after a line about its progress.
fn result_in(stdout: &[u8]) -> Option<Map<String, Value>> {
    let last = stdout.trim_ascii_end().rsplit(|byte| *byte == b'\n').next()?;
    let result: Map<String, Value> = serde_json::from_slice(last).ok()?;
    result.get("kind").is_none_or(|kind| kind != "Progress").then_some(result)
}

async fn read(pipe: Option<impl AsyncRead + Unpin>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    pipe.ok_or(io::ErrorKind::NotFound)?.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes).await?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_result_follows_the_progress_of_a_long_import() {
        let progress = "{\"kind\":\"Progress\"}\n";
        let output = format!("{progress}{progress}{{\"kind\":\"TableImported\",\"rows\":3}}\n");
        assert_eq!(result_in(output.as_bytes()).unwrap()["rows"], 3);
        assert_eq!((result_in(progress.as_bytes()), result_in(b"")), (None, None));
    }
}
