//! A program with the client commands alone: `cargo run -p cli --example raft_kv -- get color`.

use std::process::ExitCode;

use clap::{CommandFactory, Parser};

#[derive(Parser)]
#[command(name = "raft-kv", args_override_self = true)]
struct Program {
    #[command(flatten)]
    global: cli::Global,
    #[command(subcommand)]
    command: cli::Command,
}

fn main() -> ExitCode {
    let program = Program::parse_from(cli::normalize(std::env::args_os()));
    cli::run(program.command, &program.global, Program::command())
}
