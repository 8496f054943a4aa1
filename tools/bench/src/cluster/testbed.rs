//! Starts clusters: chooses their ports, directories, flags and delays.

use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;

use raft_kv_client::Options;
use server::settings::LocalMember;

use super::certificates::Certificates;
use super::{Cluster, DelayedDisk, MEMBERS, MemberProcess, START_LIMIT};
use crate::arguments::Setup;
use crate::delay_proxy::DelayProxy;
use crate::error::{Context, Error, Result};
use crate::programs::{Programs, target};
use crate::system::System;
use crate::{block_device, machine};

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
            proxies,
            disks,
            folder,
        };
        cluster.members.iter_mut().try_for_each(MemberProcess::start)?;
        Ok(cluster)
    }

    pub(super) fn member(&self, system: System, flags: Vec<String>) -> Vec<String> {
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
