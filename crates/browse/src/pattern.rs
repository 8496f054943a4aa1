//! Patterns whose searches take bounded time.
//!
//! A lazy DFA takes constant time for a byte, unless it has to build a new state for it. So a search
//! ends when it has filled the memory for states twice.

use crate::page::Error;
use proto::keys::FindRequest;
use regex_automata::hybrid::dfa::DFA;
use regex_automata::hybrid::regex::{Cache, Regex};
use regex_automata::nfa::thompson;
use regex_automata::util::{prefilter::Prefilter, syntax};
use regex_automata::{Input, MatchKind};
use std::iter::successors;
use std::ops::Range;

/// Maximum length of a pattern, in bytes.
const PATTERN_BYTES_MAX: usize = 4096;
/// Maximum memory of a compiled pattern, in bytes. It bounds the work for each new state.
const COMPILED_BYTES_MAX: usize = 1 << 20;
/// Maximum memory of the states, in bytes.
const STATES_BYTES_MAX: usize = if cfg!(test) { 256 << 10 } else { 4 << 20 };

/// The pattern of one page, with the states that its searches have built.
pub(crate) struct Pattern {
    regex: Regex,
    states: Cache,
}

impl Pattern {
    /// Compiles the pattern of a request.
    pub(crate) fn new(request: &FindRequest) -> Result<Pattern, Error> {
        if request.pattern.len() > PATTERN_BYTES_MAX {
            return Err(invalid(&format!("it is longer than {PATTERN_BYTES_MAX} bytes")));
        }
        let (text, is_unicode): (String, _) = match str::from_utf8(&request.pattern) {
            Ok(text) if request.is_regex => (text.to_owned(), !text.is_ascii()),
            Err(_) if request.is_regex => {
                return Err(invalid(r"it is not UTF-8; write such bytes as \xFF"));
            }
            Ok(text) if !text.is_ascii() => {
                (text.chars().map(|it| format!(r"\x{{{:x}}}", u32::from(it))).collect(), true)
            }
            _ => (request.pattern.iter().map(|it| format!(r"\x{it:02x}")).collect(), false),
        };
        let syntax = syntax::Config::new().utf8(false).unicode(is_unicode);
        let syntax = syntax.case_insensitive(request.ignores_case);
        let parsed = syntax::parse_with(&text, &syntax).map_err(|error| explained(&error))?;
        if parsed.properties().look_set().contains_word_unicode() {
            return Err(invalid(r"only ASCII word boundaries are supported; write (?-u:\b)"));
        }
        let dfa = DFA::config()
            .prefilter(Prefilter::from_hir_prefix(MatchKind::LeftmostFirst, &parsed))
            .cache_capacity(STATES_BYTES_MAX)
            .skip_cache_capacity_check(true)
            .minimum_cache_clear_count(Some(1));
        let nfa = thompson::Config::new().utf8(false).nfa_size_limit(Some(COMPILED_BYTES_MAX));
        let regex = Regex::builder().syntax(syntax).thompson(nfa).dfa(dfa).build(&text);
        let regex = regex.map_err(|error| explained(&error))?;
        Ok(Pattern { states: regex.create_cache(), regex })
    }

    /// Returns the first match in a text.
    ///
    /// # Errors
    /// When the searches so far have needed too many states.
    pub(crate) fn find(&mut self, text: &[u8]) -> Result<Option<Range<usize>>, Error> {
        match self.regex.try_search(&mut self.states, &Input::new(text)) {
            Ok(found) => Ok(found.map(|found| found.range())),
            Err(_) => {
                Err(invalid("a search with it takes too long; use smaller repetition counts"))
            }
        }
    }
}

fn invalid(why: &str) -> Error {
    Error::Invalid(format!("the pattern cannot be used: {why}"))
}

fn explained(error: &dyn std::error::Error) -> Error {
    let why = successors(Some(error), |error| error.source()).last().unwrap_or(error).to_string();
    // The earlier lines of a syntax error repeat the pattern.
    invalid(why.lines().last().unwrap_or_default().trim_start_matches("error: "))
}
