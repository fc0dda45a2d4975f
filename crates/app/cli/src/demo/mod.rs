//! `lakeport demo`: a temporary store with sample tables and a share. It runs the commands that a user would type.

mod samples;

use crate::Task;
use crate::{ClientError, Output};
use clap::Args;
use lakeport_env::{Randomness, SystemRandom};
use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};
use serde_json::{Value, json};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::net::TcpListener;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};

/// Far above what a start takes.
const START_TIME: Duration = Duration::from_secs(120);
const DEFAULT_CREDENTIAL: &str = "minioadmin";

const STEPS: [&str; 7] = [
    "table warehouse create demo/lake",
    "table namespace create demo/lake/sales",
    "table import customers.csv demo/lake/sales/customers",
    "mb demo/analytics",
    "table import orders.csv demo/analytics/orders --format delta --type total=decimal(12,2)",
    "share create demo/sales retail orders:delta:analytics:orders",
    "share update demo/sales --add retail:customers:iceberg:lake:sales:customers",
];

/// Start a temporary store with sample tables and a share
#[derive(Args)]
#[command(
    before_help = "Examples:\n  lakeport demo\n  lakeport demo --address :9000 --profile demo.share",
    after_help = "The store runs until Ctrl-C, and its data is then deleted. Your aliases are not changed."
)]
pub struct DemoArgs {
    /// Listen address of the APIs (default: 127.0.0.1:9000, or a free port). Other machines get generated credentials
    #[arg(long, value_name = "HOST:PORT")]
    address: Option<String>,
    /// Listen address of the web console (default: port 9001, or a free port)
    #[arg(long, value_name = "HOST:PORT")]
    console_address: Option<String>,
    /// Where to write the recipient's profile (default: the temporary folder)
    #[arg(long, value_name = "FILE")]
    profile: Option<PathBuf>,
}

struct Demo {
    home: tempfile::TempDir,
    program: PathBuf,
    access_key: String,
    secret_key: String,
}

fn failed(what: &'static str) -> impl Fn(io::Error) -> ClientError {
    move |error| ClientError::local(what, error)
}

/// `wanted` if it is free.
fn free_port(wanted: u16) -> Result<u16, ClientError> {
    let listener =
        TcpListener::bind(("127.0.0.1", wanted)).or_else(|_| TcpListener::bind(("127.0.0.1", 0)));
    Ok(listener
        .and_then(|listener| listener.local_addr())
        .map_err(failed("finding a free port"))?
        .port())
}

pub fn run(args: DemoArgs, out: Output) -> Task<'static> {
    Box::pin(async move {
        let address = match args.address {
            Some(address) => address,
            None => format!("127.0.0.1:{}", free_port(9000)?),
        };
        let console = match args.console_address {
            Some(address) => address,
            None => format!(":{}", free_port(9001)?),
        };
        let is_local = address.starts_with("127.0.0.1:") || address.starts_with("localhost:");
        let credential = || {
            if is_local {
                DEFAULT_CREDENTIAL.to_owned()
            } else {
                format!("{:016x}", SystemRandom.next_u64())
            }
        };
        let demo = Demo {
            home: tempfile::Builder::new()
                .prefix("lakeport-demo-")
                .tempdir()
                .map_err(failed("the temporary folder"))?,
            program: std::env::current_exe().map_err(failed("the path of this program"))?,
            access_key: credential(),
            secret_key: credential(),
        };
        let mut terminated = signal(SignalKind::terminate()).map_err(failed("signals"))?;
        let mut hung_up = signal(SignalKind::hangup()).map_err(failed("signals"))?;
        out.note(&format!("Starting a store of four drives in {}", demo.home.path().display()));
        let mut server = demo.start(&address, &console)?;
        let serve = async {
            let started = timeout(START_TIME, demo.started()).await;
            let (endpoint, console) = started.map_err(|_| demo.server_error())?;
            let profile = args.profile.unwrap_or_else(|| demo.path("demo.share"));
            demo.fill(&endpoint, &profile, out).await?;
            demo.print(&endpoint, console.as_deref(), &profile, out)?;
            std::future::pending().await
        };
        let result = tokio::select! {
            biased;
            _ = tokio::signal::ctrl_c() => Ok(()),
            _ = terminated.recv() => Ok(()),
            _ = hung_up.recv() => Ok(()),
            _ = server.wait() => Err(demo.server_error()),
            result = serve => result,
        };
        // Nothing of it is kept, so it need not stop gracefully. This does not await, or Ctrl-C would end it as a failure.
        let _ = server.start_kill();
        if let Some(pid) = server.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            let _ = waitid(WaitId::Pid(pid), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT);
        }
        result
    })
}

impl Demo {
    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    /// This program, with nothing of the user's configuration.
    fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
        for name in names.filter(|name| {
            ["LAKEPORT_", "MINIO_", "MC_"].iter().any(|prefix| name.starts_with(prefix))
        }) {
            command.env_remove(name);
        }
        command.current_dir(self.home.path()).stdin(Stdio::null()).kill_on_drop(true);
        command
            .env("XDG_CONFIG_HOME", self.path("config"))
            .env("XDG_STATE_HOME", self.path("state"));
        command
    }

    fn start(&self, address: &str, console: &str) -> Result<Child, ClientError> {
        let log = File::create(self.path("server.log")).map_err(failed("the server's log"))?;
        let mut server = self.command();
        server.args(["server", "d{1...4}", "--allow-folders", "--log-format", "json"]);
        server.args(["--address", address, "--console-address", console]);
        server
            .env("LAKEPORT_ROOT_USER", &self.access_key)
            .env("LAKEPORT_ROOT_PASSWORD", &self.secret_key);
        server.stdout(Stdio::null()).stderr(log).spawn().map_err(failed("starting the server"))
    }

    fn log(&self) -> String {
        fs::read_to_string(self.path("server.log")).unwrap_or_default()
    }

    fn server_error(&self) -> ClientError {
        let log = self.log();
        let message = log
            .split_once("\nerror: ")
            .map_or_else(|| log.lines().last().unwrap_or_default(), |(_, error)| error);
        ClientError::job_failed("the server", message.trim())
    }

    /// Waits for the URLs of the APIs and of the console.
    async fn started(&self) -> (String, Option<String>) {
        loop {
            let log = self.log();
            let mut events =
                log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
            if let Some(up) = events.find(|event| event["message"] == "lakeport is up") {
                return (
                    up["endpoint"].as_str().unwrap_or_default().to_owned(),
                    up["console"].as_str().map(str::to_owned),
                );
            }
            sleep(Duration::from_millis(50)).await;
        }
    }

    async fn call(&self, line: &str) -> Result<Vec<u8>, ClientError> {
        let output = self
            .command()
            .args(line.split(' '))
            .output()
            .await
            .map_err(failed("running a command"))?;
        if output.status.success() {
            return Ok(output.stdout);
        }
        let message = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        Err(ClientError::job_failed("setting up the demo", message))
    }

    async fn fill(&self, endpoint: &str, profile: &Path, out: Output) -> Result<(), ClientError> {
        for (name, rows) in
            [("customers.csv", samples::customers()), ("orders.csv", samples::orders())]
        {
            fs::write(self.path(name), rows).map_err(failed("the sample data"))?;
        }
        self.call(&format!("alias set demo {endpoint} {} {}", self.access_key, self.secret_key))
            .await?;
        for step in STEPS.into_iter().chain(["recipient create demo/acme --share sales"]) {
            out.note(&format!("  lakeport {step}"));
            self.call(step).await?;
        }
        let token = self.call("recipient token create demo/acme --expires 30d --json").await?;
        let token: Value = serde_json::from_slice(&token)
            .map_err(|error| ClientError::local("the token", error.into()))?;
        let file =
            OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(profile);
        let written = file.and_then(|mut file| writeln!(file, "{:#}", token["profile"]));
        written.map_err(|error| ClientError::local(profile.display().to_string(), error))
    }

    fn print(
        &self,
        endpoint: &str,
        console: Option<&str>,
        profile: &Path,
        out: Output,
    ) -> Result<(), ClientError> {
        let access_key = &self.access_key;
        let secret_key = &self.secret_key;
        let profile_path = profile.display();
        let object = json!({
            "endpoint": endpoint, "console": console, "accessKey": access_key, "secretKey": secret_key, "profile": profile,
            "tables": ["sales.retail.orders", "sales.retail.customers"],
        });
        out.result("Demo", &object, || {
            format!(
                "
The share 'sales' has a Delta table (retail.orders) and an Iceberg table (retail.customers).

  Console:     {}
  S3 and APIs: {endpoint}
  Access key:  {access_key}
  Secret key:  {secret_key}
  Profile:     {profile_path}

Read it as its recipient, after `pip install delta-sharing`:
  python3 -c \"import delta_sharing; print(delta_sharing.load_as_pandas('{profile_path}#sales.retail.orders'))\"

Use the command line:
  lakeport alias set demo {endpoint} {access_key} {secret_key}
  lakeport share activity demo

Ctrl-C stops the store and deletes its data.",
                console.unwrap_or("off")
            )
        })
    }
}
