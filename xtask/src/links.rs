//! Finds references to files and headings that do not exist.

use crate::{Finding, Source, root};
use std::path::Path;

/// Finds the relative links of a Markdown file whose file or anchor does not exist.
pub fn broken_links(page: &Source) -> Vec<Finding> {
    let own_path = root().join(&page.path);
    let mut found = Vec::new();
    for (number, line) in outside_code_blocks(page.lines.iter().map(String::as_str)) {
        for target in link_targets(line) {
            let (file, anchor) = split_anchor(&target);
            let path = match file {
                "" => own_path.clone(),
                _ => own_path.with_file_name(file),
            };
            if !file.contains(':') && !exists(&path, anchor) {
                found.push(format!("{}:{number}: {target}", page.path));
            }
        }
    }
    found
}

/// Finds the paths of pages below `docs/` that a file names and that do not exist.
pub fn missing_pages(source: &Source) -> Vec<Finding> {
    let is_in_path = |c: char| c.is_ascii_alphanumeric() || "/_-.#".contains(c);
    let mut found = Vec::new();
    for (number, line) in (1..).zip(&source.lines) {
        for word in line.split(|c| !is_in_path(c)).map(|word| word.trim_matches(['.', '/'])) {
            let (file, anchor) = split_anchor(word);
            let is_page = file.starts_with("docs/") && file.ends_with(".md");
            if is_page && !exists(&root().join(file), anchor) {
                found.push(format!("{}:{number}: {word}", source.path));
            }
        }
    }
    found
}

/// Numbers the lines of a Markdown text from 1, and omits fenced code blocks.
fn outside_code_blocks<'a>(
    lines: impl Iterator<Item = &'a str>,
) -> impl Iterator<Item = (usize, &'a str)> {
    let mut is_code = false;
    (1..).zip(lines).filter(move |(_, line)| {
        is_code ^= line.trim_start().starts_with("```");
        !is_code
    })
}

/// Returns the targets of a line's links, images and link definitions.
fn link_targets(line: &str) -> Vec<String> {
    let without_code: String = line.split('`').step_by(2).collect();
    let definition = without_code.strip_prefix('[').and_then(|rest| rest.split_once("]: "));
    let targets = without_code.split("](").skip(1).chain(definition.map(|(_, rest)| rest));
    targets.filter_map(|rest| rest.split([')', ' ']).next()).map(str::to_owned).collect()
}

fn split_anchor(target: &str) -> (&str, Option<&str>) {
    target.split_once('#').map_or((target, None), |(file, anchor)| (file, Some(anchor)))
}

/// Whether a file or directory exists, and has a heading with this anchor if one is given.
fn exists(path: &Path, anchor: Option<&str>) -> bool {
    let Some(anchor) = anchor else { return path.exists() };
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let mut headings = outside_code_blocks(text.lines()).filter(|(_, line)| line.starts_with('#'));
    headings.any(|(_, heading)| anchor_of(heading) == anchor)
}

/// Converts a heading to its anchor as GitHub does: lower case, no punctuation, hyphens for spaces.
fn anchor_of(heading: &str) -> String {
    let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    title.chars().filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_')).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn readme(text: &str) -> Source {
        Source { path: "README.md".into(), lines: text.lines().map(str::to_owned).collect() }
    }

    #[test]
    fn links_to_missing_files_and_anchors_are_reported() {
        let page = readme(
            "[a](LICENSE) [`b`](#limits) [c](docs/install.md#build-and-install) [d](https://e.org)\n\
             [a](absent.md) [b](#absent) ![c](SECURITY.md#limits) `[d](code)`\n\
             ```\n[a](code)\n```\n\
             [a]: absent",
        );
        let expected = ["2: absent.md", "2: #absent", "2: SECURITY.md#limits", "6: absent"];
        assert_eq!(broken_links(&page), expected.map(|place| format!("README.md:{place}")));
    }

    #[test]
    fn paths_of_missing_pages_are_reported() {
        // Assembled here, because the check also reads this file.
        let absent = format!("docs/{}.md", "absent");
        let source = readme(&format!("// See `docs/install.md` and ../{absent}."));
        assert_eq!(missing_pages(&source), [format!("README.md:1: {absent}")]);
    }
}
