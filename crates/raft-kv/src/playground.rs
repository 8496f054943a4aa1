//! A cluster to experiment with: member processes on this machine, and a prompt.
//!
//! The playground uses only what users have: members are `raft-kv server` processes, and commands
//! at the prompt that are not about members run as `raft-kv COMMAND`.

mod background;
pub mod certificates;
mod client;
mod cluster;
mod commands;
mod demo;
mod display;
mod error;
mod events;
mod prompt;

use clap::Args;
use std::io::IsTerminal;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};

use background::Background;
pub use client::{Client, without_variables};
use cluster::Cluster;
pub use cluster::{PARENT, end_with_playground};
use commands::{Commands, Next};
use display::print_line;
use events::Event;
use prompt::{LeaderWatch, Terminal};

/// Lines that wait until the terminal takes them. Then whoever writes them waits: they may come much faster.
const NEWS_MAX: usize = 16;

/// The arguments of `raft-kv playground`.
#[derive(Debug, Args)]
pub struct Options {
    /// Number of members [default: 3, or the number in an existing data directory]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=9))]
    members: Option<u16>,
    /// Directory for the members' data and logs; reused by the next run
    #[arg(long, default_value = "raft-kv-playground")]
    data_dir: PathBuf,
    /// Use mutual TLS for clients and peers, with certificates created in the data directory; later
    /// runs with that directory do so too
    #[arg(long)]
    secure: bool,
    /// Write sample data, and keep a light load running
    #[arg(long)]
    demo: bool,
}

/// Runs the playground until it is told to stop.
pub fn run(options: &Options) -> ExitCode {
    match play(options) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            cli::print_error(format_args!("raft-kv playground: {error}"));
            ExitCode::FAILURE
        }
    }
}

fn play(options: &Options) -> error::Result {
    let terminal = Terminal::remember();
    let mut cluster = Cluster::open(&options.data_dir, options.members, options.secure)?;
    let (events, incoming) = mpsc::channel();
    // Before there are members: nothing that ends the playground may leave them behind.
    events::watch_signals(events.clone())?;
    print_line(format_args!("starting {} members", cluster.members.len()));
    let mut started = cluster.start_all(&incoming);
    if options.demo && matches!(started, Ok(true)) {
        print_line("writing sample data");
        started = demo::start(&cluster.client()).map(|()| true);
    }
    if let Ok(true) = started {
        print_line(display::welcome(&cluster));
        execute_lines(&mut cluster, &events, &incoming);
    }
    terminal.restore();
    print_line("stopping");
    cluster.stop_all(&incoming);
    started.map(drop)
}

/// Executes lines until one of them, their end or a signal says to stop.
fn execute_lines(cluster: &mut Cluster, events: &Sender<Event>, incoming: &Receiver<Event>) {
    let open = Arc::new(());
    let watch = LeaderWatch {
        client: cluster.client(),
        names: Arc::clone(&cluster.names),
        is_open: Arc::downgrade(&open),
    };
    let (news, told) = mpsc::sync_channel(NEWS_MAX);
    if std::io::stdin().is_terminal() {
        prompt::watch_leader(watch, news.clone());
    }
    let (executed, may_go_on) = mpsc::channel();
    prompt::watch_input(events.clone(), may_go_on, told);
    let mut commands = Commands { cluster, background: Background::new(news), events, incoming };
    while let Ok(event) = incoming.recv() {
        match event {
            Event::Line(line) if commands.execute(&line) == Next::Read => {
                let _ = executed.send(());
            }
            // Meant for a command that ended a moment ago: at the prompt ctrl-C is a key like others.
            Event::Interrupt if std::io::stdin().is_terminal() => {}
            Event::Done(_) => {}
            Event::Line(_) | Event::End | Event::Interrupt | Event::Terminate => break,
        }
    }
}
