//! The machine on which a bundle is installed: its paths, the service's user, and systemd.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, io};

use super::files::Readers;

/// The name of the unit and of its user.
const SERVICE: &str = "raft-kv";
const DROP_IN: &str = "/etc/systemd/system/raft-kv.service.d/10-setup.conf";
/// The directory of the link that enables the unit.
const WANTS: &str = "/etc/systemd/system/multi-user.target.wants";
/// Directories that the unit hides or protects, or that are lost together with the member.
const NO_ARCHIVE: [&str; 9] =
    ["/boot", "/etc", "/usr", "/home", "/root", "/run", "/tmp", "/var/tmp", "/var/lib/raft-kv"];

/// The target of an installation.
pub struct Machine {
    /// The folder of the installed files.
    pub folder: PathBuf,
    /// The operator's settings, which override the installed ones.
    pub overrides: PathBuf,
    pub data_dir: PathBuf,
    /// The user and group IDs of the service. There is no service with `--root`.
    service: Option<(u32, u32)>,
}

impl Machine {
    pub fn new(root: Option<&Path>) -> Result<Machine, String> {
        let service = root.is_none().then(find_service).transpose()?;
        let root = std::path::absolute(root.unwrap_or(Path::new("/")))
            .map_err(|error| format!("cannot use --root: {error}"))?;
        Ok(Machine {
            folder: root.join("etc/raft-kv/member"),
            overrides: root.join("etc/raft-kv/raft-kv.env"),
            data_dir: root.join("var/lib/raft-kv"),
            service,
        })
    }

    /// Returns the readers of the installed files. The service cannot change them.
    pub fn readers(&self) -> Readers {
        self.service.map_or(Readers::Owner, |(_, group)| Readers::Group(group))
    }

    /// Makes the service's user the owner of a path, and of everything below it, durably.
    pub fn give_to_service(&self, path: &Path) -> io::Result<()> {
        self.service.map_or(Ok(()), |(user, group)| whole_files::give(path, user, group))
    }

    /// Runs this program as the service's user and with its credentials, because root's rights in
    /// an archive differ. Returns its standard output if it has succeeded; it prints its own errors.
    pub fn run_as_service(
        &self,
        arguments: &[String],
        variables: &[(&str, &str)],
    ) -> Result<Option<String>, String> {
        let own = env::current_exe().map_err(|it| format!("cannot find this program: {it}"))?;
        let mut command = Command::new(&own);
        if let Some((user, group)) = self.service {
            command = Command::new("setpriv");
            command.args([format!("--reuid={user}"), format!("--regid={group}")]);
            command.arg("--init-groups").arg(&own);
        }
        command.args(arguments).current_dir("/").stdin(Stdio::null()).env_clear();
        command.envs(env::vars_os().filter(|(name, _)| name == "PATH" || name == "TZ"));
        let output = command.envs(variables.iter().copied()).stderr(Stdio::inherit()).output();
        let program = command.get_program();
        let output = output.map_err(|error| format!("cannot run {program:?}: {error}"))?;
        Ok(output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned()))
    }

    /// Returns the path and text of the unit's drop-in, if there is a service.
    pub fn drop_in(&self, archive: Option<&Path>) -> Result<Option<(PathBuf, String)>, String> {
        if self.service.is_none() {
            return Ok(None);
        }
        let mut text = include_str!("drop-in.conf").to_owned();
        if let Some(archive) = archive {
            let path = archive.display().to_string();
            if NO_ARCHIVE.iter().any(|it| archive.starts_with(it)) {
                return Err(format!(
                    "the service cannot keep a backup in {path}; run `raft-kv setup cluster \
                     --force --dir DIR` with a shared directory such as /mnt/backup/raft-kv"
                ));
            }
            // Not `ReadWritePaths=`, whose mount systemd would need at each start of the member.
            text += "ProtectSystem=full\n";
        }
        Ok(Some((DROP_IN.into(), text)))
    }

    /// Returns whether the member has begun to serve clients. It may have lost its leader since.
    pub fn is_serving(&self) -> bool {
        self.service.is_some() && property("SubState").is_ok_and(|state| state == "running")
    }

    /// Returns whether the member has exited with an error since [`Machine::start`].
    pub fn has_failed(&self) -> Result<bool, String> {
        Ok(matches!(property("SubState")?.as_str(), "failed" | "auto-restart"))
    }

    /// Enables the service, and starts it unless it is serving. Does not wait.
    pub fn start(&self) -> Result<(), String> {
        output("systemctl", &["daemon-reload"])?;
        output("systemctl", &["enable", SERVICE])?;
        // systemctl does not sync its link. A changed unit may have that elsewhere.
        let _ = whole_files::sync_directory(Path::new(WANTS));
        if !self.is_serving() {
            output("systemctl", &["stop", SERVICE])?;
            // This fails if the unit is not loaded, and then there is no failure to forget.
            let _ = output("systemctl", &["reset-failed", SERVICE]);
            output("systemctl", &["start", "--no-block", SERVICE])?;
        }
        Ok(())
    }
}

fn find_service() -> Result<(u32, u32), String> {
    if !rustix::process::geteuid().is_root() {
        return Err("only root can install a bundle; use sudo".to_owned());
    }
    let id = |flag: &str| output("id", &[flag, SERVICE]).ok()?.parse::<u32>().ok();
    let has_unit = property("LoadState").is_ok_and(|state| state == "loaded");
    id("-u").zip(id("-g")).filter(|_| has_unit).ok_or_else(|| {
        "the user or the systemd unit raft-kv is missing; install the package, or use --root"
            .to_owned()
    })
}

fn property(name: &str) -> Result<String, String> {
    output("systemctl", &["show", "--value", "--property", name, SERVICE])
}

fn output(program: &str, arguments: &[&str]) -> Result<String, String> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    let why = match Command::new(program).args(arguments).output() {
        Ok(output) if output.status.success() => return Ok(text(&output.stdout)),
        Ok(output) => text(&output.stderr),
        Err(error) => error.to_string(),
    };
    Err(format!("`{program} {}` failed: {why}", arguments.join(" ")))
}
