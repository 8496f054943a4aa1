//! Checks on the sources, the documents and the published packages.

mod interfaces;
mod package;
mod tidy;
