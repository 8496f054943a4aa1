//! The files that both packages have.

use super::architecture::Architecture;
use super::licences;
use super::system::{Result, at, copy, files, output, source, write};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The directory into which a package is installed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Prefix {
    /// `/usr`, for the Debian package.
    System,
    /// `/usr/local`, for the tarball.
    Local,
}

/// The files that take time to produce.
pub struct Contents {
    /// The stripped binary.
    pub binary: PathBuf,
    pub architecture: Architecture,
    pub licences: String,
}

impl Contents {
    /// Strips a copy of the binary in `staging`, and collects the licences.
    pub fn prepare(
        original: &Path,
        architecture: Architecture,
        staging: &Path,
    ) -> Result<Contents> {
        let binary = staging.join("raft-kv");
        copy(original, &binary, 0o755)?;
        output(architecture.strip().arg("--remove-section=.comment").arg(&binary))?;
        Ok(Contents {
            binary,
            architecture,
            licences: licences::of_dependencies(&architecture.tuple())?,
        })
    }

    /// Writes the files below `root`, which stands for the prefix.
    pub fn install(&self, root: &Path, prefix: Prefix) -> Result<()> {
        copy(&self.binary, &root.join("bin/raft-kv"), 0o755)?;
        // Outside the default PATH, so that etcd's own packages can be installed too.
        let links = root.join("lib/raft-kv/bin");
        at(&links, std::fs::create_dir_all(&links))?;
        for name in ["etcd", "etcdctl", "etcdutl"] {
            at(&links, std::os::unix::fs::symlink("../../../bin/raft-kv", links.join(name)))?;
        }
        self.install_completions(root, prefix)?;
        self.install_documents(root)?;
        for name in ["alerts.yaml", "dashboard.json"] {
            let text = source(&format!("packaging/chart/monitoring/{name}"))?;
            write(&root.join("share/raft-kv").join(name), text, 0o644)?;
        }
        for (name, path, mode) in [
            ("raft-kv.service", "lib/systemd/system/raft-kv.service", 0o644),
            ("sysusers.conf", "lib/sysusers.d/raft-kv.conf", 0o644),
            ("start", "libexec/raft-kv/start", 0o755),
            ("raft-kv.env", "share/doc/raft-kv/examples/raft-kv.env", 0o644),
        ] {
            let text = source(&format!("packaging/systemd/{name}"))?;
            let text =
                if prefix == Prefix::Local { text.replace("/usr/", "/usr/local/") } else { text };
            write(&root.join(path), text, mode)?;
        }
        Ok(())
    }

    fn install_completions(&self, root: &Path, prefix: Prefix) -> Result<()> {
        let zsh = match prefix {
            Prefix::System => "zsh/vendor-completions/_raft-kv",
            Prefix::Local => "zsh/site-functions/_raft-kv",
        };
        for (shell, path) in [
            ("bash", "bash-completion/completions/raft-kv"),
            ("fish", "fish/vendor_completions.d/raft-kv.fish"),
            ("zsh", zsh),
        ] {
            let script = output(self.architecture.run(&self.binary).args(["completion", shell]))?;
            write(&root.join("share").join(path), script, 0o644)?;
        }
        Ok(())
    }

    fn install_documents(&self, root: &Path) -> Result<()> {
        let pages = root.join("share/man/man1");
        output(self.architecture.run(&self.binary).arg("man").arg(&pages))?;
        let names = files(&pages)?;
        output(Command::new("chmod").arg("644").args(&names).current_dir(&pages))?;
        output(Command::new("gzip").args(["-9", "--no-name"]).args(&names).current_dir(&pages))?;

        let (project, folder) = (xtask::root(), root.join("share/doc/raft-kv"));
        let manual = files(&project.join("docs"))?.into_iter().map(|it| Path::new("docs").join(it));
        let top = ["README", "ARCHITECTURE", "CHANGELOG", "CONTRIBUTING", "SECURITY"];
        let top = top.into_iter().map(|stem| PathBuf::from(format!("{stem}.md")));
        for path in manual.chain(top).chain(["LICENSE".into()]) {
            copy(&project.join(&path), &folder.join(&path), 0o644)?;
        }
        write(&folder.join("THIRD-PARTY-LICENSES"), &self.licences, 0o644)
    }
}
