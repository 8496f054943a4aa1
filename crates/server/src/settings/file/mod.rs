//! The configuration file: YAML or JSON with etcd's keys.
//!
//! The file is only translated into flags. Their values are validated as on the command line, and
//! [`ConfigFile::places_of_flags_in`] leads from the resulting messages back to keys and lines.

mod keys;
mod problem;
#[cfg(test)]
mod tests;
mod text;
mod values;
mod yaml;

use crate::settings::flag_names::find;
use crate::settings::flag_table::Flag;
use keys::Meaning;
use problem::Problem;
use std::collections::BTreeMap;
use yaml::{Entry, Value};

/// The flags that a configuration file sets.
#[derive(Debug, PartialEq, Eq)]
pub struct ConfigFile {
    path: String,
    settings: Settings,
}

type Settings = BTreeMap<&'static str, Setting>;

/// The value of a flag, and its place in the file.
#[derive(Debug, PartialEq, Eq)]
struct Setting {
    key: String,
    line: usize,
    value: String,
}

impl ConfigFile {
    /// Reads a file, and adds to the `warnings`.
    ///
    /// # Errors
    /// A message with the path, and with the line and the key if there is one.
    pub fn read(path: String, warnings: &mut Vec<String>) -> Result<ConfigFile, String> {
        let mut translation = Translation::default();
        text::read(&path)
            .and_then(|text| yaml::parse(&text))
            .and_then(|entries| translation.add_section("", &entries))
            .map_err(|problem| problem.message(&path))?;
        translation.finish();
        warnings.extend(translation.warnings.iter().map(|warning| warning.message(&path)));
        Ok(ConfigFile { path, settings: translation.settings })
    }

    /// Returns the path as it was given.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Returns whether the file gives a flag a value.
    pub fn sets(&self, flag: &str) -> bool {
        self.settings.contains_key(flag)
    }

    /// Returns the flags that the file sets, with their values.
    pub fn values(&self) -> impl Iterator<Item = (&'static str, String)> {
        self.settings.iter().map(|(flag, setting)| (*flag, setting.value.clone()))
    }

    /// Returns the path, and the key and line of each `--flag` in a message, if it names any. An
    /// unset flag is listed with its key, because adding it to the command line would not help.
    pub fn places_of_flags_in(&self, message: &str) -> Option<String> {
        let words = message.split(|it: char| !it.is_ascii_alphanumeric() && it != '-');
        let mut places = Vec::new();
        for flag in words.filter_map(|word| find(word.strip_prefix("--")?)) {
            let place = match self.settings.get(flag.name) {
                Some(Setting { key, line, .. }) => format!("key {key} at line {line}"),
                None if !flag.is_in_etcd => continue,
                None => format!("key {} is not set", keys::key_of(flag.name)),
            };
            if !places.contains(&place) {
                places.push(place);
            }
        }
        (!places.is_empty()).then(|| format!("{}: {}", self.path, places.join(", ")))
    }
}

/// The translation of entries into flags.
#[derive(Default)]
struct Translation {
    settings: Settings,
    by_old_name: Settings,
    warnings: Vec<Problem>,
}

impl Translation {
    fn add_section(&mut self, section: &str, entries: &[Entry]) -> Result<(), Problem> {
        for (index, entry) in entries.iter().enumerate() {
            let key = keys::join(section, &entry.key);
            match (keys::meaning(section, &entry.key), &entry.value) {
                (Meaning::Flag(flag), _) => {
                    add_flag(&mut self.settings, &mut self.warnings, flag, key, entry)?;
                }
                (Meaning::OldName(flag), _) => {
                    add_flag(&mut self.by_old_name, &mut self.warnings, flag, key, entry)?;
                }
                (Meaning::Section(path), Value::Section(inner)) => self.add_section(path, inner)?,
                (Meaning::Section(path), Value::Null) => {
                    check_indentation(path, entries.get(index + 1))?;
                }
                (Meaning::Section(_), _) => {
                    let text = format!("key {key}: expected a section of indented keys");
                    return Err(Problem::at(entry.line, text));
                }
                (Meaning::NoEffect, Value::Null) => {}
                (Meaning::NoEffect, _) => {
                    self.warnings.push(Problem::at(entry.line, format!("key {key:?} is ignored")));
                }
                (Meaning::Unknown, _) => self.warnings.extend(check_unknown(section, entry)?),
            }
        }
        Ok(())
    }

    /// Adds the flags that were set by their old names. As on the command line, the current name
    /// wins.
    fn finish(&mut self) {
        for (flag, setting) in std::mem::take(&mut self.by_old_name) {
            let is_set = self.settings.contains_key(flag);
            let effect = if is_set { "ignored in favour of" } else { "read as" };
            let text = format!("key {} is an old name and is {effect} {flag}", setting.key);
            self.warnings.push(Problem::at(setting.line, text));
            self.settings.entry(flag).or_insert(setting);
        }
        if self.settings.is_empty() {
            self.warnings.push(Problem::of_file("it sets nothing, so the defaults apply"));
        }
    }
}

fn add_flag(
    settings: &mut Settings,
    warnings: &mut Vec<Problem>,
    flag: &Flag,
    key: String,
    entry: &Entry,
) -> Result<(), Problem> {
    let problem = |text: &str| Problem::at(entry.line, format!("key {key}: {text}"));
    let Some(value) = values::flag_text(flag, &entry.value).map_err(problem)? else {
        return Ok(());
    };
    if let Some(Setting { key: other, line, .. }) = settings.get(flag.name) {
        return Err(problem(&format!("{other} at line {line} is the same setting; remove one")));
    }
    warnings.extend(values::warning(flag, &entry.value).map(|text| problem(&text)));
    settings.insert(flag.name, Setting { key, line: entry.line, value });
    Ok(())
}

/// Refuses a key of a section that follows the empty section without indentation. At the top level,
/// the peers' `cert-file` would be the certificate of the client port.
fn check_indentation(section: &str, next: Option<&Entry>) -> Result<(), Problem> {
    match next {
        Some(Entry { key, line, .. })
            if !matches!(keys::meaning(section, key), Meaning::Unknown) =>
        {
            let text = format!("key {key} follows the empty section {section}; indent it");
            Err(Problem::at(*line, text))
        }
        _ => Ok(()),
    }
}

/// Returns the warning about an unknown key, which etcd ignores.
///
/// # Errors
/// When the key looks like a mistake that would leave a setting at its default.
fn check_unknown(section: &str, entry: &Entry) -> Result<Option<Problem>, Problem> {
    if entry.key.starts_with("x-") {
        return Ok(None);
    }
    let key = keys::join(section, &entry.key);
    let problem = |text: &str| Problem::at(entry.line, format!("unknown key {key:?}{text}"));
    let intended = keys::intended(section, &entry.key);
    if entry.is_anchored {
        return Ok(intended.map(|key| problem(&format!(" is ignored; did you mean {key}?"))));
    }
    if let Some(intended) = intended {
        return Err(problem(&format!("; did you mean {intended}?")));
    }
    if let Value::Section(inner) = &entry.value
        && let Some(known) = inner.iter().find(|entry| find(&entry.key).is_some())
    {
        return Err(problem(&format!(" contains the key {}; move that out of it", known.key)));
    }
    Ok(Some(problem(" is ignored")))
}
