//! Words that were given up stay out: a second word for one thing costs every reader a look-up.

use crate::{Finding, Source, has_word};

/// A word that was given up.
pub struct RetiredWord {
    /// The word as the list has it.
    pub word: String,
    /// The word to use instead.
    pub instead: String,
}

/// Reads a list with lines `word -> instead`, comments and empty lines.
///
/// # Panics
/// On any other line.
pub fn read(list: &str) -> Vec<RetiredWord> {
    let entries = list.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let entries = entries.map(|line| {
        let (word, instead) =
            line.split_once(" -> ").unwrap_or_else(|| panic!("{line:?}: word -> instead"));
        RetiredWord { word: word.into(), instead: instead.into() }
    });
    entries.collect()
}

/// Finds retired words in the lines and the path of a file.
pub fn check(retired: &[RetiredWord], source: &Source) -> Vec<Finding> {
    let mut found = Vec::new();
    let lines = source.lines.iter().map(String::as_str);
    let retired: Vec<_> = retired
        .iter()
        .map(|it| (it, it.word.contains(char::is_uppercase), parts(&it.word)))
        .collect();
    for (number, line) in std::iter::once(source.path.as_str()).chain(lines).enumerate() {
        let words = parts(line);
        for (RetiredWord { word, instead }, is_name, spaced) in &retired {
            if if *is_name { has_word(line, word) } else { words.contains(spaced) } {
                found.push(format!("{}:{number}: {word}, say {instead}", source.path));
            }
        }
    }
    found
}

/// The words of a line in small letters, each between two spaces: of names like `one_two`, `OneTwo` and
/// `ONE_TWO` as well.
fn parts(line: &str) -> String {
    let mut words = String::from(" ");
    let mut before = ' ';
    for letter in line.chars() {
        let begins = letter.is_uppercase() && !before.is_uppercase();
        if (begins || !letter.is_alphanumeric()) && !words.ends_with(' ') {
            words.push(' ');
        }
        if letter.is_alphanumeric() {
            words.extend(letter.to_lowercase());
        }
        before = letter;
    }
    if !words.ends_with(' ') {
        words.push(' ');
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(list: &str, line: &str) -> usize {
        check(&read(list), &Source { path: "x.rs".into(), lines: vec![line.into()] }).len()
    }

    #[test]
    fn a_word_is_found_in_names_and_sentences() {
        let list = "# a comment\n\nold_word -> transfer\n";
        for line in
            ["old_word", "fn old_word_at()", "OldWord", "OLD_WORD", "to old word.", "x.old-word"]
        {
            assert_eq!(found(list, line), 1, "{line}");
        }
        for line in ["older_word", "old_words", "word old", "oldword"] {
            assert_eq!(found(list, line), 0, "{line}");
        }
    }

    #[test]
    fn a_name_is_found_as_it_is() {
        for (line, times) in [("enum Kind { Old }", 1), ("old()", 0), ("OldFrame", 0)] {
            assert_eq!(found("Old -> New", line), times, "{line}");
        }
    }

    #[test]
    fn the_path_counts() {
        assert_eq!(found("x -> y", "nothing"), 1);
    }
}
