//! `cargo xtask dist`: builds the packages that docs/install.md describes.

mod dist;

use std::path::PathBuf;
use std::process::ExitCode;

const USAGE: &str = "\
usage: cargo xtask dist [--binary PATH | --profile FILE] [--output DIRECTORY]
       cargo xtask binary [--profile FILE] [--output DIRECTORY]
       cargo xtask licences

`dist` writes a tarball, a .deb, the profile of their build and SHA256SUMS. `binary` writes only the
binary. `licences` prints those of the crates in the binary.

  --binary PATH        package this build of the checkout instead of a new profile-guided build
  --profile FILE       build with this profile of the checkout instead of training a new one
  --output DIRECTORY   where to write the files [default: target/dist]";

fn main() -> ExitCode {
    let words = || std::env::args_os().skip(1);
    let (task, result) = if words().eq(["licences"]) {
        ("licences", dist::licences::of_dependencies().map(|text| print!("{text}")))
    } else if let Some(options) = parse("dist", words()) {
        ("dist", dist::run(options))
    } else if let Some(options) = parse("binary", words()).filter(|it| it.binary.is_none()) {
        ("binary", dist::binary(options))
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

fn parse(task: &str, mut words: impl Iterator<Item = std::ffi::OsString>) -> Option<dist::Options> {
    words.next().filter(|first| first == task)?;
    let mut options = dist::Options::default();
    while let Some(word) = words.next() {
        let word = word.to_str()?;
        let (flag, value) = match word.split_once('=') {
            Some((flag, value)) => (flag, PathBuf::from(value)),
            None => (word, PathBuf::from(words.next()?)),
        };
        match flag {
            "--binary" => options.binary = Some(value),
            "--profile" => options.profile = Some(value),
            "--output" => options.output = Some(value),
            _ => return None,
        }
    }
    (options.binary.is_none() || options.profile.is_none()).then_some(options)
}
