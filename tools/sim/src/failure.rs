//! Broken rules: panics of a run, caught and reported with their place and time.

use crate::scenario::Micros;
use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// A rule was broken.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The number of the event.
    pub step: u64,
    /// The simulated time.
    pub at: Micros,
    /// The rule, and the first difference.
    pub what: String,
    /// The place in the source that noticed it.
    pub place: String,
    /// The trace until then, if it was asked for.
    pub trace: Vec<String>,
}

thread_local! {
    static NOW: Cell<(u64, Micros)> = const { Cell::new((0, 0)) };
    static PANIC: RefCell<Option<(String, String)>> = const { RefCell::new(None) };
    static RUNS: Cell<bool> = const { Cell::new(false) };
}

/// Remembers where the run is, for the report of a failure.
pub(crate) fn now_at(step: u64, now: Micros) {
    NOW.set((step, now));
}

/// Catches panics of runs in silence. Others are reported as before. To be called once.
pub fn catch_panics() {
    let before = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        if !RUNS.get() {
            return before(info);
        }
        let payload = info.payload();
        let text = payload.downcast_ref::<String>().cloned();
        let text = text.or_else(|| payload.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        let place = info.location().map(ToString::to_string).unwrap_or_default();
        PANIC.set(Some((text.unwrap_or_default(), place)));
    }));
}

/// Runs something whose panics are broken rules.
///
/// # Errors
/// The first panic.
pub(crate) fn catch(run: impl FnOnce()) -> Result<(), Failure> {
    RUNS.set(true);
    let done = catch_unwind(AssertUnwindSafe(run));
    RUNS.set(false);
    if done.is_ok() {
        return Ok(());
    }
    let (step, at) = NOW.get();
    let (what, place) = PANIC.take().unwrap_or_default();
    Err(Failure { step, at, what, place, trace: Vec::new() })
}
