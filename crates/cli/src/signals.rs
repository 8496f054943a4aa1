//! The signals by which somebody wants this program to end.

use rustix::process::Signal;
use tokio::signal::unix::{self, SignalKind};

use crate::failure::Failure;

/// Signals that are caught. One that comes while nobody waits is kept.
pub(crate) struct Signals {
    interrupt: unix::Signal,
    terminate: unix::Signal,
    /// None below `nohup`.
    hangup: Option<unix::Signal>,
}

impl Signals {
    /// Catches the signals from now on.
    pub(crate) fn catch() -> Result<Signals, Failure> {
        let catch = |kind| {
            unix::signal(kind).map_err(|error| {
                Failure::error(format!("cannot install a signal handler: {error}"))
            })
        };
        let is_fatal = is_ignored(Signal::HUP) == Some(false);
        Ok(Signals {
            interrupt: catch(SignalKind::interrupt())?,
            terminate: catch(SignalKind::terminate())?,
            hangup: is_fatal.then(|| catch(SignalKind::hangup())).transpose()?,
        })
    }

    /// Waits for the next signal.
    pub(crate) async fn next(&mut self) -> Signal {
        tokio::select! {
            _ = self.interrupt.recv() => Signal::INT,
            _ = self.terminate.recv() => Signal::TERM,
            Some(()) = async { self.hangup.as_mut()?.recv().await } => Signal::HUP,
        }
    }
}

/// Returns whether this process ignores a signal, if the system tells.
fn is_ignored(signal: Signal) -> Option<bool> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"))?;
    Some(u128::from_str_radix(mask.trim(), 16).ok()? & 1 << (signal.as_raw() - 1) != 0)
}
