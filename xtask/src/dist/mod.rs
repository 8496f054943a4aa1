//! Builds the tarball and the Debian package. The same binary and sources give the same bytes.

mod contents;
mod debian;
pub mod licences;
mod release;
mod system;

use contents::{Contents, Prefix};
use release::Release;
use std::path::{Path, PathBuf};
use std::process::Command;
use system::{Result, cargo, output, remove, write};

/// The programs that the packages are built with, and their Debian packages.
const TOOLS: [(&str, &str); 5] = [
    ("strip", "binutils"),
    ("tar", "tar"),
    ("gzip", "gzip"),
    ("dpkg-deb", "dpkg"),
    ("dpkg-shlibdeps", "dpkg-dev"),
];

/// The flags of `dist`.
#[derive(Default)]
pub struct Options {
    pub binary: Option<PathBuf>,
    pub output: Option<PathBuf>,
}

/// Writes both packages and their checksums, and prints their paths.
pub fn run(options: Options) -> Result<()> {
    // First, because a release build takes minutes.
    for (tool, package) in TOOLS {
        output(Command::new(tool).arg("--version"))
            .map_err(|error| format!("{error}; install the package {package}"))?;
    }
    let binary = std::path::absolute(options.binary.map_or_else(build, Ok)?)?;
    let release = Release::of(&binary)?;
    let folder = std::path::absolute(options.output.unwrap_or(xtask::root().join("target/dist")))?;
    let staging = folder.join(".raft-kv-staging");
    remove(&staging)?;
    let contents = Contents::prepare(&binary, &staging)?;
    let names = [
        tarball(&contents, &release, &staging, &folder)?,
        debian::build(&contents, &release, &staging, &folder)?,
    ];
    remove(&staging)?;
    let sums = output(Command::new("sha256sum").args(&names).current_dir(&folder))?;
    write(&folder.join("SHA256SUMS"), sums, 0o644)?;
    for name in names.iter().map(String::as_str).chain(["SHA256SUMS"]) {
        println!("{}", folder.join(name).display());
    }
    Ok(())
}

/// Makes a release build, and returns the binary's path.
fn build() -> Result<PathBuf> {
    let mut command = cargo();
    command.args(["build", "--release", "--locked", "--package=raft-kv"]);
    let messages = output(command.arg("--message-format=json-render-diagnostics"))?;
    let executable = |line: &str| {
        let message: serde_json::Value = serde_json::from_str(line).ok()?;
        message["executable"].as_str().map(PathBuf::from)
    };
    Ok(messages.lines().rev().find_map(executable).ok_or("cargo built no binary")?)
}

/// Writes the tarball, whose one directory has the layout of `/usr/local`. Returns its file name.
fn tarball(
    contents: &Contents,
    release: &Release,
    staging: &Path,
    folder: &Path,
) -> Result<String> {
    let stem = format!("raft-kv-{}-linux-{}", release.version, std::env::consts::ARCH);
    let (root, name) = (staging.join(&stem), format!("{stem}.tar.gz"));
    contents.install(&root, Prefix::Local)?;
    system::settle(&root, release.time)?;
    output(
        Command::new("tar")
            .args(["--create", "--format=gnu", "--sort=name", "--owner=0", "--group=0"])
            .args(["--numeric-owner", "--use-compress-program=gzip --no-name", "--file"])
            .arg(folder.join(&name))
            .arg(&stem)
            .current_dir(staging),
    )?;
    Ok(name)
}
