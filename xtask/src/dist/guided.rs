//! Builds the binary with profile-guided optimisation.
//!
//! An instrumented build runs the loads of `bench train`, and its counts guide the final build. Both
//! builds must differ only in rustc's flags, or the names of their functions would not match.

use super::architecture::Architecture;
use super::system::{Result, at, cargo, files, output, remove, write};
use std::path::{Path, PathBuf};
use std::process::Command;

fn folder() -> PathBuf {
    xtask::root().join("target/guided")
}

/// A binary, and the profile that it was built with.
pub struct Build {
    pub binary: PathBuf,
    pub profile: Option<PathBuf>,
}

/// Builds with this profile, or else with a new one. Without a `toolchain`, the system's is used.
pub fn build(given: Option<&Path>, toolchain: Option<Architecture>) -> Result<Build> {
    let profile = folder().join("raft-kv.profdata");
    if let Some(given) = given {
        let bytes = at(given, std::fs::read(given))?;
        // rustc only warns of a file that is no profile, and then builds without it.
        if !bytes.starts_with(b"\xfflprofi\x81") {
            let given = given.display();
            return Err(format!("{given} is not a profile; use the .profdata of `dist`").into());
        }
        // A newer file would make cargo build everything again.
        if std::fs::read(&profile).ok().as_ref() != Some(&bytes) {
            write(&profile, bytes, 0o644)?;
        }
    } else if toolchain.is_some_and(Architecture::is_foreign) {
        eprintln!(
            "building without a profile, because training needs a machine of that architecture"
        );
        return Ok(Build { binary: compile(toolchain, None)?, profile: None });
    } else if let Some(merger) = find_merger()? {
        train(toolchain, &merger, &profile)?;
    } else {
        eprintln!(
            "warning: building without a profile, so the binary is slower. To have one, run `rustup \
             component add llvm-tools`, or put the llvm-profdata of rustc's LLVM version on PATH"
        );
        return Ok(Build { binary: compile(toolchain, None)?, profile: None });
    }
    eprintln!("building with the profile {}", profile.display());
    let binary = compile(toolchain, Some(format!("-Cprofile-use={}", profile.display())))?;
    Ok(Build { binary, profile: Some(profile) })
}

fn train(toolchain: Option<Architecture>, merger: &Path, profile: &Path) -> Result<()> {
    let counts = folder().join("counts");
    eprintln!("building with instrumentation");
    let instrumented =
        compile(toolchain, Some(format!("-Cprofile-generate={}", counts.display())))?;
    remove(&counts)?;
    let mut bench = cargo();
    bench
        .args(["run", "--locked", "--package=bench", "--", "train", "--raft-kv"])
        .arg(instrumented);
    output(bench.env_remove("LLVM_PROFILE_FILE"))?;
    let raw = files(&counts)?.into_iter().map(|name| counts.join(name));
    output(Command::new(merger).arg("merge").arg("--output").arg(profile).args(raw))?;
    remove(&counts)
}

/// Makes a release build with one more flag for rustc, and returns the binary's path.
fn compile(toolchain: Option<Architecture>, flag: Option<String>) -> Result<PathBuf> {
    let given = std::env::var("RUSTFLAGS").unwrap_or_default();
    let flags: Vec<_> = given.split_whitespace().map(str::to_owned).chain(flag).collect();
    let (mut command, target) = match toolchain {
        Some(it) => (it.with_toolchain(cargo().get_program()), it.tuple()),
        None => (cargo(), about_rustc("host: ")?),
    };
    command.env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"));
    // With a target, the flags do not apply to build scripts and macros.
    command.args(["build", "--release", "--locked", "--package=raft-kv", "--target"]);
    command.arg(target).arg("--target-dir").arg(folder());
    let messages = output(command.arg("--message-format=json-render-diagnostics"))?;
    let executable = |line: &str| {
        let message: serde_json::Value = serde_json::from_str(line).ok()?;
        message["executable"].as_str().map(PathBuf::from)
    };
    Ok(messages.lines().rev().find_map(executable).ok_or("cargo built no binary")?)
}

/// Finds an `llvm-profdata` that reads the counts of this rustc: rustup's, or the one on the path.
fn find_merger() -> Result<Option<PathBuf>> {
    let version = about_rustc("LLVM version: ")?;
    let wanted = format!("LLVM version {}.", version.split('.').next().unwrap_or_default());
    let libraries = PathBuf::from(rustc("--print=target-libdir")?.trim());
    let places = [libraries.with_file_name("bin").join("llvm-profdata"), "llvm-profdata".into()];
    Ok(places.into_iter().find(|program| {
        output(Command::new(program).args(["merge", "--version"]))
            .is_ok_and(|it| it.contains(&wanted))
    }))
}

fn about_rustc(label: &str) -> Result<String> {
    let found = rustc("-vV")?.lines().find_map(|line| line.strip_prefix(label).map(str::to_owned));
    Ok(found.ok_or_else(|| format!("`rustc -vV` does not print {label:?}"))?)
}

fn rustc(flag: &str) -> Result<String> {
    let program = std::env::var_os("RUSTC").unwrap_or("rustc".into());
    output(Command::new(program).arg(flag).current_dir(xtask::root()))
}
