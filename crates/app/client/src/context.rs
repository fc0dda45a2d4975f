//! The options that all commands share, and the runtimes that they run on.

use crate::alias_file::{Alias, AliasFile};
use crate::api::Api;
use crate::catalog::Catalog;
use crate::words::{check_word, parse_alias};
use crate::{ChangeOptions, ClientError, Output, Trust};
use futures::future::LocalBoxFuture;

/// A running command. Boxed, so that its code is compiled in this crate and not again in the binary.
pub type Task<'a> = LocalBoxFuture<'a, Result<(), ClientError>>;

#[derive(Default)]
pub struct Context {
    pub out: Output,
    pub trust: Trust,
    pub change: ChangeOptions,
}

impl Context {
    /// Returns the context of a command whose own `--force` confirms as `--yes` does.
    pub fn confirmed_by(&self, is_forced: bool) -> Self {
        let change = ChangeOptions { yes: self.change.yes || is_forced, ..self.change };
        Self { out: self.out, trust: self.trust.clone(), change }
    }

    pub fn api(&self, alias: &str) -> Result<Api, ClientError> {
        Ok(Api::new(alias_of(&parse_alias(alias)?)?, &self.trust)?
            .with_options(self.change)
            .reporting_to(self.out))
    }

    /// The same, for a command that puts the `name` of a `what` into its route.
    pub fn api_for(&self, alias: &str, what: &str, name: &str) -> Result<Api, ClientError> {
        check_word(what, name)?;
        self.api(alias)
    }

    pub fn catalog(&self, alias: &str) -> Result<Catalog, ClientError> {
        Catalog::new(alias_of(alias)?, &self.trust)
    }
}

/// Where a store is, and the credentials for it.
pub fn alias_of(name: &str) -> Result<Alias, ClientError> {
    AliasFile::of_this_user()?.get(name)
}

/// Runs `work` on a runtime of its own.
pub fn block_on(work: impl Future<Output = Result<(), ClientError>>) -> Result<(), ClientError> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build();
    runtime.map_err(|error| ClientError::local("the runtime", error))?.block_on(work)
}

/// Runs `work` on a runtime with a thread for each CPU. This blocks the command's own, so `work` must handle Ctrl-C.
pub fn block_on_all_cpus(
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
