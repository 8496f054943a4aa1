//! A member as a process: command line, signals, exit code.

use crate::base::key_files::start_reloader;
use crate::base::logging;
use crate::base::os::exit::{EXIT_FAILURE, EXIT_USAGE, IS_STOPPING, abort_on_panic, fatal, refuse};
use crate::base::os::{open_files, service_manager};
use crate::datadir::lock::DataDirLock;
use crate::member::server_name::ServerName;
use crate::member::start_error::StartError;
use crate::member::startup::start_with_lock;
use crate::settings::Config;
use crate::settings::flags::{self, Invocation};
use std::io::Write as _;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::signal::unix::{SignalKind, signal};

/// Runs a member as a process: reads flags and environment, and serves until a signal says stop. An error is
/// one line on standard error.
///
/// `commit` is the git commit that `--version` prints, if it is known.
pub fn run(
    name: ServerName,
    arguments: impl IntoIterator<Item = std::ffi::OsString>,
    commit: Option<&str>,
) -> ExitCode {
    let mut words = Vec::new();
    for word in arguments {
        match word.into_string() {
            Ok(word) => words.push(word),
            Err(word) => return refuse(EXIT_USAGE, &format!("{word:?} is not UTF-8")),
        }
    }
    let environment = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let mut given = match flags::read(words, environment) {
        Ok(Invocation::Run(given)) => given,
        Ok(Invocation::Help) => return print(&name.help()),
        Ok(Invocation::Version) => return print(&name.version(commit)),
        Err(error) => return refuse(EXIT_USAGE, &error.to_string()),
    };
    name.add_data_dir(&mut given);
    // First, because the settings include the member list in the data directory.
    let mut lock = DataDirLock::new(Config::data_dir_of(&given));
    if let Err(error) = lock.take_if_used() {
        return refuse(EXIT_FAILURE, &given.locate(&error));
    }
    let config = match Config::new(&given) {
        Ok(config) => config,
        Err(error) => return refuse(EXIT_USAGE, &given.locate(&error)),
    };
    open_files::raise_limit();
    open_files::enlarge_table();
    if let Err(line) = logging::start(&config.log) {
        return refuse(EXIT_FAILURE, &given.locate(&line));
    }
    abort_on_panic();
    let located = config.warnings.iter().map(|warning| given.locate(warning));
    for warning in given.warnings.iter().cloned().chain(located) {
        tracing::warn!("{warning}");
    }
    match serve(config, lock) {
        Ok(()) => {
            logging::flush();
            ExitCode::SUCCESS
        }
        Err(error) => refuse(EXIT_FAILURE, &given.locate(&error)),
    }
}

/// Starts the member, and serves until a signal comes.
fn serve(config: Config, lock: DataDirLock) -> Result<(), StartError> {
    let asked_to_stop = Arc::new(AtomicBool::new(false));
    let (stop, mut stopped) = tokio::sync::watch::channel(false);
    watch_signals(Arc::clone(&asked_to_stop), stop)?;
    start_reloader(config.key_files())?;
    let is_cancelled = || asked_to_stop.load(Ordering::Relaxed);
    match start_with_lock(config, lock, is_cancelled)? {
        Some(running) => {
            service_manager::notify("READY=1");
            running.run_until(async move {
                let _ = stopped.wait_for(|stopped| *stopped).await;
            });
        }
        None => tracing::info!("member stopped before joining the cluster"),
    }
    Ok(())
}

/// Handles signals on a thread of its own: the first one stops the member in good order, the second ends the
/// process at once.
fn watch_signals(
    stopping: Arc<AtomicBool>,
    stop: tokio::sync::watch::Sender<bool>,
) -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (mut terminate, mut interrupt) = {
        let _inside = runtime.enter();
        (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?)
    };
    std::thread::Builder::new().name("signals".to_owned()).spawn(move || {
        runtime.block_on(async move {
            loop {
                let name = tokio::select! {
                    _ = terminate.recv() => "SIGTERM",
                    _ = interrupt.recv() => "SIGINT",
                };
                if stopping.swap(true, Ordering::Relaxed) {
                    fatal(&format!("received {name} during shutdown; exiting immediately"));
                }
                tracing::info!(signal = %name, "shutting down gracefully");
                service_manager::notify("STOPPING=1");
                IS_STOPPING.store(true, Ordering::Relaxed);
                let _ = stop.send(true);
            }
        });
    })?;
    Ok(())
}

fn print(text: &str) -> ExitCode {
    // If nobody reads it, there is nobody to tell.
    let _ = std::io::stdout().write_all(text.as_bytes());
    ExitCode::SUCCESS
}
