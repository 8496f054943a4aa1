//! `cargo xtask dist`: builds the packages that docs/install.md describes.

mod dist;

use std::path::PathBuf;
use std::process::ExitCode;

const USAGE: &str = "\
usage: cargo xtask dist [--arch NAME | --system-glibc] [--profile FILE] [--image] [--output DIRECTORY]
       cargo xtask dist --binary PATH [--system-glibc] [--image] [--output DIRECTORY]
       cargo xtask binary [--profile FILE] [--output DIRECTORY]
       cargo xtask licences

`dist` writes a tarball, a .deb, the profile of their build and SHA256SUMS. `binary` writes only the
binary, for this system's glibc. `licences` prints those of the crates in the binary.

  --arch NAME          build for x86_64 or aarch64 [default: this machine's]
  --system-glibc       use this system's C compiler and glibc instead of conda-forge's glibc 2.28
  --image              also write the container image, as an archive for `docker load`
  --binary PATH        package this build of the checkout instead of a new profile-guided build
  --profile FILE       build with this profile of the checkout instead of training a new one
  --output DIRECTORY   where to write the files [default: target/dist]";

fn main() -> ExitCode {
    let words = || std::env::args_os().skip(1);
    let (task, result) = if words().eq(["licences"]) {
        ("licences", dist::licences::of_dependencies("host-tuple").map(|text| print!("{text}")))
    } else if let Some(options) = parse("dist", words()) {
        ("dist", dist::run(options))
    } else if let Some(options) = parse("binary", words()) {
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
        let switch = match word {
            "--image" => Some(&mut options.has_image),
            "--system-glibc" => Some(&mut options.uses_system_glibc),
            _ => None,
        };
        if let Some(switch) = switch {
            *switch = (task == "dist").then_some(true)?;
            continue;
        }
        let (flag, value) = match word.split_once('=') {
            Some((flag, value)) => (flag, PathBuf::from(value)),
            None => (word, PathBuf::from(words.next()?)),
        };
        match flag {
            "--arch" if task == "dist" => options.architecture = Some(value.to_str()?.to_owned()),
            "--binary" if task == "dist" => options.binary = Some(value),
            "--profile" => options.profile = Some(value),
            "--output" => options.output = Some(value),
            _ => return None,
        }
    }
    let has_conflict = options.binary.is_some() && options.profile.is_some()
        || options.architecture.is_some()
            && (options.binary.is_some() || options.uses_system_glibc);
    (!has_conflict).then_some(options)
}
