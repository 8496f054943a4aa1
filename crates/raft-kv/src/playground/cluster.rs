//! The members of the playground: processes on this machine, with their ports, data and logs.

use rustix::process::{Pid, Signal, getpid, getppid, kill_process, kill_process_group};
use server::settings::LocalMember;
use std::collections::BTreeMap;
use std::fs::File;
use std::net::TcpListener;
use std::os::unix::fs::OpenOptionsExt as _;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus, Stdio};
use std::sync::mpsc::Receiver;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::certificates;
use super::client::{Client, without_variables};
use super::error::{Context, Error, Result};
use super::events::Event;
use crate::cert::Directory;

/// Names the environment variable that tells a process which playground started it, by the number of that process.
pub const PARENT: &str = "RAFT_KV_PLAYGROUND";

const START_SECONDS_MAX: u64 = 30;
const STOP_SECONDS_MAX: u64 = 10;

/// One member, and its process while it runs.
pub struct MemberProcess {
    pub name: String,
    /// The ports are part of a member's identity, so they are chosen once and kept.
    pub client_port: u16,
    peer_port: u16,
    /// Whether it is none of the first members.
    has_joined: bool,
    process: Option<Child>,
    is_paused: bool,
}

/// All members of the playground.
pub struct Cluster {
    pub data_dir: PathBuf,
    binary: PathBuf,
    /// Set if the members use TLS.
    certificates: Option<Directory>,
    pub members: Vec<MemberProcess>,
    /// Names by client port, for the thread that announces leaders. Taken to copy or replace them.
    pub names: Arc<Mutex<BTreeMap<u16, String>>>,
}

/// Ends this process together with the playground that started it, if one did, even if that is killed: a member would
/// still have its ports when the playground starts again. Returns false if the playground has ended already, or
/// started only the process that started this one.
pub fn end_with_playground() -> bool {
    let playground = std::env::var(PARENT).ok().and_then(|id| id.parse().ok());
    let Some(playground) = playground else { return true };
    let is_parent = move || getppid().map(Pid::as_raw_nonzero) == Some(playground);
    if !is_parent() {
        return false;
    }
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_parent_process_death_signal(Some(Signal::KILL));
    // Other systems send no signal when the parent exits, but the parent's id changes.
    #[cfg(not(target_os = "linux"))]
    std::thread::spawn(move || {
        while is_parent() {
            std::thread::sleep(std::time::Duration::from_millis(100));
        }
        let _ = kill_process(getpid(), Signal::KILL);
    });
    // It may have ended in between.
    is_parent()
}

impl Cluster {
    /// Reads which members the data directory has, or chooses new ones. Starts none of them.
    ///
    /// # Errors
    /// When the directory has another number of members than `wanted`, or a port is in use, or
    /// `is_secure` is set and the members have run without TLS.
    pub fn open(data_dir: &Path, wanted: Option<u16>, is_secure: bool) -> Result<Cluster> {
        let binary = std::env::current_exe().context("cannot find the raft-kv executable")?;
        std::fs::create_dir_all(data_dir)
            .context(&format!("cannot create {}", data_dir.display()))?;
        let members = members(data_dir, wanted)?;
        for member in &members {
            for port in [member.client_port, member.peer_port] {
                free_port(port).context(&format!(
                    "port {port} of {} is in use; stop the process that uses it (another \
                     playground?), or choose another --data-dir",
                    member.name
                ))?;
            }
        }
        let has_data = members.iter().any(|member| data_dir.join(&member.name).exists());
        let certificates = certificates::open(data_dir, is_secure, has_data)?;
        let cluster = Cluster {
            data_dir: data_dir.to_owned(),
            binary,
            certificates,
            members,
            names: Arc::default(),
        };
        cluster.note_members()?;
        Ok(cluster)
    }

    /// Starts a new member that joins the others. Returns its name.
    pub fn add(&mut self) -> Result<String> {
        // Logs stay, so a name is not given twice.
        let is_new = |n: &u16| !log_path(&self.data_dir, &format!("m{n}")).exists();
        let n = (1..u16::MAX).find(is_new).ok_or_else(|| {
            Error("no unused member name is left; choose another --data-dir".to_owned())
        })?;
        self.members.push(MemberProcess { has_joined: true, ..MemberProcess::with_free_ports(n)? });
        self.note_members()?;
        self.start(self.members.len() - 1)?;
        Ok(format!("m{n}"))
    }

    /// Ends member `n`, which is none of the cluster, and deletes its data.
    pub fn discard(&mut self, n: usize) -> Result {
        let mut member = self.members.remove(n);
        // It may have ended by itself.
        let _ = member.end(Signal::TERM);
        self.note_members()?;
        let _ = std::fs::remove_dir_all(self.data_dir.join(&member.name));
        Ok(())
    }

    /// Keeps the list of members for the next start, and for the thread that announces leaders.
    fn note_members(&self) -> Result {
        let names = self.members.iter().map(|member| (member.client_port, member.name.clone()));
        *self.names.lock().unwrap_or_else(PoisonError::into_inner) = names.collect();
        let text: String = self.members.iter().map(MemberProcess::line).collect();
        let path = self.data_dir.join("members");
        std::fs::write(&path, text).context(&format!("cannot write {}", path.display()))
    }

    /// Starts all members and waits until they serve. Returns early, with false, when a signal says to stop.
    pub fn start_all(&mut self, events: &Receiver<Event>) -> Result<bool> {
        for n in 0..self.members.len() {
            self.start(n)?;
        }
        let deadline = Instant::now() + Duration::from_secs(START_SECONDS_MAX);
        while self.client().statuses().len() < self.members.len() {
            for (name, status) in &self.take_ended() {
                // A ctrl-C also reaches a member that is not in its own group yet.
                if status.signal() == Some(Signal::INT.as_raw()) {
                    return Ok(false);
                }
                let last = self.log_tail(name, 1);
                // It was removed by another client than the prompt.
                if let Some(n) = self.members.iter().position(|member| member.name == *name)
                    && last.contains("was removed from its cluster")
                {
                    self.discard(n)?;
                    continue;
                }
                return Err(Error(format!(
                    "{name} exited during startup ({status}): {}",
                    last.trim()
                )));
            }
            if Instant::now() > deadline {
                let logs = self.data_dir.join("*.log");
                return Err(Error(format!(
                    "not all members found a leader within {START_SECONDS_MAX} s; see {}",
                    logs.display()
                )));
            }
            if events.recv_timeout(Duration::from_millis(100)).is_ok() {
                return Ok(false);
            }
        }
        // The signal may have come while the last member was asked.
        Ok(events.try_recv().is_err())
    }

    /// Starts the process of member `n`.
    pub fn start(&mut self, n: usize) -> Result {
        let mut flags = self.flags(&self.members[n]);
        if let Some(directory) = &self.certificates {
            flags = certificates::secure_flags(directory, &self.members[n].name, &flags)?;
        }
        let member = &mut self.members[n];
        let log = File::options()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(log_path(&self.data_dir, &member.name))
            .context("cannot open a member's log file")?;
        let child = without_variables(&self.binary, &["ETCD_"])
            .arg("server")
            .args(flags)
            .args(["--initial-cluster-token", "raft-kv-playground"])
            .env(PARENT, getpid().to_string())
            // A group of its own: a ctrl-C at the terminal is ours, not the members'.
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(log.try_clone().context("cannot duplicate a member's log file handle")?)
            .stderr(log)
            .spawn()
            .context("cannot start a member")?;
        member.process = Some(child);
        member.is_paused = false;
        Ok(())
    }

    fn flags(&self, member: &MemberProcess) -> Vec<String> {
        let data_dir = self.data_dir.join(&member.name);
        if member.has_joined {
            let others = self.members.iter().filter(|other| other.name != member.name);
            let endpoints: Vec<String> = others.map(|other| self.endpoint_of(other)).collect();
            return member.local().join_flags(&data_dir, &endpoints);
        }
        let first = self.members.iter().filter(|other| !other.has_joined);
        member.local().flags(&data_dir, &first.map(MemberProcess::local).collect::<Vec<_>>())
    }

    /// Returns a member's endpoint, with a scheme if it uses TLS.
    fn endpoint_of(&self, member: &MemberProcess) -> String {
        let scheme = if self.certificates.is_some() { "https://" } else { "" };
        format!("{scheme}{}", member.endpoint())
    }

    /// A client of all members.
    pub fn client(&self) -> Client {
        let endpoints: Vec<String> =
            self.members.iter().map(|member| self.endpoint_of(member)).collect();
        Client {
            binary: self.binary.clone(),
            endpoints: endpoints.join(","),
            certificates: self.certificates.clone(),
        }
    }

    /// Names and exit statuses of the members that ended by themselves since the last call.
    pub fn take_ended(&mut self) -> Vec<(String, ExitStatus)> {
        let ended = self.members.iter_mut().filter_map(|member| {
            let status = member.process.as_mut()?.try_wait().ok()??;
            member.process = None;
            Some((member.name.clone(), status))
        });
        ended.collect()
    }

    /// The last lines of a member's log.
    pub fn log_tail(&self, name: &str, lines: usize) -> String {
        let text = std::fs::read_to_string(log_path(&self.data_dir, name)).unwrap_or_default();
        let all: Vec<&str> = text.lines().collect();
        all[all.len().saturating_sub(lines)..].join("\n")
    }

    /// Ends all members gently, or at once if another signal comes.
    pub fn stop_all(&mut self, events: &Receiver<Event>) {
        for member in &mut self.members {
            if let Some(child) = &member.process {
                send_signal(child, Signal::CONT);
                send_signal(child, Signal::TERM);
            }
        }
        let deadline = Instant::now() + Duration::from_secs(STOP_SECONDS_MAX);
        let runs = |member: &mut MemberProcess| {
            member.process.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None)))
        };
        while self.members.iter_mut().any(runs) {
            let event = events.recv_timeout(Duration::from_millis(20));
            let is_hurried = matches!(event, Ok(Event::Interrupt | Event::Terminate));
            if is_hurried || Instant::now() > deadline {
                let children = self.members.iter().flat_map(|member| &member.process);
                children.for_each(|child| send_signal(child, Signal::KILL));
            }
        }
    }
}

impl MemberProcess {
    fn new(name: String, client_port: u16, peer_port: u16) -> MemberProcess {
        MemberProcess {
            name,
            client_port,
            peer_port,
            has_joined: false,
            process: None,
            is_paused: false,
        }
    }

    fn local(&self) -> LocalMember {
        let MemberProcess { name, client_port, peer_port, .. } = self;
        let host = "127.0.0.1".to_owned();
        let (client_port, peer_port) = (*client_port, *peer_port);
        LocalMember { name: name.clone(), host, client_port, peer_port }
    }

    /// Reads a line of the file that lists the members.
    fn parse(line: &str) -> Option<MemberProcess> {
        let mut words = line.split_ascii_whitespace();
        let name = words.next()?.to_owned();
        let member =
            MemberProcess::new(name, words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        Some(MemberProcess { has_joined: words.next() == Some("joined"), ..member })
    }

    fn line(&self) -> String {
        let joined = if self.has_joined { " joined" } else { "" };
        format!("{} {} {}{joined}\n", self.name, self.client_port, self.peer_port)
    }

    /// Chooses the customary ports (2379, 22379, 32379, ... and 2380, ...) where they are free.
    fn with_free_ports(n: u16) -> Result<MemberProcess> {
        let customary = |port: u16| match n {
            1 => Some(port),
            2..=6 => Some(n * 10_000 + port),
            _ => None,
        };
        let choose = |port: u16| {
            let wanted = customary(port).filter(|port| free_port(*port).is_ok());
            wanted.map_or_else(|| free_port(0), Ok).context("no free port on loopback")
        };
        Ok(MemberProcess::new(format!("m{n}"), choose(2379)?, choose(2380)?))
    }

    /// Host and port for clients.
    pub fn endpoint(&self) -> String {
        format!("127.0.0.1:{}", self.client_port)
    }

    pub fn is_running(&self) -> bool {
        self.process.is_some()
    }

    pub fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Sends a signal that ends the process, and waits for the end.
    pub fn end(&mut self, signal: Signal) -> Result<ExitStatus> {
        let mut child = self.process.take().ok_or_else(|| self.not_running())?;
        if self.is_paused {
            send_signal(&child, Signal::CONT);
        }
        send_signal(&child, signal);
        wait(&mut child)
    }

    /// Stops the process where it stands, or continues it.
    pub fn set_paused(&mut self, is_paused: bool) -> Result {
        let child = self.process.as_ref().ok_or_else(|| self.not_running())?;
        send_signal(child, if is_paused { Signal::STOP } else { Signal::CONT });
        self.is_paused = is_paused;
        Ok(())
    }

    fn not_running(&self) -> Error {
        Error(format!("{} is not running", self.name))
    }
}

/// The members that the data directory lists, or new ones.
fn members(data_dir: &Path, wanted: Option<u16>) -> Result<Vec<MemberProcess>> {
    let path = data_dir.join("members");
    if let Ok(text) = std::fs::read_to_string(&path) {
        let members: Option<Vec<MemberProcess>> = text.lines().map(MemberProcess::parse).collect();
        let members = members.filter(|members| !members.is_empty()).ok_or_else(|| {
            let path = path.display();
            Error(format!("{path} does not list a playground's members; choose another --data-dir"))
        })?;
        let found = members.len();
        if wanted.is_some_and(|wanted| usize::from(wanted) != found) {
            return Err(Error(format!(
                "{} holds a playground of {found} members; omit --members, or choose another --data-dir",
                data_dir.display(),
            )));
        }
        return Ok(members);
    }
    (1..=wanted.unwrap_or(3)).map(MemberProcess::with_free_ports).collect()
}

/// Checks that a port is free; for port 0, chooses a free one.
fn free_port(port: u16) -> std::io::Result<u16> {
    TcpListener::bind(("127.0.0.1", port))?.local_addr().map(|address| address.port())
}

fn log_path(data_dir: &Path, name: &str) -> PathBuf {
    data_dir.join(format!("{name}.log"))
}

fn send_signal(child: &Child, signal: Signal) {
    let _ = kill_process(Pid::from_child(child), signal);
}

/// Waits for a process that was told to end, and kills it, with all of its group, when that takes too long.
pub fn wait(child: &mut Child) -> Result<ExitStatus> {
    let deadline = Instant::now() + Duration::from_secs(STOP_SECONDS_MAX);
    loop {
        if let Some(status) = child.try_wait().context("cannot wait for a member")? {
            return Ok(status);
        }
        if Instant::now() > deadline {
            let _ = kill_process_group(Pid::from_child(child), Signal::KILL);
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}
