//! Ends of the process with an error, each with a line that says why.

use crate::base::logging;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};
use std::sync::atomic::{AtomicBool, Ordering};

/// The exit code for a wrong command line.
pub const EXIT_USAGE: u8 = 2;
/// The exit code for a member that cannot start, or cannot go on.
pub const EXIT_FAILURE: u8 = 1;

/// Whether the process was told to stop: then it does not start again.
pub static IS_STOPPING: AtomicBool = AtomicBool::new(false);

/// Makes a panic end the process, after a log line. A panic means that an invariant of the program is
/// violated: nothing that this member would do from here on could be trusted. A panic in the S3
/// client is the exception, and only fails a request of the backup.
pub fn abort_on_panic() {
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
pub fn fatal(line: &str) -> ! {
    tracing::error!("{line}");
    logging::flush();
    std::process::exit(i32::from(EXIT_FAILURE));
}

/// Ends the process with a log line, and begins it anew with the same arguments and the same id: what is damaged
/// on the disk is repaired at a start.
pub fn start_again(line: &str) -> ! {
    tracing::error!("{line}. Restarting the member");
    logging::flush();
    if IS_STOPPING.load(Ordering::Relaxed) {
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
    let error = program.args(arguments).exec();
    fatal(&format!("cannot restart the member: {error}. Start it manually"));
}

/// Prints a line on standard error, and returns the exit code.
pub fn refuse(code: u8, line: &str) -> ExitCode {
    logging::print_error(format!("raft-kv server: {line}"));
    ExitCode::from(code)
}
