//! One binary: server and client commands.

mod allocator;
mod cli;
mod help;
mod verbs;

fn main() -> std::process::ExitCode {
    cli::run()
}
