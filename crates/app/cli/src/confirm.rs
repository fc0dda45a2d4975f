//! Asks for a yes before something is done that can't be undone.

use crate::Context;
use crate::error::ClientError;
use crate::output::printable;
use std::io::{IsTerminal, Write};

/// Whether a person can see and answer a question.
pub(crate) fn can_ask(context: &Context) -> bool {
    // A script inherits the terminal too, but only an interactive shell gives each command its own process group.
    let own = rustix::process::getpid();
    let is_typed = rustix::process::getpgrp() == own && rustix::process::getsid(None) != Ok(own);
    is_typed
        && std::io::stdin().is_terminal()
        && std::io::stderr().is_terminal()
        && !context.out.json
}

/// Asks for a yes. Where nobody can answer it must be given in the command, by `flag`.
pub(crate) async fn confirm(question: &str, flag: &str) -> Result<(), ClientError> {
    let unconfirmed = |what: &str| {
        let remedy = format!("pass {flag} to skip the confirmation prompt");
        Err(ClientError::usage(format!("{what}: nothing was done"), remedy))
    };
    if !std::io::stdin().is_terminal() {
        return unconfirmed("confirmation is required, but standard input is not a terminal");
    }
    // Nowhere is left to ask when stderr is gone; the answer is then no.
    let _ = write!(std::io::stderr(), "{} [y/N] ", printable(question));
    let (answer, answered) = tokio::sync::oneshot::channel();
    // On a thread of its own, so that Ctrl-C still ends the command.
    std::thread::spawn(move || {
        let mut line = String::new();
        let _ = std::io::stdin().read_line(&mut line);
        let _ = answer.send(line);
    });
    let line = answered.await.unwrap_or_default();
    match line.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => unconfirmed("not confirmed"),
    }
}
