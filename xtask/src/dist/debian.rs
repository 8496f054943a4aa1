//! The Debian package, from the templates and scripts in `packaging/debian`.

use super::contents::{Contents, Prefix};
use super::release::Release;
use super::system::{Result, at, files, output, settle, source, write};
use std::path::Path;
use std::process::Command;

/// The project has no address. Whoever distributes the package sets `DEBFULLNAME` and `DEBEMAIL`.
const MAINTAINER: (&str, &str) = ("The Raft-KV developers", "raft-kv@example.org");

/// Writes the package into `folder`, and returns its file name.
pub fn build(
    contents: &Contents,
    release: &Release,
    glibc_minor: u32,
    staging: &Path,
    folder: &Path,
) -> Result<String> {
    let root = staging.join("debian/raft-kv");
    let architecture = contents.architecture.debian_name;
    contents.install(&root.join("usr"), Prefix::System)?;
    write(&root.join("etc/raft-kv/raft-kv.env"), source("packaging/systemd/raft-kv.env")?, 0o600)?;
    let exception = source("packaging/debian/needrestart.conf")?;
    write(&root.join("etc/needrestart/conf.d/raft-kv.conf"), exception, 0o644)?;
    let overrides = source("packaging/debian/lintian-overrides")?;
    write(&root.join("usr/share/lintian/overrides/raft-kv"), overrides, 0o644)?;
    install_documents(&root.join("usr/share/doc/raft-kv"), release)?;

    let paths = files(&root)?;
    let sizes = paths.iter().map(|path| Ok(at(path, root.join(path).metadata())?.len()));
    let kibibytes: u64 = sizes.map(|bytes| bytes.map(|it| it.div_ceil(1024))).sum::<Result<_>>()?;
    let unchanging = paths.iter().filter(|path| !path.starts_with("etc"));
    let sums = output(Command::new("md5sum").args(unchanging).current_dir(&root))?;
    write(&root.join("DEBIAN/md5sums"), sums, 0o644)?;
    let control = template("control", release)?
        .replace("@ARCHITECTURE@", architecture)
        .replace("@INSTALLED_SIZE@", &kibibytes.to_string())
        .replace("@GLIBC@", &format!("2.{glibc_minor}"));
    write(&root.join("DEBIAN/control"), control, 0o644)?;
    for (name, mode) in
        [("conffiles", 0o644), ("postinst", 0o755), ("prerm", 0o755), ("postrm", 0o755)]
    {
        write(&root.join("DEBIAN").join(name), template(name, release)?, mode)?;
    }

    let name = format!("raft-kv_{}_{architecture}.deb", release.version);
    settle(&root, release.time)?;
    output(
        Command::new("dpkg-deb")
            .env("SOURCE_DATE_EPOCH", release.time.to_string())
            // Ubuntu's default, zstd, is unknown to older Debian releases.
            .args(["--root-owner-group", "-Zxz", "--build"])
            .args([root, folder.join(&name)]),
    )?;
    Ok(name)
}

/// Writes the two documents that Debian requires.
fn install_documents(folder: &Path, release: &Release) -> Result<()> {
    let others = "The licences of the libraries in the binary are in THIRD-PARTY-LICENSES.";
    write(&folder.join("copyright"), format!("{}\n{others}\n", source("LICENSE")?), 0o644)?;
    let changelog = folder.join("changelog");
    write(&changelog, template("changelog", release)?, 0o644)?;
    output(Command::new("gzip").args(["-9", "--no-name"]).arg(changelog)).map(drop)
}

fn template(name: &str, release: &Release) -> Result<String> {
    let variable = |name, default: &str| std::env::var(name).unwrap_or_else(|_| default.to_owned());
    let maintainer = format!(
        "{} <{}>",
        variable("DEBFULLNAME", MAINTAINER.0),
        variable("DEBEMAIL", MAINTAINER.1)
    );
    Ok(source(&format!("packaging/debian/{name}"))?
        .replace("@VERSION@", &release.version)
        .replace("@DATE@", &release.changelog_date()?)
        .replace("@MAINTAINER@", &maintainer))
}
