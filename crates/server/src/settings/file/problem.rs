//! Errors and warnings about a configuration file.

/// An error or a warning about a configuration file. The text never quotes a value that may be a
/// secret.
#[derive(Debug)]
pub struct Problem {
    line: Option<usize>,
    text: String,
}

impl Problem {
    /// Creates a problem at a line, which counts from 1.
    pub fn at(line: usize, text: impl Into<String>) -> Problem {
        Problem { line: Some(line), text: text.into() }
    }

    /// Creates a problem of the whole file.
    pub fn of_file(text: impl Into<String>) -> Problem {
        Problem { line: None, text: text.into() }
    }

    /// Returns the message for the file at `path`.
    pub fn message(&self, path: &str) -> String {
        match self.line {
            Some(line) => format!("{path}, line {line}: {}", self.text),
            None => format!("configuration file {path}: {}", self.text),
        }
    }
}
