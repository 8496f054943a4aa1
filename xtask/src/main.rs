//! `cargo xtask dist`: builds the packages that docs/install.md describes.

mod dist;

use std::path::PathBuf;
use std::process::ExitCode;

const USAGE: &str = "\
usage: cargo xtask dist [--binary PATH] [--output DIRECTORY]
       cargo xtask licences

`dist` writes a tarball, a .deb and SHA256SUMS. `licences` prints those of the crates in the binary.

  --binary PATH        package this build of the checkout instead of a new release build
  --output DIRECTORY   where to write the files [default: target/dist]";

fn main() -> ExitCode {
    let words = || std::env::args_os().skip(1);
    let (task, result) = if words().eq(["licences"]) {
        ("licences", dist::licences::of_dependencies().map(|text| print!("{text}")))
    } else if let Some(options) = parse(words()) {
        ("dist", dist::run(options))
    } else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("cargo xtask {task}: {error}");
            ExitCode::FAILURE
        }
    }
}

fn parse(mut words: impl Iterator<Item = std::ffi::OsString>) -> Option<dist::Options> {
    words.next().filter(|task| task == "dist")?;
    let mut options = dist::Options::default();
    while let Some(word) = words.next() {
        let word = word.to_str()?;
        let (flag, value) = match word.split_once('=') {
            Some((flag, value)) => (flag, PathBuf::from(value)),
            None => (word, PathBuf::from(words.next()?)),
        };
        match flag {
            "--binary" => options.binary = Some(value),
            "--output" => options.output = Some(value),
            _ => return None,
        }
    }
    Some(options)
}
