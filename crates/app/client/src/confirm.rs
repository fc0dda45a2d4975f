//! Gets the user's confirmation: from `--yes`, or from an answer at the terminal.
//!
//! The server decides which admin requests need one, and [`Api`](crate::api::Api) relays its question. Commands call
//! [`confirm`] only for work that they do themselves, over S3 or the Iceberg catalog.

use crate::Context;
use crate::error::ClientError;
use crate::output::printable;
use std::io::{IsTerminal, Write};

pub async fn confirm(context: &Context, question: &str) -> Result<(), ClientError> {
    if context.change.yes { Ok(()) } else { ask(question).await }
}

/// Asks at the terminal. Without one, fails with the question in its message.
pub async fn ask(question: &str) -> Result<(), ClientError> {
    let unconfirmed = |message: String| ClientError::usage(message, "pass --yes to confirm");
    if !std::io::stdin().is_terminal() {
        return Err(unconfirmed(format!(
            "confirmation is required, but standard input is not a terminal: nothing was done. {question}"
        )));
    }
    // A failure to write leaves nowhere to report it.
    let _ = write!(std::io::stderr(), "{} [y/N] ", printable(question));
    let (answer, answered) = tokio::sync::oneshot::channel();
    // The read has a thread of its own, so that Ctrl-C still ends the command.
    std::thread::spawn(move || {
        let mut line = String::new();
        let _ = std::io::stdin().read_line(&mut line);
        let _ = answer.send(line);
    });
    let line = answered.await.unwrap_or_default();
    match line.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(unconfirmed("not confirmed: nothing was done".to_owned())),
    }
}
