//! The last log lines, which are kept in memory for the console.

use crate::base::limits::{RECENT_LINE_CHARS_MAX, RECENT_LINES_MAX};
use proto::monitor::Event;
use std::collections::VecDeque;
use std::fmt::{Debug, Write as _};
use std::sync::{Mutex, PoisonError};
use std::time::UNIX_EPOCH;
use tracing::Level;
use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::layer::Context;
use tracing_subscriber::{Layer, Registry};

/// The target of the lines about slow requests.
pub const SLOW_REQUESTS: &str = "server::slow_requests";

static LINES: Recent<Event> = Recent::new(RECENT_LINES_MAX);

/// The newest items of a sequence.
pub struct Recent<T> {
    len_max: usize,
    /// Newest first. Taken for one push or one copy.
    items: Mutex<VecDeque<T>>,
}

impl<T: Clone> Recent<T> {
    /// Creates an empty list that keeps this number of items.
    pub const fn new(len_max: usize) -> Recent<T> {
        Recent { len_max, items: Mutex::new(VecDeque::new()) }
    }

    /// Adds an item, and discards the oldest if the list is full.
    pub fn push(&self, item: T) {
        let mut items = self.items.lock().unwrap_or_else(PoisonError::into_inner);
        items.truncate(self.len_max - 1);
        items.push_front(item);
    }

    /// Returns the items, newest first.
    pub fn to_vec(&self) -> Vec<T> {
        self.items.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned().collect()
    }
}

/// Returns the last lines of the level info or above, newest first.
pub fn recent_lines() -> Vec<Event> {
    LINES.to_vec()
}

/// Returns the layer that keeps the lines. Slow requests have a list of their own.
pub(super) fn layer() -> impl Layer<Registry> {
    let targets = super::level::targets(Level::INFO);
    KeepLines.with_filter(targets.with_target(SLOW_REQUESTS, LevelFilter::OFF))
}

struct KeepLines;

impl Layer<Registry> for KeepLines {
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, Registry>) {
        let (mut message, mut fields) = (String::new(), String::new());
        event.record(&mut |field: &Field, value: &dyn Debug| {
            // Writing to a String does not fail.
            let _ = match field.name() {
                "message" => write!(message, "{value:?}"),
                name => write!(fields, " {name}={value:?}"),
            };
        });
        let shortened =
            |text: &str| text.trim_start().chars().take(RECENT_LINE_CHARS_MAX).collect();
        LINES.push(Event {
            milliseconds: UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64,
            level: event.metadata().level().as_str().to_lowercase(),
            message: shortened(&message),
            fields: shortened(&fields),
        });
    }
}
