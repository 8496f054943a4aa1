//! A member as a process: command line, signals, exit code. No other file ends the process.

use crate::base::key_files::start_reloader;
use crate::base::logging;
use crate::base::logging::{LogFiles, LogOutput};
use crate::base::os::{file_owner, open_files, service_manager};
use crate::base::version::Build;
use crate::member::cancel::Cancelled;
use crate::member::server_name::ServerName;
use crate::member::start_error::StartError;
use crate::member::startup::Planned;
use crate::node::exit::{Exit, Halt};
use crate::settings::Config;
use crate::settings::flags::{self, Invocation};
use std::ffi::OsString;
use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};
use std::sync::Arc;
use tokio::signal::unix::{SignalKind, signal};

/// The exit code for a wrong command line.
const EXIT_USAGE: u8 = 2;
/// The exit code for a member that cannot start, or cannot continue.
const EXIT_FAILURE: u8 = 1;

/// Runs a member as a process: reads flags and environment, and serves until a signal says stop. An error is
/// one line on standard error.
///
/// `commit` is the git commit that `--version` prints, if it is known. `choose_data_dir` may replace
/// the data directory of the settings, or refuse it.
pub fn run(
    name: ServerName,
    arguments: impl IntoIterator<Item = OsString>,
    commit: Option<&'static str>,
    choose_data_dir: fn(ServerName, &flags::Flags) -> Result<Option<String>, String>,
) -> ExitCode {
    // Log rotation and reloads send SIGHUP at any time, also to a member that has no files to reload.
    if let Err(error) = signal_hook::flag::register(signal_hook::consts::SIGHUP, Arc::default()) {
        return refuse(EXIT_FAILURE, &format!("cannot install a signal handler: {error}"));
    }
    let words: Vec<String> = match arguments.into_iter().map(OsString::into_string).collect() {
        Ok(words) => words,
        Err(word) => return refuse(EXIT_USAGE, &format!("{word:?} is not UTF-8")),
    };
    let environment = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let mut given = match flags::read(words, environment) {
        Ok(Invocation::Run(given)) => given,
        Ok(Invocation::Help) => return print(&name.help()),
        Ok(Invocation::Version) => return print(&name.version(commit)),
        Err(error) => return refuse(EXIT_USAGE, &error.to_string()),
    };
    match choose_data_dir(name, &given) {
        Ok(Some(directory)) => given.set("data-dir", directory),
        Ok(None) => name.add_data_dir(&mut given),
        Err(why) => return refuse(EXIT_USAGE, &why),
    }
    if let Err(error) = file_owner::create_files_for_owner_of(&Config::data_dir_of(&given)) {
        given.warnings.push(format!(
            "new files will belong to root, and not to the data directory's owner: {error}; run the \
             member as that user"
        ));
    }
    let report = |error: StartError| {
        let code = if matches!(error, StartError::Usage(_)) { EXIT_USAGE } else { EXIT_FAILURE };
        let denied = error.denied_file().map(|text| format!(". {text}")).unwrap_or_default();
        refuse(code, &format!("{}{denied}", given.locate(&error)))
    };
    let planned = match Config::new(&given).map_err(StartError::Usage).and_then(Planned::new) {
        Ok(planned) => planned,
        Err(error) => return report(error),
    };
    open_files::raise_limit();
    open_files::enlarge_table();
    if let Err(line) = logging::start(&planned.config.log) {
        return refuse(EXIT_FAILURE, &given.locate(&line));
    }
    abort_on_panic();
    let located = planned.warnings().map(|warning| given.locate(warning));
    for warning in given.warnings.iter().cloned().chain(located) {
        tracing::warn!("{warning}");
    }
    match serve(name, planned, Build { commit }) {
        Ok(()) => {}
        Err(cancelled @ StartError::Cancelled) => tracing::info!("{cancelled}"),
        Err(error) => return report(error),
    }
    logging::flush();
    ExitCode::SUCCESS
}

/// Starts the member, and serves until a signal comes.
fn serve(name: ServerName, planned: Planned, build: Build) -> Result<(), StartError> {
    let (stop, mut stopped) = tokio::sync::watch::channel(false);
    watch_signals(stop)?;
    let (config, mut watched) = (&planned.config, planned.keys.watched());
    if config.audit.is_some()
        || config.log.outputs.iter().any(|it| matches!(it, LogOutput::File(_)))
    {
        watched.push(Arc::new(LogFiles));
    }
    start_reloader(watched)?;
    let is_stopping = stopped.clone();
    let halt = Halt::new(move |exit| end(&exit, &|| *is_stopping.borrow()));
    let running = planned.start(build, halt.clone(), &|| *stopped.borrow());
    let served = running.map(|running| {
        running.announce_ready(name);
        let member = running.run_until(async move {
            let _ = stopped.wait_for(|stopped| *stopped).await;
        });
        // Freeing the store value by value takes seconds per gigabyte, and the process ends now.
        std::mem::forget(member);
    });
    // The thread that has reported a failure sets the exit code.
    while halt.is_halted() {
        std::thread::park();
    }
    served
}

/// Handles signals on a thread of its own: the first one stops the member in good order, the second ends the
/// process at once.
fn watch_signals(stop: tokio::sync::watch::Sender<bool>) -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (mut terminate, mut interrupt) = {
        let _inside = runtime.enter();
        (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?)
    };
    default_signals::replace();
    tasks::spawn_thread("signals", move || {
        tasks::block_on(&runtime, async move {
            loop {
                let name = tokio::select! {
                    _ = terminate.recv() => "SIGTERM",
                    _ = interrupt.recv() => "SIGINT",
                };
                if *stop.borrow() {
                    fatal(&format!("received {name} during shutdown; exiting immediately"));
                }
                tracing::info!(signal = %name, "shutting down gracefully");
                service_manager::notify("STOPPING=1");
                stop.send_replace(true);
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

/// Makes a panic end the process, after a log line. A panic means that an invariant of the program is
/// violated: nothing that this member would do from here on could be trusted. A panic in the S3
/// client is the exception, and only fails a request of the backup.
fn abort_on_panic() {
    std::panic::set_hook(Box::new(|panic| {
        if archive::is_panic_contained() {
            return;
        }
        let thread = std::thread::current();
        let payload = panic.payload();
        let text = payload.downcast_ref::<String>().map(String::as_str);
        let message = text.or_else(|| payload.downcast_ref().copied()).unwrap_or("no message");
        let place = panic.location().map_or_else(String::new, ToString::to_string);
        tracing::error!(
            thread = thread.name().unwrap_or("?"),
            place,
            "invariant violated; aborting. Please report this bug: {message}"
        );
        logging::flush();
        std::process::abort();
    }));
}

/// Ends the process with a log line.
fn fatal(line: &str) -> ! {
    tracing::error!("{line}");
    logging::flush();
    std::process::exit(i32::from(EXIT_FAILURE));
}

/// Ends the process of a halted member. If a start resolves the fault, replaces the process with a
/// new one that has the same arguments and the same id.
fn end(exit: &Exit, is_stopping: Cancelled<'_>) -> ! {
    if !exit.wants_restart() {
        fatal(&exit.to_string());
    }
    tracing::error!("{exit}. Restarting the member");
    logging::flush();
    if is_stopping() {
        std::process::exit(i32::from(EXIT_FAILURE));
    }
    let mut arguments = std::env::args_os();
    // An upgrade may have removed the file.
    let path = std::env::current_exe().ok().filter(|path| path.exists());
    let mut program = Command::new(path.unwrap_or_else(|| "/proc/self/exe".into()));
    if let Some(name) = arguments.next() {
        program.arg0(name);
    }
    // Files and sockets close with it, and so does the lock of the data directory.
    let error =
        file_owner::return_to_root().err().unwrap_or_else(|| program.args(arguments).exec());
    fatal(&format!("cannot restart the member: {error}. Start it manually"));
}

/// Prints a line on standard error, and returns the exit code.
fn refuse(code: u8, line: &str) -> ExitCode {
    logging::print_error(format!("raft-kv server: {line}"));
    ExitCode::from(code)
}
