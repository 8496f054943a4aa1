//! Writes the generated parts of docs/performance.md and README.md.

use std::fs;

use super::{plots, summary};
use crate::error::{Context, Error, Result};
use crate::findings::Findings;
use crate::programs::root;

const BEGIN: &str = "<!-- written by `bench compare --write-docs`: begin -->";
const END: &str = "<!-- written by `bench compare --write-docs`: end -->";

/// Flags whose values are paths on the machine of the run.
const PATH_FLAGS: [&str; 4] = ["--etcd", "--raft-kv", "--data", "--out"];

/// Writes the summary of this run, and its headline figures if it has them all.
pub fn write(findings: &Findings) -> Result {
    for chart in plots::all(findings) {
        let path = root().join("docs/images").join(chart.file_name);
        fs::write(&path, chart.svg).context(path.display())?;
    }
    rewrite("docs/performance.md", &(summary(findings) + &plots::links(findings, "images/")))?;
    let Some(table) = summary::headline(findings) else {
        println!("README.md is unchanged: a headline figure is missing; use --only headline");
        return Ok(());
    };
    rewrite("README.md", &table)
}

/// Renders the summary of this run, with its command line.
pub fn summary(findings: &Findings) -> String {
    let arguments = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
    summary::render(findings, &command(arguments))
}

/// Replaces the text between the marks of a document.
fn rewrite(path: &str, new: &str) -> Result {
    let document = root().join(path);
    let text = fs::read_to_string(&document).context(document.display())?;
    let text = replaced(&text, new)
        .ok_or_else(|| Error(format!("{} has no marks: {BEGIN}", document.display())))?;
    fs::write(&document, text).context(document.display())?;
    println!("wrote {}", document.display());
    Ok(())
}

/// Returns the command line that repeats this run, without local paths.
fn command(mut arguments: impl Iterator<Item = String>) -> String {
    let mut command = "cargo run --release -p bench --".to_owned();
    while let Some(word) = arguments.next() {
        if PATH_FLAGS.contains(&word.as_str()) {
            arguments.next();
        } else if !word.split_once('=').is_some_and(|(flag, _)| PATH_FLAGS.contains(&flag)) {
            command += &format!(" {word}");
        }
    }
    command
}

fn replaced(text: &str, tables: &str) -> Option<String> {
    let (before, rest) = text.split_once(BEGIN)?;
    let (_, after) = rest.split_once(END)?;
    Some(format!("{before}{BEGIN}\n\n{tables}\n{END}{after}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_between_the_marks_changes() {
        let text = format!("a\n{BEGIN}\nold\n{END}\nb\n");
        let new = replaced(&text, "new\n").unwrap();
        assert_eq!(new, format!("a\n{BEGIN}\n\nnew\n\n{END}\nb\n"));
        assert_eq!(replaced(&new, "new\n").unwrap(), new);
        assert_eq!(replaced("no marks", "new"), None);
    }

    #[test]
    fn command_omits_local_paths() {
        let words = "compare --etcd /e --keys=5 --out=/o --only put".split(' ').map(str::to_owned);
        assert_eq!(command(words), "cargo run --release -p bench -- compare --keys=5 --only put");
    }

    #[test]
    fn documents_have_their_marks() {
        for path in ["docs/performance.md", "README.md"] {
            let text = fs::read_to_string(root().join(path)).unwrap();
            assert!(replaced(&text, "").is_some(), "{path}");
        }
    }
}
