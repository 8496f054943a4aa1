//! Types the commands of docs/tutorial.md into a playground and checks the output that it shows.
//!
//! The commands are the `raft-kv> ` lines of the `console` blocks. In their output, `...` matches
//! any number of lines. A word such as `<lease>` matches any word the first time, and stands for
//! that word afterwards. Lines of the background command are checked separately from the others,
//! because the two interleave in any order.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::Duration;

use crate::support::playground::{data_dir, playground};

const TUTORIAL: &str = include_str!("../../../../../docs/tutorial.md");
const PROMPT: &str = "raft-kv> ";
const BACKGROUND: &str = "[1]";
const OMITTED: &str = "...";

/// Timeout for one line of output on a busy machine.
const LINE_TIMEOUT: Duration = Duration::from_secs(60);

/// One command of the tutorial.
struct Step {
    /// The command, followed by its standard input.
    input: Vec<&'static str>,
    /// The expected lines. The first is the command, which the playground echoes.
    output: Vec<&'static str>,
}

impl Step {
    /// Whether the next line of the page is input: `txn` reads up to its third empty line.
    fn needs_input(&self) -> bool {
        self.input[0] == "txn" && self.input.iter().filter(|line| line.is_empty()).count() < 3
    }
}

fn steps() -> Vec<Step> {
    let blocks = TUTORIAL.split("```console\n").skip(1);
    let mut steps: Vec<Step> = Vec::new();
    for line in blocks.flat_map(|rest| rest.split_once("```").unwrap().0.lines()) {
        match (line.strip_prefix(PROMPT), steps.last_mut()) {
            (Some(command), _) => steps.push(Step { input: vec![command], output: vec![line] }),
            (None, Some(step)) if step.needs_input() => step.input.push(line),
            (None, Some(step)) => step.output.push(line),
            (None, None) => panic!("the tutorial shows output before its first command: {line}"),
        }
    }
    steps
}

/// A playground that reads its commands from a pipe.
struct Session {
    process: Child,
    foreground: Receiver<String>,
    background: Receiver<String>,
    /// The word that each placeholder has matched.
    values: BTreeMap<String, String>,
}

impl Session {
    fn start(data_dir: &Path) -> Session {
        let (output, writer) = std::io::pipe().unwrap();
        let mut command = playground(data_dir);
        command.stdin(Stdio::piped()).stdout(writer.try_clone().unwrap()).stderr(writer);
        let process = command.spawn().unwrap();
        let ((to_foreground, foreground), (to_background, background)) = (channel(), channel());
        std::thread::spawn(move || {
            BufReader::new(output).lines().map_while(Result::ok).try_for_each(|line| {
                let to = if line.starts_with(BACKGROUND) { &to_background } else { &to_foreground };
                to.send(line.trim_end().to_owned())
            })
        });
        Session { process, foreground, background, values: BTreeMap::new() }
    }

    fn type_line(&mut self, line: &str) {
        let line = self.fill_in(line);
        writeln!(self.process.stdin.as_mut().unwrap(), "{line}").unwrap();
    }

    /// Replaces the placeholders whose values are known.
    fn fill_in(&self, line: &str) -> String {
        self.values.iter().fold(line.to_owned(), |line, (name, value)| line.replace(name, value))
    }

    /// Waits for a line. Other lines may precede it only if `may_skip` is set.
    fn expect(&mut self, shown: &str, may_skip: bool) {
        let expected = self.fill_in(shown);
        let lines = if shown.starts_with(BACKGROUND) { &self.background } else { &self.foreground };
        let mut others = Vec::new();
        while let Ok(line) = lines.recv_timeout(LINE_TIMEOUT) {
            if let Some(values) = match_line(&expected, &line) {
                return self.values.extend(values);
            }
            others.push(line);
            if !may_skip {
                break;
            }
        }
        panic!("the tutorial shows {expected:?}, but the playground printed {others:#?}");
    }

    /// Checks that the playground exits successfully without further output.
    fn expect_exit(&mut self) {
        for lines in [&self.foreground, &self.background] {
            assert_eq!(lines.recv_timeout(LINE_TIMEOUT), Err(RecvTimeoutError::Disconnected));
        }
        assert!(self.process.wait().unwrap().success());
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Compares two lines word by word. Returns the values of the placeholders if they match.
fn match_line(expected: &str, line: &str) -> Option<Vec<(String, String)>> {
    let (mut words, mut values) = (line.split(' '), Vec::new());
    for expected in expected.split(' ') {
        let word = words.next()?;
        if expected.starts_with('<') && expected.ends_with('>') {
            values.push((expected.to_owned(), word.to_owned()));
        } else if word != expected {
            return None;
        }
    }
    words.next().is_none().then_some(values)
}

#[test]
fn commands_print_the_output_that_the_tutorial_shows() {
    let steps = steps();
    assert_eq!(steps.len(), TUTORIAL.lines().filter(|line| line.starts_with(PROMPT)).count());
    assert_eq!(steps.last().unwrap().input, ["quit"]);

    let folder = data_dir(3);
    let mut session = Session::start(folder.path());
    // The welcome text precedes the first command.
    let mut may_skip = true;
    for step in steps {
        step.input.iter().for_each(|line| session.type_line(line));
        for line in step.output {
            if line != OMITTED {
                session.expect(line, may_skip);
            }
            may_skip = line == OMITTED;
        }
    }
    session.expect_exit();
}
