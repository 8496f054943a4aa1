//! Builds the packages and the image. The same binary and sources give the same tarball and `.deb`.

mod architecture;
mod contents;
mod debian;
mod guided;
pub mod licences;
mod release;
mod system;

use architecture::Architecture;
use contents::{Contents, Prefix};
use release::Release;
use std::path::{Path, PathBuf};
use std::process::Command;
use system::{Result, copy, files, output, remove, write};
use xtask::linkage;

/// The programs that the packages are built with, and their Debian packages.
const TOOLS: [(&str, &str); 5] = [
    ("strip", "binutils"),
    ("tar", "tar"),
    ("gzip", "gzip"),
    ("dpkg-deb", "dpkg"),
    ("readelf", "binutils"),
];

/// The flags of `dist` and `binary`.
#[derive(Default)]
pub struct Options {
    pub binary: Option<PathBuf>,
    pub profile: Option<PathBuf>,
    pub output: Option<PathBuf>,
    pub architecture: Option<String>,
    pub has_image: bool,
    pub uses_system_glibc: bool,
}

/// Writes the packages, their profile and their checksums, and prints their paths.
pub fn run(options: Options) -> Result<()> {
    let architecture = match (&options.binary, &options.architecture) {
        (Some(binary), _) => Architecture::of(binary)?,
        (None, name) => Architecture::named(name.as_deref().unwrap_or(std::env::consts::ARCH))?,
    };
    // First, because a release build takes minutes.
    require_tools(architecture, options.has_image)?;
    let toolchain = (!options.uses_system_glibc).then_some(architecture);
    let guided::Build { binary, profile } = match options.binary {
        Some(binary) => guided::Build { binary: std::path::absolute(binary)?, profile: None },
        None => guided::build(options.profile.as_deref(), toolchain)?,
    };
    let glibc_minor = check_linkage(&binary, architecture, options.uses_system_glibc)?;
    let release = Release::of(&binary, architecture)?;
    let folder = std::path::absolute(options.output.unwrap_or(xtask::root().join("target/dist")))?;
    let staging = folder.join(".raft-kv-staging");
    remove(&staging)?;
    let contents = Contents::prepare(&binary, architecture, &staging)?;
    let mut names = vec![
        tarball(&contents, &release, &staging, &folder)?,
        debian::build(&contents, &release, glibc_minor, &staging, &folder)?,
    ];
    if options.has_image {
        for (stage, file) in [("raft-kv", "raft-kv"), ("etcd", "raft-kv-etcd")] {
            names.push(image((stage, file), &contents, &release, &staging, &folder)?);
        }
    }
    remove(&staging)?;
    if let Some(profile) = profile {
        let name = format!("raft-kv-{}-{}.profdata", release.version, contents.architecture.name);
        copy(&profile, &folder.join(&name), 0o644)?;
        names.push(name);
    }
    // The folder may also have this version's files for the other architecture.
    let mut all = files(&folder)?;
    all.retain(|path| {
        path.iter().count() == 1 && path.to_string_lossy().contains(&release.version)
    });
    let sums = output(Command::new("sha256sum").args(all).current_dir(&folder))?;
    write(&folder.join("SHA256SUMS"), sums, 0o644)?;
    for name in names.iter().map(String::as_str).chain(["SHA256SUMS"]) {
        println!("{}", folder.join(name).display());
    }
    Ok(())
}

/// Builds the binary for the system's glibc, copies it into the output directory, and prints its path.
pub fn binary(options: Options) -> Result<()> {
    let path = options.output.unwrap_or(xtask::root().join("target/dist")).join("raft-kv");
    copy(&guided::build(options.profile.as_deref(), None)?.binary, &path, 0o755)?;
    println!("{}", path.display());
    Ok(())
}

fn require_tools(architecture: Architecture, has_image: bool) -> Result<()> {
    let Architecture { name, debian_name, .. } = architecture;
    let qemu = format!("qemu-{name}");
    let emulator = architecture.is_foreign().then_some((qemu.as_str(), "qemu-user"));
    let builder = has_image.then_some(("buildah", "buildah"));
    for (tool, package) in TOOLS.into_iter().chain(emulator).chain(builder) {
        output(Command::new(tool).arg("--version"))
            .map_err(|error| format!("{error}; install the package {package}"))?;
    }
    // Its package depends on that of the C library.
    let library = format!("/usr/{name}-linux-gnu/lib/libgcc_s.so.1");
    if has_image && architecture.is_foreign() && !Path::new(&library).exists() {
        let package = format!("libgcc-s1-{debian_name}-cross");
        return Err(format!("the image needs {library}; install the package {package}").into());
    }
    Ok(())
}

/// Checks that the binary loads on all supported systems, and returns its glibc's minor version.
fn check_linkage(binary: &Path, architecture: Architecture, allows_any_glibc: bool) -> Result<u32> {
    let text = output(Command::new("readelf").args(linkage::READELF_FLAGS).arg(binary))?;
    let minor_max = if allows_any_glibc { u32::MAX } else { linkage::GLIBC_MINOR };
    linkage::check(&text, minor_max, architecture.page_bytes_max).map_err(|reason| {
        let (binary, name) = (binary.display(), architecture.name);
        format!("{binary} {reason}; build it under `packaging/with-toolchain {name}`").into()
    })
}

/// Writes a `stage` of the Dockerfile as an archive whose name begins with `file`. Returns that name.
fn image(
    (stage, file): (&str, &str),
    contents: &Contents,
    release: &Release,
    staging: &Path,
    folder: &Path,
) -> Result<String> {
    let architecture = contents.architecture.debian_name;
    let name = format!("{file}_{}_{architecture}.image.tgz", release.version);
    let number = release.version.split('+').next().unwrap_or_default();
    let licences = staging.join("licences");
    write(&licences, &contents.licences, 0o644)?;
    output(
        Command::new(xtask::root().join("packaging/container/make-image"))
            .env("SOURCE_DATE_EPOCH", release.time.to_string())
            .args([&contents.binary, &licences])
            .args([architecture, &format!("{stage}:{number}-{architecture}")])
            .arg(folder.join(&name))
            .arg(stage),
    )?;
    Ok(name)
}

/// Writes the tarball, whose one directory has the layout of `/usr/local`. Returns its file name.
fn tarball(
    contents: &Contents,
    release: &Release,
    staging: &Path,
    folder: &Path,
) -> Result<String> {
    let stem = format!("raft-kv-{}-linux-{}", release.version, contents.architecture.name);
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
