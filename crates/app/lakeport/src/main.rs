//! One binary: server and client commands.

mod allocator;
mod changes;
mod cli;
mod help;
mod names;
mod verbs;

fn main() -> std::process::ExitCode {
    cli::run()
}
