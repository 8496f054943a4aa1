//! Logging: the outputs of log lines, and their format.

use crate::base::limits::LOG_FLUSH_TIMEOUT;
use crate::base::logging::level::filter;
use crate::base::logging::queue::{LogQueue, files};
use crate::base::logging::{LogConfig, LogOutput};
use std::fmt;
use std::io::{self, IsTerminal, Write};
use std::sync::mpsc::channel;
use std::sync::{Arc, OnceLock};
use std::time::Instant;
use tracing::field::Field;
use tracing_subscriber::Layer as _;
use tracing_subscriber::field::MakeExt as _;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::fmt::format::{Writer, debug_fn};
use tracing_subscriber::layer::SubscriberExt as _;

/// The outputs of this process, once it logs.
static OUTPUTS: OnceLock<Outputs> = OnceLock::new();

/// Copies each line to the queue of every output.
#[derive(Clone)]
struct Outputs {
    queues: Arc<Vec<LogQueue>>,
    is_json: bool,
}

impl Write for Outputs {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        // The text format has escaped its fields, but JSON leaves some control characters raw.
        let escaped = self.is_json.then(|| quoting::for_terminal(line));
        for queue in self.queues.iter() {
            queue.push(escaped.as_ref().map_or(line, String::as_bytes));
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl MakeWriter<'_> for Outputs {
    type Writer = Outputs;

    fn make_writer(&self) -> Outputs {
        self.clone()
    }
}

/// Starts to log. Only the first call in a process counts.
///
/// # Errors
/// When a file cannot be opened: one line that names it.
pub fn start(config: &LogConfig) -> Result<(), String> {
    let mut queues = Vec::new();
    for output in &config.outputs {
        let queue = match output {
            LogOutput::Stderr => LogQueue::start("stderr".to_owned(), io::stderr()),
            LogOutput::Stdout => LogQueue::start("stdout".to_owned(), io::stdout()),
            LogOutput::File(path) => Ok(LogQueue::for_file(path).map_err(|error| {
                format!("--log-outputs: cannot open {}: {error}", path.display())
            })?),
        };
        queues.push(queue.map_err(|error| format!("cannot start the logging thread: {error}"))?);
    }
    let colours = config.outputs.iter().all(|output| match output {
        LogOutput::Stderr => io::stderr().is_terminal(),
        LogOutput::Stdout => io::stdout().is_terminal(),
        LogOutput::File(_) => false,
    });
    let outputs =
        OUTPUTS.get_or_init(|| Outputs { queues: Arc::new(queues), is_json: config.json }).clone();
    let lines = tracing_subscriber::fmt::layer().with_writer(outputs).with_target(false);
    let lines = lines.with_ansi(colours);
    let lines = if config.json {
        lines.json().flatten_event(true).boxed()
    } else {
        lines.fmt_fields(debug_fn(write_field).delimited(" ")).boxed()
    };
    let layers = lines.with_filter(filter(config.level)).and_then(super::recent::layer());
    let subscriber = tracing_subscriber::registry().with(layers);
    // In a test several members share a process, and the first one's log.
    let _ = tracing::subscriber::set_global_default(subscriber);
    Ok(())
}

/// Writes a field of the text format, so that a name in it can neither command the terminal that
/// shows the log nor forge a line.
fn write_field(line: &mut Writer<'_>, field: &Field, value: &dyn fmt::Debug) -> fmt::Result {
    let value = quoting::one_line(&format!("{value:?}"));
    match field.name() {
        "message" => line.write_str(&value),
        name => write!(line, "{}={value}", name.trim_start_matches("r#")),
    }
}

/// Waits until all lines are written, at most [`LOG_FLUSH_TIMEOUT`].
pub fn flush() {
    let deadline = Instant::now() + LOG_FLUSH_TIMEOUT;
    for queue in OUTPUTS.get().into_iter().flat_map(|outputs| outputs.queues.iter()).chain(&files())
    {
        queue.flush(deadline);
    }
}

/// Prints a line on standard error, after the lines that were logged. Gives up if standard error takes
/// nothing for too long.
pub fn print_error(line: String) {
    flush();
    let line = quoting::for_terminal(quoting::without_passwords(&line).as_bytes());
    let (done, written) = channel();
    let thread = std::thread::Builder::new().name("last-words".to_owned());
    let spawned = thread.spawn(move || {
        let _ = writeln!(io::stderr(), "{line}");
        let _ = done.send(());
    });
    if spawned.is_ok() {
        let _ = written.recv_timeout(LOG_FLUSH_TIMEOUT);
    }
}
