//! Keeps users' text from becoming code. Each place where text can go has one function.

mod shell;
mod terminal;

pub use shell::{flag_line, shell_word};
pub use terminal::{for_terminal, is_control, one_line, without_passwords, write_text};
