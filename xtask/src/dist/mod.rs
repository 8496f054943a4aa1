//! Builds the tarball and the Debian package. The same binary and sources give the same bytes.

mod contents;
mod debian;
mod guided;
pub mod licences;
mod release;
mod system;

use contents::{Contents, Prefix};
use release::Release;
use std::path::{Path, PathBuf};
use std::process::Command;
use system::{Result, copy, output, remove, write};

/// The programs that the packages are built with, and their Debian packages.
const TOOLS: [(&str, &str); 5] = [
    ("strip", "binutils"),
    ("tar", "tar"),
    ("gzip", "gzip"),
    ("dpkg-deb", "dpkg"),
    ("dpkg-shlibdeps", "dpkg-dev"),
];

/// The flags of `dist` and `binary`.
#[derive(Default)]
pub struct Options {
    pub binary: Option<PathBuf>,
    pub profile: Option<PathBuf>,
    pub output: Option<PathBuf>,
}

/// Writes both packages, their profile and their checksums, and prints their paths.
pub fn run(options: Options) -> Result<()> {
    // First, because a release build takes minutes.
    for (tool, package) in TOOLS {
        output(Command::new(tool).arg("--version"))
            .map_err(|error| format!("{error}; install the package {package}"))?;
    }
    let guided::Build { binary, profile } = match options.binary {
        Some(binary) => guided::Build { binary: std::path::absolute(binary)?, profile: None },
        None => guided::build(options.profile.as_deref())?,
    };
    let release = Release::of(&binary)?;
    let folder = std::path::absolute(options.output.unwrap_or(xtask::root().join("target/dist")))?;
    let staging = folder.join(".raft-kv-staging");
    remove(&staging)?;
    let contents = Contents::prepare(&binary, &staging)?;
    let mut names = vec![
        tarball(&contents, &release, &staging, &folder)?,
        debian::build(&contents, &release, &staging, &folder)?,
    ];
    remove(&staging)?;
    if let Some(profile) = profile {
        let name = format!("raft-kv-{}-{}.profdata", release.version, std::env::consts::ARCH);
        copy(&profile, &folder.join(&name), 0o644)?;
        names.push(name);
    }
    let sums = output(Command::new("sha256sum").args(&names).current_dir(&folder))?;
    write(&folder.join("SHA256SUMS"), sums, 0o644)?;
    for name in names.iter().map(String::as_str).chain(["SHA256SUMS"]) {
        println!("{}", folder.join(name).display());
    }
    Ok(())
}

/// Builds the binary as [`run`] does, copies it into the output directory, and prints its path.
pub fn binary(options: Options) -> Result<()> {
    let path = options.output.unwrap_or(xtask::root().join("target/dist")).join("raft-kv");
    copy(&guided::build(options.profile.as_deref())?.binary, &path, 0o755)?;
    println!("{}", path.display());
    Ok(())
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
