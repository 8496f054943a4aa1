//! Clusters of three processes on this machine: starts them, finds the leader, kills them, and
//! leaves none behind.

mod certificates;
mod changes;
mod delayed_disk;

use std::fs::File;
use std::io::Seek;
use std::net::TcpListener;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use proto::follow::State;
use raft_kv_client::{Client, Options};
use rustix::process::{Pid, Signal, kill_process};
use server::settings::LocalMember;

use self::certificates::Certificates;
pub use self::delayed_disk::DelayedDisk;
use crate::arguments::Setup;
use crate::delay_proxy::DelayProxy;
use crate::error::{Context, Error, Result};
use crate::programs::{Programs, target};
use crate::system::System;
use crate::{block_device, interrupt, machine};

/// Number of members in a cluster.
pub const MEMBERS: usize = 3;
/// Timeout for a cluster to start serving, on a machine that is busy.
const START_LIMIT: Duration = Duration::from_secs(60);
/// Pause between two requests to a cluster that does not serve yet.
const ASK_INTERVAL: Duration = Duration::from_millis(20);
/// Timeout of such a request.
const ASK_LIMIT: Duration = Duration::from_secs(1);
/// Number of ports, from the first one on, that are tried.
const PORTS_MAX: u16 = 1000;

/// Flags of etcd besides names and addresses: room for the load, and a log that has only warnings.
const ETCD_FLAGS: [&str; 2] = ["--quota-backend-bytes=8589934592", "--log-level=warn"];

/// The protection of a cluster's client and peer ports.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    Plain,
    MutualTls,
}

/// The time that is added to the members' network and disks. Clients are never delayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delays {
    /// Added to a round trip between two members.
    pub round_trip: Option<Duration>,
    /// The time of a sync. Each member then has a [`DelayedDisk`] of its own.
    pub sync: Option<Duration>,
}

/// The size and the settings of a new cluster.
pub struct Layout<'a> {
    pub members: usize,
    pub transport: Transport,
    pub delays: Delays,
    /// Returns more flags for the member with this data directory.
    pub flags: &'a dyn Fn(&Path) -> Vec<String>,
}

impl Layout<'_> {
    /// Three members in plain text.
    pub const USUAL: Layout<'static> = Layout {
        members: MEMBERS,
        transport: Transport::Plain,
        delays: Delays { round_trip: None, sync: None },
        flags: &|_| Vec::new(),
    };
}

/// Everything that clusters are made from: programs, a directory on a disk, and ports.
pub struct Testbed {
    pub programs: Programs,
    pub data: tempfile::TempDir,
    /// The disk that `data` is on.
    pub device: Option<String>,
    /// Whether members get SIGTERM at the end. An instrumented one writes its counts when it exits.
    lets_members_exit: bool,
    first_port: u16,
    next_port: std::cell::Cell<u16>,
}

impl Testbed {
    /// Creates the directory for the members' data, which is deleted when the value is dropped.
    pub fn new(programs: Programs, setup: &Setup) -> Result<Testbed> {
        Testbed::create(programs, setup, false)
    }

    /// Does the same for an instrumented build, on any file system.
    pub fn for_training(programs: Programs, setup: &Setup) -> Result<Testbed> {
        Testbed::create(programs, setup, true)
    }

    fn create(programs: Programs, setup: &Setup, is_training: bool) -> Result<Testbed> {
        let below = setup.data.clone().unwrap_or(target()?);
        let below = std::path::absolute(&below).context(below.display())?;
        if !is_training {
            machine::is_on_disk(&below)?;
        }
        std::fs::create_dir_all(&below).context(below.display())?;
        let data = tempfile::Builder::new().prefix("compare-data-").tempdir_in(&below);
        let data = data.context(below.display())?;
        let (device, first_port) = (block_device::device_of(data.path()), setup.first_port);
        let next_port = first_port.into();
        Ok(Testbed {
            programs,
            data,
            device,
            lets_members_exit: is_training,
            first_port,
            next_port,
        })
    }

    /// Finds a port that is free on loopback; reuses one only when all others were given out.
    pub fn port(&self) -> Result<u16> {
        for _ in 0..PORTS_MAX {
            let port = self.next_port.get();
            let step = (port - self.first_port + 1) % PORTS_MAX.min(u16::MAX - self.first_port);
            self.next_port.set(self.first_port + step);
            if TcpListener::bind(("127.0.0.1", port)).is_ok() {
                return Ok(port);
            }
        }
        Err(Error(format!("no free port within {PORTS_MAX} from {}", self.first_port)))
    }

    /// Creates a directory that is deleted when the value is dropped.
    pub fn folder(&self, name: &str) -> Result<tempfile::TempDir> {
        let prefix = format!("{name}-");
        let folder = tempfile::Builder::new().prefix(&prefix).tempdir_in(&self.data);
        folder.context(self.data.path().display())
    }

    /// Starts a cluster and waits until every member serves.
    pub fn start(&self, system: System) -> Result<Cluster> {
        self.start_with(system, &Layout::USUAL)
    }

    /// Starts a cluster like [`Testbed::start`], with another layout.
    pub fn start_with(&self, system: System, layout: &Layout<'_>) -> Result<Cluster> {
        let mut cluster = self.launch(system, layout)?;
        cluster.serves()?;
        Ok(cluster)
    }

    /// Starts the processes of a cluster, without waiting until they serve.
    pub fn launch(&self, system: System, layout: &Layout<'_>) -> Result<Cluster> {
        let folder = self.folder(system.name())?;
        let certificates = (layout.transport == Transport::MutualTls)
            .then(|| Certificates::create(&self.programs.raft_kv, folder.path()))
            .transpose()?;
        let (mut locals, mut proxies, mut disks) = (Vec::new(), Vec::new(), Vec::new());
        for n in 1..=layout.members {
            let (name, host) = (format!("m{n}"), "127.0.0.1".to_owned());
            let (client_port, peer_port) = (self.port()?, self.port()?);
            if let Some(round_trip) = layout.delays.round_trip {
                proxies.push(DelayProxy::start(&format!("{host}:{peer_port}"), round_trip / 2)?);
            }
            if let Some(sync) = layout.delays.sync {
                disks.push(DelayedDisk::mount(self, &folder.path().join(&name), sync)?);
            }
            locals.push(LocalMember { name, host, client_port, peer_port });
        }
        let member = |(n, local): (usize, &LocalMember)| {
            let data_dir = folder.path().join(&local.name);
            let flags = member_flags(&locals, &proxies, n, &data_dir);
            let flags = [flags, (layout.flags)(&data_dir)].concat();
            let command = match (system, &certificates) {
                (System::Empty, _) => self.empty(local.client_port),
                (_, Some(certificates)) => self.member(system, certificates.secure(&flags)),
                (_, None) => self.member(system, flags),
            };
            let log = folder.path().join(format!("{}.log", local.name));
            MemberProcess::new(local.client_port, command, log)
        };
        let members = locals.iter().enumerate().map(member).collect();
        let options = certificates.as_ref().map_or_else(Options::default, Certificates::options);
        let client_flags = certificates.as_ref().map_or_else(Vec::new, Certificates::client_flags);
        let (wait_limit, lets_members_exit) = (START_LIMIT, self.lets_members_exit);
        let mut cluster = Cluster {
            system,
            options,
            client_flags,
            wait_limit,
            lets_members_exit,
            members,
            _proxies: proxies,
            disks,
            folder,
        };
        cluster.members.iter_mut().try_for_each(MemberProcess::start)?;
        Ok(cluster)
    }

    fn member(&self, system: System, flags: Vec<String>) -> Vec<String> {
        let program = match system {
            System::Etcd => &self.programs.etcd,
            _ => &self.programs.raft_kv_server,
        };
        let more = if system == System::Etcd { &ETCD_FLAGS[..] } else { &[] };
        let more = more.iter().map(|flag| (*flag).to_owned());
        // A repeated flag takes its last value, so `flags` override etcd's usual ones.
        program.iter().cloned().chain(more).chain(flags).collect()
    }

    fn empty(&self, port: u16) -> Vec<String> {
        let this = self.programs.this.display().to_string();
        vec![this, "null-server".to_owned(), format!("--listen=127.0.0.1:{port}")]
    }
}

/// Returns the flags of the nth member. With `proxies`, each member advertises its proxy's port.
fn member_flags(
    locals: &[LocalMember],
    proxies: &[DelayProxy],
    n: usize,
    data_dir: &Path,
) -> Vec<String> {
    let mut advertised = locals.to_vec();
    for (member, proxy) in advertised.iter_mut().zip(proxies) {
        member.peer_port = proxy.address.port();
    }
    let mut flags = advertised[n].flags(data_dir, &advertised);
    flags.retain(|flag| !flag.starts_with("--listen-peer-urls="));
    flags.push(format!("--listen-peer-urls={}", locals[n].peer_url()));
    flags
}

/// Prepares a command that the kernel kills if this process is killed, where there is `setpriv`. It
/// runs in a group of its own: a ctrl-C at the terminal is for this process, which then stops the
/// others.
pub fn command(words: &[String]) -> Command {
    let setpriv = Path::new("/usr/bin/setpriv");
    let mut command = if setpriv.exists() {
        let mut command = Command::new(setpriv);
        command.args(["--pdeathsig", "KILL", "--"]).arg(&words[0]);
        command
    } else {
        Command::new(&words[0])
    };
    command.args(&words[1..]).process_group(0).stdin(Stdio::null());
    // These could lead a member or a client to real data.
    for (name, _) in std::env::vars_os() {
        if ["ETCD", "RAFTKV_"].iter().any(|it| name.to_string_lossy().starts_with(it)) {
            command.env_remove(name);
        }
    }
    command
}

/// Runs a command to its end, and fails with its last line of errors unless it succeeds.
pub fn run(words: &[String], limit: Duration) -> Result {
    let what = words.join(" ");
    let mut errors = tempfile::tempfile().context(&what)?;
    let stderr = errors.try_clone().context(&what)?;
    let mut child = command(words).stdout(Stdio::null()).stderr(stderr).spawn().context(&what)?;
    let status = interrupt::wait(&mut child, limit, &what)?;
    if status.success() {
        return Ok(());
    }
    let text = errors.rewind().and_then(|()| std::io::read_to_string(errors)).context(&what)?;
    Err(Error(format!("{what} ended ({status}): {}", text.lines().last().unwrap_or_default())))
}

/// Processes that are killed when the value is dropped.
pub struct Processes(Vec<Child>);

impl Processes {
    /// Starts a process for each command line, and discards what they print.
    pub fn start(commands: impl Iterator<Item = Vec<String>>) -> Result<Processes> {
        let mut processes = Processes(Vec::new());
        for words in commands {
            let child = command(&words).stdout(Stdio::null()).spawn();
            processes.0.push(child.context(&words[0])?);
        }
        Ok(processes)
    }

    pub fn pids(&self) -> Vec<u32> {
        self.0.iter().map(Child::id).collect()
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        for process in &mut self.0 {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

/// One member, and its process while it runs.
struct MemberProcess {
    client_port: u16,
    command: Vec<String>,
    log: PathBuf,
    process: Option<Child>,
    is_paused: bool,
}

impl MemberProcess {
    fn new(client_port: u16, command: Vec<String>, log: PathBuf) -> MemberProcess {
        MemberProcess { client_port, command, log, process: None, is_paused: false }
    }

    fn start(&mut self) -> Result {
        let log = File::options().create(true).append(true).open(&self.log);
        let log = log.context(self.log.display())?;
        let again = log.try_clone().context(self.log.display())?;
        let child = command(&self.command).stdout(again).stderr(log).spawn();
        self.process = Some(child.context(&self.command[0])?);
        Ok(())
    }

    fn signal(&self, signal: Signal) -> Result {
        let Some(process) = &self.process else { return Ok(()) };
        kill_process(Pid::from_child(process), signal).context("a signal to a member")
    }

    fn runs(&self) -> bool {
        self.process.is_some() && !self.is_paused
    }

    fn kill(&mut self) {
        self.is_paused = false;
        if let Some(mut process) = self.process.take() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    fn endpoint(&self) -> String {
        format!("127.0.0.1:{}", self.client_port)
    }

    /// Fails if the process has ended, with the last line of its log.
    fn check(&mut self) -> Result {
        let Some(process) = &mut self.process else { return Ok(()) };
        let Some(status) = process.try_wait().context(&self.command[0])? else { return Ok(()) };
        let log = std::fs::read_to_string(&self.log).unwrap_or_default();
        let last = log.lines().rfind(|line| !line.trim().is_empty()).unwrap_or("it said nothing");
        Err(Error(format!("{} ended ({status}): {last}", self.command[0])))
    }
}

/// The members of one cluster and their data, which is deleted with them.
pub struct Cluster {
    pub system: System,
    /// The options with which a client can connect.
    pub options: Options,
    /// The flags with which `raft-kv` can connect.
    pub client_flags: Vec<String>,
    /// Timeout for members to serve, to elect a leader, and to join or leave.
    pub wait_limit: Duration,
    lets_members_exit: bool,
    members: Vec<MemberProcess>,
    _proxies: Vec<DelayProxy>,
    /// Mounted in `folder`, so they must be dropped first.
    disks: Vec<DelayedDisk>,
    folder: tempfile::TempDir,
}

impl Cluster {
    /// Process ids of the members that run.
    pub fn pids(&self) -> Vec<u32> {
        self.members.iter().filter_map(|member| Some(member.process.as_ref()?.id())).collect()
    }

    /// Process ids of the servers of delayed disks, whose CPU time is not noise.
    pub fn disk_pids(&self) -> Vec<u32> {
        self.disks.iter().flat_map(DelayedDisk::pids).collect()
    }

    /// Client address of member `n`.
    pub fn endpoint(&self, n: usize) -> String {
        self.members[n].endpoint()
    }

    pub fn all_endpoints(&self) -> Vec<String> {
        self.members.iter().map(MemberProcess::endpoint).collect()
    }

    /// Client addresses of all members, the leader's first: so a single client talks to the leader.
    pub fn endpoints(&mut self) -> Result<Vec<String>> {
        let leader = self.leader()?;
        let order = (0..self.members.len()).map(|n| (leader + n) % self.members.len());
        Ok(order.map(|n| self.endpoint(n)).collect())
    }

    /// Returns the folders of the members' data.
    pub fn folders(&self) -> Vec<PathBuf> {
        (1..=MEMBERS).map(|n| self.folder.path().join(format!("m{n}"))).collect()
    }

    /// Returns the flags with which a restore writes the data directory of member `n`.
    pub fn restore_flags(&self, n: usize) -> Vec<String> {
        let names = ["--name=", "--data-dir=", "--initial-cluster=", "--initial-advertise-peer"];
        let flags = self.members[n].command.iter();
        flags.filter(|flag| names.iter().any(|name| flag.starts_with(name))).cloned().collect()
    }

    /// Returns the bytes of the largest folder of a member.
    pub fn directory_bytes(&self) -> u64 {
        self.folders().iter().map(|folder| allocated_bytes(folder)).max().unwrap_or_default()
    }

    /// Returns a figure of the memory of member `n`, which `parse` finds in the status of its process.
    pub fn memory(&self, n: usize, parse: fn(&str) -> Option<u64>) -> Result<u64> {
        let read = |process: &Child| {
            parse(&std::fs::read_to_string(format!("/proc/{}/status", process.id())).ok()?)
        };
        let found = self.members[n].process.as_ref().and_then(read);
        found.ok_or_else(|| Error(format!("member {} has ended", n + 1)))
    }

    /// Compacts the history but for the newest revisions. One that fails is made up for by the next.
    pub fn compact(&self, kept: i64) {
        let running = self.members.iter().find(|member| member.runs());
        running.and_then(|member| {
            ask(&member.endpoint(), &self.options, async |client| {
                let revision = client.get("compacted").await.ok()?.header?.revision;
                client.compact(revision - kept, false).await.ok()
            })
        });
    }

    /// Returns the last entry that a member has applied, if it answers.
    pub fn applied(&self, member: usize) -> Option<u64> {
        status(&self.endpoint(member), &self.options).map(|status| status.applied)
    }

    /// Waits until every member that runs answers a linearizable read.
    pub fn serves(&mut self) -> Result {
        let start = Instant::now();
        for n in 0..self.members.len() {
            while self.members[n].runs() && !is_serving(&self.endpoint(n), &self.options) {
                self.members[n].check()?;
                self.check_time(start, "start serving")?;
            }
        }
        Ok(())
    }

    /// Waits until every member follows its source and has `revision`.
    pub fn follows(&mut self, revision: i64) -> Result {
        let start = Instant::now();
        for n in 0..self.members.len() {
            loop {
                let status = async |client: Client| client.follow_status().await.ok();
                let status = ask(&self.endpoint(n), &self.options, status).unwrap_or_default();
                let obstacles = status.obstacles.join("; ");
                match status.state() {
                    State::Following if status.revision >= revision => break,
                    State::Broken => return Err(Error(format!("following broke: {obstacles}"))),
                    _ => self.members.iter_mut().try_for_each(MemberProcess::check)?,
                }
                self.check_time(start, &format!("copy its source (obstacles: [{obstacles}])"))?;
            }
        }
        Ok(())
    }

    /// Finds the leader that the member with the newest term names.
    pub fn leader(&mut self) -> Result<usize> {
        let start = Instant::now();
        loop {
            if self.system == System::Empty {
                return Ok(0);
            }
            let runs = |n: &usize| self.members[*n].runs();
            let output: Vec<_> = (0..self.members.len())
                .filter(runs)
                .filter_map(|n| Some((n, status(&self.endpoint(n), &self.options)?)))
                .collect();
            let newest = output.iter().max_by_key(|(_, status)| status.term);
            if let Some((_, newest)) = newest
                && let Some((n, _)) = output.iter().find(|(_, status)| status.id == newest.leader)
            {
                return Ok(*n);
            }
            self.members.iter_mut().try_for_each(MemberProcess::check)?;
            self.check_time(start, "elect a leader")?;
        }
    }

    fn check_time(&self, start: Instant, what: &str) -> Result {
        if start.elapsed() > self.wait_limit {
            let name = self.system.name();
            return Err(Error(format!("{name} did not {what} within {:?}", self.wait_limit)));
        }
        interrupt::sleep(ASK_INTERVAL)
    }

    /// Sends SIGKILL and returns the time; does not wait for the end, which would delay the
    /// measurement.
    pub fn kill(&mut self, n: usize) -> Instant {
        let at = Instant::now();
        if let Some(process) = &mut self.members[n].process {
            let _ = process.kill();
        }
        at
    }

    /// Kills a member and waits for its end. Nothing is asked of it until it is restarted.
    pub fn take_down(&mut self, n: usize) {
        self.members[n].kill();
    }

    /// Starts a member that was killed, without waiting until it serves.
    pub fn restart(&mut self, n: usize) -> Result {
        self.members[n].kill();
        self.members[n].start()
    }

    /// Stops a member where it is, as a virtual machine is suspended. Nothing is asked of it until it is resumed.
    pub fn pause(&mut self, n: usize) -> Result {
        self.members[n].is_paused = true;
        self.members[n].signal(Signal::STOP)
    }

    pub fn resume(&mut self, n: usize) -> Result {
        self.members[n].is_paused = false;
        self.members[n].signal(Signal::CONT)
    }
}

/// Process ids of all clusters but the nth.
pub fn other_pids(clusters: &[Cluster], n: usize) -> Vec<u32> {
    let others = clusters.iter().enumerate().filter(|(other, _)| *other != n);
    others.flat_map(|(_, cluster)| cluster.pids()).collect()
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if self.lets_members_exit {
            self.members.iter().for_each(|member| _ = member.signal(Signal::TERM));
            for process in self.members.iter_mut().filter_map(|member| member.process.as_mut()) {
                let _ = interrupt::wait(process, START_LIMIT, "a member");
            }
        }
        // All at once: waiting for one by one would give the others time to elect.
        for process in self.members.iter_mut().filter_map(|member| member.process.as_mut()) {
            let _ = process.kill();
        }
        self.members.iter_mut().for_each(MemberProcess::kill);
    }
}

/// Returns the bytes that the files of a folder take on the disk.
fn allocated_bytes(folder: &Path) -> u64 {
    let of_entry = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => allocated_bytes(&entry.path()),
        // A file may have gone meanwhile.
        found => found.map_or(0, |found| found.blocks() * 512),
    };
    std::fs::read_dir(folder).into_iter().flatten().flatten().map(of_entry).sum()
}

/// The status that a member reports.
struct Status {
    id: u64,
    leader: u64,
    term: u64,
    applied: u64,
}

/// Sends one request to one endpoint.
fn ask<T>(
    endpoint: &str,
    options: &Options,
    question: impl AsyncFnOnce(Client) -> Option<T>,
) -> Option<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    runtime.block_on(async {
        let options = options.clone().connect_timeout(ASK_LIMIT).request_timeout(ASK_LIMIT);
        question(Client::with_options([endpoint], options).ok()?).await
    })
}

fn is_serving(endpoint: &str, options: &Options) -> bool {
    ask(endpoint, options, async |client| client.get("serving").await.ok()).is_some()
}

fn status(endpoint: &str, options: &Options) -> Option<Status> {
    ask(endpoint, options, async |client| {
        let status = client.status().await.ok()?;
        let header = status.header?;
        let (id, term) = (header.member_id, header.raft_term);
        Some(Status { id, leader: status.leader, term, applied: status.raft_applied_index })
    })
}
