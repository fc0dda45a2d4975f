//! The client commands: what they ask a store for, and how they print it.
//!
//! A command reads its words, sends signed requests ([`store`]) to the admin API ([`api`]) or to the
//! Iceberg catalog ([`catalog`]), and prints the answer ([`output`]). Nothing is kept between two
//! commands but the aliases ([`alias_file`]).

pub mod admin;
pub mod alias;
mod alias_file;
mod api;
pub mod apply;
mod catalog;
mod change;
mod confirm;
mod delta_maintenance;
pub mod demo;
mod doctor;
mod erase_deleted;
mod error;
mod expiry;
mod import;
mod local_time;
pub mod migrate;
mod mirror;
pub mod objects;
mod output;
mod profile_file;
pub mod recipient;
mod s3;
pub mod share;
mod share_maintenance;
mod share_text;
mod store;
pub mod table;
mod table_access;
mod table_browse;
mod table_path;
mod table_spec;
mod target;
mod token;

pub use change::ChangeOptions;
pub use error::ClientError;
pub use lakeport_diagnostics::Advice;
pub use output::Output;
pub use store::Trust;

use alias_file::{Alias, AliasFile};
use api::Api;
use catalog::Catalog;
use futures::future::LocalBoxFuture;
use target::{check_word, parse_alias};

/// A running command. Boxed, so that its code is compiled in this crate and not again in the binary.
pub type Task<'a> = LocalBoxFuture<'a, Result<(), ClientError>>;

#[derive(Default)]
pub struct Context {
    pub out: Output,
    pub trust: Trust,
    pub change: ChangeOptions,
}

impl Context {
    fn api(&self, alias: &str) -> Result<Api, ClientError> {
        Ok(Api::new(alias_of(&parse_alias(alias)?)?, &self.trust)?
            .with_options(self.change)
            .reporting_to(self.out))
    }

    /// The same, for a command that puts the `name` of a `what` into its route.
    fn api_for(&self, alias: &str, what: &str, name: &str) -> Result<Api, ClientError> {
        check_word(what, name)?;
        self.api(alias)
    }

    fn catalog(&self, alias: &str) -> Result<Catalog, ClientError> {
        Catalog::new(alias_of(alias)?, &self.trust)
    }
}

/// Where a store is, and the credentials for it.
fn alias_of(name: &str) -> Result<Alias, ClientError> {
    AliasFile::of_this_user()?.get(name)
}

/// Runs `work` on a runtime of its own.
fn block_on(work: impl Future<Output = Result<(), ClientError>>) -> Result<(), ClientError> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build();
    runtime.map_err(|error| ClientError::local("the runtime", error))?.block_on(work)
}

/// Runs `work` on a runtime with a thread for each CPU. This blocks the command's own, so `work` must handle Ctrl-C.
fn block_on_all_cpus(
    work: impl AsyncFnOnce() -> Result<(), ClientError> + Send,
) -> Result<(), ClientError> {
    let run = || {
        let runtime = tokio::runtime::Runtime::new()
            .map_err(|error| ClientError::local("the runtime", error))?;
        let done = runtime.block_on(Box::pin(work()));
        runtime.shutdown_background();
        done
    };
    std::thread::scope(|scope| scope.spawn(run).join())
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Runs a command to its end or to Ctrl-C, prints its error, and returns the exit code.
pub fn run(out: Output, command: Task<'_>) -> u8 {
    let done = block_on(async {
        tokio::select! {
            // A command that handles Ctrl-C itself sees it first.
            biased;
            done = command => done,
            _ = tokio::signal::ctrl_c() => Err(ClientError::Interrupted),
        }
    });
    let done = match done {
        Err(ClientError::Planned(plan)) => change::print_plan(&plan, out),
        done => done,
    };
    match done {
        Ok(()) => 0,
        Err(error) => {
            out.error(&error);
            error.exit_code()
        }
    }
}
