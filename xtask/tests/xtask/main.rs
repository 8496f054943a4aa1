//! Checks on the sources, the documents and the published packages.

mod package;
mod tidy;
