//! Builds a tree of keys and values from YAML or JSON, with line numbers and within fixed limits.
//!
//! Scalars stay text, because the flag decides their type: `no` is a boolean for `pre-vote`, and a
//! name for `name`.

use crate::base::limits::{
    CONFIG_FILE_BYTES_MAX, CONFIG_FILE_DEPTH_MAX, CONFIG_FILE_KEY_BYTES_MAX, CONFIG_FILE_NODES_MAX,
};
use crate::settings::file::problem::Problem;
use saphyr_parser::{Event, Parser, ScalarStyle, ScanError, StrInput, Tag};
use std::collections::BTreeMap;

/// A value, with aliases and merge keys expanded.
#[derive(Clone, Debug)]
pub enum Value {
    Null,
    Scalar(String),
    List(Vec<Value>),
    Section(Vec<Entry>),
}

/// A key and its value.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The key in lower case, because etcd matches keys regardless of case.
    pub key: String,
    pub line: usize,
    pub value: Value,
    /// Whether the value has an anchor, so that the key may exist only to hold it.
    pub is_anchored: bool,
}

/// Returns the top-level entries of a file.
///
/// # Errors
/// Wrong syntax, a duplicate key, a second document, or an exceeded limit.
pub fn parse(text: &str) -> Result<Vec<Entry>, Problem> {
    let text = &indent_lines_in_brackets(text);
    let mut reader = Reader {
        text,
        events: Parser::new_from_str(text),
        anchors: BTreeMap::new(),
        size: Size::default(),
        line: 1,
        last_key: None,
    };
    let mut found = None;
    loop {
        let event = match reader.next()? {
            Event::StreamEnd => return Ok(found.unwrap_or_default()),
            Event::StreamStart | Event::DocumentStart(_) | Event::DocumentEnd => continue,
            event => event,
        };
        let line = reader.line;
        let problem = match reader.value(event, 0)? {
            Value::Null => continue,
            _ if found.is_some() => "a second YAML document begins; remove the `---` before it",
            Value::Section(entries) => {
                found = Some(entries);
                continue;
            }
            Value::Scalar(_) | Value::List(_) => reader.common_mistake(line).unwrap_or(
                "expected lines such as `name: m1`, with a space after the colon, or a JSON object",
            ),
        };
        return Err(Problem::at(line, problem));
    }
}

/// Indents the lines inside `[]` and `{}` that YAML 1.2 refuses, such as a `]` below the first letter
/// of its key. etcd accepts them, and indentation has no meaning there.
fn indent_lines_in_brackets(text: &str) -> String {
    // Each line costs one more pass of the parser.
    const LINES_MAX: usize = 32;
    const ERRORS: [&str; 2] = ["invalid indentation", "invalid indentation in flow construct"];
    let mut text = text.to_owned();
    for _ in 0..LINES_MAX {
        let error = Parser::new_from_str(&text).take(CONFIG_FILE_NODES_MAX).find_map(Result::err);
        let Some(error) = error.filter(|error| ERRORS.contains(&error.info())) else { break };
        let before = text.split_inclusive('\n').take(error.marker().line() - 1);
        text.insert_str(before.map(str::len).sum(), &" ".repeat(4 * CONFIG_FILE_DEPTH_MAX));
    }
    text
}

/// The size of a value with its aliases expanded.
#[derive(Clone, Copy, Default)]
struct Size {
    nodes: usize,
    bytes: usize,
}

struct Reader<'a> {
    text: &'a str,
    events: Parser<'a, StrInput<'a>>,
    anchors: BTreeMap<usize, (Value, Size)>,
    /// The size of everything that was read so far.
    size: Size,
    /// The line of the latest event.
    line: usize,
    last_key: Option<String>,
}

impl<'a> Reader<'a> {
    fn next(&mut self) -> Result<Event<'a>, Problem> {
        let Some(next) = self.events.next() else { return Ok(Event::StreamEnd) };
        let (event, span) = next.map_err(|error| self.syntax_error(&error))?;
        self.line = span.start.line();
        Ok(event)
    }

    /// Reads the value that begins with `event`.
    fn value(&mut self, event: Event<'a>, depth: usize) -> Result<Value, Problem> {
        if depth > CONFIG_FILE_DEPTH_MAX {
            return Err(self.problem(&format!("more than {CONFIG_FILE_DEPTH_MAX} nested levels")));
        }
        let (before, (anchor, tag)) = (self.size, properties(&event));
        if tag.is_some_and(|tag| !tag.is_yaml_core_schema() || tag.suffix == "binary") {
            return Err(self.problem("tags are not supported; quote a value that begins with `!`"));
        }
        let bytes = if let Event::Scalar(text, ..) = &event { text.len() } else { 0 };
        self.count(Size { nodes: 1, bytes })?;
        let value = match event {
            Event::Scalar(text, style, ..) => scalar(&text, style),
            Event::SequenceStart(..) => Value::List(self.list(depth + 1)?),
            Event::MappingStart(..) => Value::Section(self.section(depth + 1)?),
            Event::Alias(anchor) => self.expand(anchor)?,
            _ => return Err(self.problem("expected a value")),
        };
        if anchor != 0 {
            let (nodes, bytes) = (self.size.nodes - before.nodes, self.size.bytes - before.bytes);
            self.anchors.insert(anchor, (value.clone(), Size { nodes, bytes }));
        }
        Ok(value)
    }

    fn list(&mut self, depth: usize) -> Result<Vec<Value>, Problem> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                Event::SequenceEnd => return Ok(items),
                event => items.push(self.value(event, depth)?),
            }
        }
    }

    fn section(&mut self, depth: usize) -> Result<Vec<Entry>, Problem> {
        let mut entries: Vec<Entry> = Vec::new();
        loop {
            let event = self.next()?;
            if event == Event::MappingEnd {
                return merge(entries);
            }
            let line = self.line;
            let key = match self.value(event, depth)? {
                Value::Scalar(key) if key.len() <= CONFIG_FILE_KEY_BYTES_MAX => {
                    key.to_ascii_lowercase()
                }
                _ => return Err(self.problem("expected a key; quote a value that begins with `{`")),
            };
            // The parser joins a stray line with the next key, which would then be ignored. The
            // message omits such a key, because it may include a value.
            if key.contains([':', '=', '"', ' ', '\u{a0}']) {
                let general = "a key has a space, a quote, `=` or `:`; write `key: value`";
                return Err(self.problem(self.common_mistake(line).unwrap_or(general)));
            }
            if let Some(first) = entries.iter().find(|entry| entry.key == key) {
                let text = format!("key {key:?} is also set at line {}; remove one", first.line);
                return Err(Problem::at(line, text));
            }
            self.last_key = Some(key.clone());
            let event = self.next()?;
            let is_anchored = properties(&event).0 != 0;
            entries.push(Entry { key, line, value: self.value(event, depth)?, is_anchored });
        }
    }

    /// Returns the value of an alias. Its size is counted first, so that aliases of aliases cannot
    /// exhaust memory.
    fn expand(&mut self, anchor: usize) -> Result<Value, Problem> {
        let Some(&(_, size)) = self.anchors.get(&anchor) else {
            return Err(self.problem("an alias refers to the value that contains it"));
        };
        self.count(size)?;
        Ok(self.anchors[&anchor].0.clone())
    }

    fn count(&mut self, size: Size) -> Result<(), Problem> {
        self.size.nodes += size.nodes;
        self.size.bytes += size.bytes;
        if self.size.nodes > CONFIG_FILE_NODES_MAX || self.size.bytes > CONFIG_FILE_BYTES_MAX {
            return Err(self.problem(&format!(
                "with its aliases expanded, the file exceeds {CONFIG_FILE_NODES_MAX} keys and \
                 values or {} MiB",
                CONFIG_FILE_BYTES_MAX >> 20
            )));
        }
        Ok(())
    }

    fn syntax_error(&mut self, error: &ScanError) -> Problem {
        // An error at the end of the text is reported in a line that does not exist.
        self.line = error.marker().line().min(self.text.lines().count());
        let advice = if error.info().contains("indentation") {
            "; indent each line of a list or a quoted value further than its key"
        } else {
            ""
        };
        let general = format!("invalid YAML or JSON: {}{advice}", error.info());
        self.problem(self.common_mistake(self.line).unwrap_or(&general))
    }

    /// Names a mistake in a line that the parser's own error would not explain.
    fn common_mistake(&self, number: usize) -> Option<&'static str> {
        let line = self.text.lines().nth(number.checked_sub(1)?)?;
        let (indentation, content) = line.split_at(line.len() - line.trim_start().len());
        let is_json = self.text.trim_start().starts_with('{');
        if indentation.contains('\t') && !is_json {
            Some("the line is indented with a tab; YAML needs spaces")
        } else if line.contains('\u{a0}') {
            Some("the line has a no-break space; replace it with a space")
        } else if content.starts_with("//") || content.starts_with("/*") {
            Some("a comment must begin with `#`")
        } else {
            None
        }
    }

    fn problem(&self, text: &str) -> Problem {
        let place = self.last_key.as_ref().map(|key| format!("after key {key:?}: "));
        Problem::at(self.line, place.unwrap_or_default() + text)
    }
}

/// Returns the anchor of the value that begins with `event`, or 0, and its tag.
fn properties<'e>(event: &'e Event<'_>) -> (usize, Option<&'e Tag>) {
    match event {
        Event::Scalar(_, _, anchor, tag)
        | Event::SequenceStart(anchor, tag)
        | Event::MappingStart(anchor, tag) => (*anchor, tag.as_deref()),
        _ => (0, None),
    }
}

fn scalar(text: &str, style: ScalarStyle) -> Value {
    match style {
        ScalarStyle::Plain if matches!(text, "" | "~" | "null" | "Null" | "NULL") => Value::Null,
        ScalarStyle::Literal | ScalarStyle::Folded => Value::Scalar(text.trim_end().to_owned()),
        _ => Value::Scalar(text.to_owned()),
    }
}

/// Replaces the merge key `<<` with the entries of its sections. A section's own keys win, then
/// those of the earlier merged section.
fn merge(mut entries: Vec<Entry>) -> Result<Vec<Entry>, Problem> {
    let Some(position) = entries.iter().position(|entry| entry.key == "<<") else {
        return Ok(entries);
    };
    let Entry { line, value, .. } = entries.remove(position);
    let sections = if let Value::List(sections) = value { sections } else { vec![value] };
    for section in sections {
        let Value::Section(merged) = section else {
            return Err(Problem::at(line, "key \"<<\" needs the alias of a section"));
        };
        for entry in merged {
            if entries.iter().all(|own| own.key != entry.key) {
                entries.push(entry);
            }
        }
    }
    Ok(entries)
}
