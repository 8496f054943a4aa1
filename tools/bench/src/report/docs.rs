//! Writes the generated parts of docs/reference/performance.md, docs/reference/benchmarks.md and README.md.

use std::fs;

use super::markdown::{self, Extent, Page};
use super::{caption, plots};
use crate::error::{Context, Error, Result};
use crate::findings::Findings;
use crate::programs::root;
use crate::selection::HEADLINE;

const PERFORMANCE: &str = "docs/reference/performance.md";
/// The folder of the charts, relative to [`PERFORMANCE`], which shows them.
const IMAGES: &str = "../images/";
const BENCHMARKS: &str = "docs/reference/benchmarks.md";
/// The section of the measurements that are outside the headline and have no section of their own.
const FURTHER: &str = "further";

/// Writes each scenario of `sections` into its own section, the headline measurements into the main
/// results, and all others into [`FURTHER`]. A section without new figures stays as it is.
pub fn write(mut findings: Findings, sections: &[&str]) -> Result {
    let headline = markdown::headline(&findings);
    for &section in sections {
        let mut own = Findings::new(findings.full, findings.machine.clone());
        own.scenarios = findings.scenarios.extract_if(.., |it| it.name == section).collect();
        write_pages(&own, Some(section))?;
    }
    let mut further = Findings::new(findings.full, findings.machine.clone());
    let is_further = |name: &str| !HEADLINE.contains(&name);
    further.rows = findings.rows.extract_if(.., |(row, _)| is_further(&row.name())).collect();
    further.scenarios = findings.scenarios.extract_if(.., |it| is_further(it.name)).collect();
    write_pages(&further, Some(FURTHER))?;
    if !markdown::has_figures(&findings) {
        return Ok(());
    }
    for chart in plots::all(&findings) {
        let path = root().join(PERFORMANCE).with_file_name(IMAGES).join(chart.file_name);
        fs::write(&path, chart.svg).context(path.display())?;
    }
    write_pages(&findings, None)?;
    let Some(table) = headline else {
        println!("README.md is unchanged: a headline figure is missing; use --only headline");
        return Ok(());
    };
    rewrite("README.md", None, &table)
}

/// Writes the figures of a section, or the main results, into the pages to which they belong.
fn write_pages(findings: &Findings, section: Option<&str>) -> Result {
    let extent = if section.is_some() { Extent::Section } else { Extent::Summary };
    for (page, path) in [(Page::Guide, PERFORMANCE), (Page::Reference, BENCHMARKS)] {
        let Some(mut text) = markdown::render_page(findings, &own_command(findings), extent, page)
        else {
            continue;
        };
        if page == Page::Guide && section.is_none() {
            text += &plots::links(findings, IMAGES);
        }
        rewrite(path, section, &text)?;
    }
    Ok(())
}

/// Renders the results of this run, with its command line.
pub fn render(findings: &Findings, extent: Extent) -> String {
    markdown::render(findings, &own_command(findings), extent)
}

fn own_command(findings: &Findings) -> String {
    let arguments = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
    caption::command(arguments, &findings.machine)
}

/// Returns the marks around the figures of a section, or around all others.
fn marks(section: Option<&str>) -> [String; 2] {
    let only = section.map(|name| format!("--only {name} ")).unwrap_or_default();
    ["begin", "end"]
        .map(|end| format!("<!-- written by `bench compare {only}--write-docs`: {end} -->"))
}

/// Replaces the text between the marks of a document.
fn rewrite(path: &str, section: Option<&str>, new: &str) -> Result {
    let (document, marks) = (root().join(path), marks(section));
    let text = fs::read_to_string(&document).context(document.display())?;
    let text = replaced(&caption::expand_repeats(&text), &marks, new)
        .ok_or_else(|| Error(format!("{} has no marks: {}", document.display(), marks[0])))?;
    fs::write(&document, caption::shorten_repeats(&text)).context(document.display())?;
    println!("wrote {}", document.display());
    Ok(())
}

fn replaced(text: &str, [begin, end]: &[String; 2], tables: &str) -> Option<String> {
    let (before, rest) = text.split_once(begin)?;
    let (_, after) = rest.split_once(end)?;
    Some(format!("{before}{begin}\n\n{tables}\n{end}{after}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_between_the_marks_changes() {
        let own @ [begin, end] = &marks(None);
        let text = format!("a\n{begin}\nold\n{end}\nb\n");
        let new = replaced(&text, own, "new\n").unwrap();
        assert_eq!(new, format!("a\n{begin}\n\nnew\n\n{end}\nb\n"));
        assert_eq!(replaced(&new, own, "new\n").unwrap(), new);
        assert_eq!(replaced(&new, &marks(Some("cost-backup")), "new"), None);
    }

    #[test]
    fn links_lead_from_the_page_to_its_charts() {
        assert!(root().join(PERFORMANCE).with_file_name(IMAGES).join("puts.svg").is_file());
    }

    #[test]
    fn documents_have_their_marks() {
        let mut marked = vec![(PERFORMANCE, None), (BENCHMARKS, None), ("README.md", None)];
        marked.extend([(PERFORMANCE, Some("cloud-regions-3")), (BENCHMARKS, Some(FURTHER))]);
        for name in crate::scenarios::own_sections() {
            let path = if name.ends_with("-leader") { PERFORMANCE } else { BENCHMARKS };
            marked.push((path, Some(name)));
        }
        for (path, section) in marked {
            let text = fs::read_to_string(root().join(path)).unwrap();
            assert!(replaced(&text, &marks(section), "").is_some(), "{path}: {section:?}");
        }
    }
}
