//! Waits that end at a signal or a timeout.
//!
//! A signal only sets a flag. Whoever waits checks it, and started processes are stopped on the way
//! out. The second signal ends the process at once.

use std::process::{Child, ExitStatus};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use crate::error::{Context, Error, Result};

/// Time between two checks of a process.
const LOOK_INTERVAL: Duration = Duration::from_millis(5);

static ASKED: OnceLock<Arc<AtomicBool>> = OnceLock::new();

/// Handles signals from now on.
pub fn listen() -> Result {
    let asked = ASKED.get_or_init(Arc::default);
    for signal in [SIGINT, SIGTERM, SIGHUP] {
        // In this order: the second signal finds the flag set.
        signal_hook::flag::register_conditional_shutdown(signal, 130, Arc::clone(asked))
            .context("cannot watch for signals")?;
        signal_hook::flag::register(signal, Arc::clone(asked))
            .context("cannot watch for signals")?;
    }
    Ok(())
}

/// Fails after a signal.
pub fn check() -> Result {
    match ASKED.get() {
        Some(asked) if asked.load(Ordering::Relaxed) => Err(Error("interrupted".to_owned())),
        _ => Ok(()),
    }
}

/// Sleeps, and fails early at a signal.
pub fn sleep(time: Duration) -> Result {
    let end = Instant::now() + time;
    loop {
        check()?;
        let rest = end.saturating_duration_since(Instant::now());
        if rest.is_zero() {
            return Ok(());
        }
        std::thread::sleep(rest.min(Duration::from_millis(50)));
    }
}

/// Waits for a process; kills it at a timeout or a signal.
pub fn wait(child: &mut Child, limit: Duration, what: &str) -> Result<ExitStatus> {
    let end = Instant::now() + limit;
    loop {
        if let Some(status) = child.try_wait().context(what)? {
            return Ok(status);
        }
        let late = Instant::now() > end;
        if let Err(error) = check().and_then(|()| match late {
            true => Err(Error(format!("{what} takes longer than {limit:?}"))),
            false => Ok(()),
        }) {
            let _ = child.kill();
            let _ = child.wait();
            return Err(error);
        }
        std::thread::sleep(LOOK_INTERVAL);
    }
}

/// Turns a failure into text, so that the comparison goes on with the next system. Only an
/// interruption is passed on as an error.
pub fn failure_as_text<T>(measured: Result<T>) -> Result<Result<T, String>> {
    check()?;
    Ok(measured.map_err(|error| error.to_string()))
}
