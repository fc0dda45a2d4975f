//! Keeps the examples in `--help` pasteable.

use clap::Command;

/// clap wraps `before_help` at the terminal's width, and half of a wrapped example can be a valid command with another
/// meaning. It does not wrap the text of a template, so the examples of every command move there.
pub(crate) fn with_unwrapped_examples(command: Command) -> Command {
    const BODY: &str = "{about-with-newline}\n{usage-heading} {usage}\n\n{all-args}{after-help}";
    let command = command.mut_subcommands(with_unwrapped_examples);
    match command.get_before_help().map(ToString::to_string) {
        Some(examples) => command.help_template(format!("{examples}\n\n{BODY}")),
        None => command,
    }
}
