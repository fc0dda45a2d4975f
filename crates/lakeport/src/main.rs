//! One binary: server and client commands.

mod allocator;
mod cli;
mod help;

fn main() -> std::process::ExitCode {
    cli::run()
}
