//! The machines of a drill. Each has a network namespace, a disk, a clock and at most one member.

use std::path::PathBuf;
use std::time::Duration;

use raft_kv_client::{Client, Options};

use super::certificates::Certificates;
use super::commands::{Shell, program};
use super::settings::{MACHINES, Settings};
use crate::support::cluster::{Cluster, Kind, Member};
use crate::support::disk::Disk;
use crate::support::name_server::NameServer;
use crate::support::network::Network;
use crate::support::wall_clock::WallClock;

const METRICS_PORT: u16 = 2381;

/// Runs a command line with the `resolv.conf` in `$0`. The private `/dev/shm` takes the files that
/// libfaketime leaves behind when its process is killed. `ip netns exec` confines both mounts.
const PREPARE: &str =
    r#"mount --bind "$0" /etc/resolv.conf && mount -t tmpfs none /dev/shm && exec env -i "$@""#;

/// Machines are numbered from 0, and machine 0 runs the member m1.
pub struct Site {
    /// First, because a member with a frozen disk cannot be killed before the disk is dropped.
    disks: Vec<Option<Disk>>,
    cluster: Cluster,
    pub network: Network,
    pub name_server: NameServer,
    pub clocks: Vec<WallClock>,
    pub certificates: Certificates,
    /// The host in each machine's peer URL.
    peer_hosts: Vec<String>,
    backup_key: Option<PathBuf>,
    /// The length of each member's log at its latest start.
    log_starts: [usize; MACHINES],
}

pub fn name(machine: usize) -> String {
    format!("m{}", machine + 1)
}

impl Site {
    /// Prepares all machines, and moves this thread into their network. Starts no member.
    pub async fn enter(settings: &Settings) -> Site {
        let network = Network::enter(MACHINES).expect("this test needs network namespaces");
        let addresses = network.hosts();
        let names: Vec<String> = (0..MACHINES).map(|n| format!("{}.drill.test", name(n))).collect();
        let name_server = NameServer::start_at(&network.client());
        for (name, address) in names.iter().zip(&addresses) {
            name_server.zone().add_address(name, address.parse().unwrap());
        }
        let cluster = Cluster::at(Kind::RaftKv, &addresses, &[]);
        let subjects = (0..MACHINES).map(|n| format!("{}={},{}", name(n), addresses[n], names[n]));
        let mut site = Site {
            disks: (0..MACHINES).map(|_| None).collect(),
            clocks: cluster.members.iter().map(|member| WallClock::new(&member.folder)).collect(),
            certificates: Certificates::create(cluster.folder(), subjects).await,
            peer_hosts: if settings.uses_names { names } else { addresses },
            backup_key: settings.encrypts_backup.then(|| cluster.folder().join("backup.key")),
            log_starts: [0; MACHINES],
            cluster,
            network,
            name_server,
        };
        if let Some(key) = &site.backup_key {
            Shell::default().succeeds(&format!("backup keygen {}", key.display())).await;
        }
        for n in 0..MACHINES {
            site.set_wrapper(n, settings);
            site.set_flags(n, settings);
        }
        site
    }

    pub fn folder(&self) -> PathBuf {
        self.cluster.folder().to_owned()
    }

    pub fn member(&self, machine: usize) -> &Member {
        &self.cluster.members[machine]
    }

    pub fn member_mut(&mut self, machine: usize) -> &mut Member {
        &mut self.cluster.members[machine]
    }

    pub fn disk(&mut self, machine: usize) -> &mut Disk {
        self.disks[machine].as_mut().expect("the machine has a disk")
    }

    /// Gives a machine an empty disk. Its member must not be running.
    pub fn replace_disk(&mut self, machine: usize) {
        self.disks[machine] = None;
        self.disks[machine] = Some(Disk::mount(&self.member(machine).data_dir()));
    }

    pub fn start(&mut self, machine: usize) {
        self.log_starts[machine] = self.member(machine).log().len();
        self.member_mut(machine).start();
    }

    /// Stops a member with SIGTERM, and checks its exit status.
    pub async fn stop(&mut self, machine: usize) {
        self.member(machine).ask_to_stop();
        let status = self.member_mut(machine).ends().await;
        assert!(status.success(), "{} exited with {status} after SIGTERM", name(machine));
    }

    /// Returns the log of a member since its latest start.
    pub fn log(&self, machine: usize) -> String {
        self.member(machine).log().split_off(self.log_starts[machine])
    }

    /// Makes these machines the founders of a cluster, in their flags.
    pub fn set_initial_cluster(&mut self, machines: &[usize]) {
        let entry = |n: &usize| format!("{}=https://{}", name(*n), self.peer_address(*n));
        let founders = machines.iter().map(entry).collect::<Vec<_>>().join(",");
        machines.iter().for_each(|n| self.member_mut(*n).set_flag("initial-cluster", &founders));
    }

    /// Adds `--join` with the peer addresses of `others` to a member's flags.
    pub fn set_join(&mut self, machine: usize, others: &[usize]) {
        let others = others.iter().filter(|other| **other != machine);
        let addresses: Vec<String> = others.map(|other| self.peer_address(*other)).collect();
        self.member_mut(machine).set_flag("join", &addresses.join(","));
    }

    pub fn metrics_address(&self, machine: usize) -> String {
        format!("{}:{METRICS_PORT}", self.member(machine).host)
    }

    /// Returns root's shell, with the endpoints of these machines.
    pub fn shell(&self, machines: &[usize]) -> Shell {
        let shell = self.certificates.shell().with("ETCD_BACKUP_URL", self.backup_url());
        let shell = shell.with("ETCDCTL_ENDPOINTS", self.endpoints(machines).join(","));
        match &self.backup_key {
            Some(key) => shell.with("ETCD_BACKUP_KEY_FILE", key.display()),
            None => shell,
        }
    }

    /// Returns a client of these machines that presents the certificate of `user`.
    pub fn client(&self, machines: &[usize], user: &str, options: Options) -> Client {
        let options = options.tls(self.certificates.tls(user));
        Client::with_options(self.endpoints(machines), options).unwrap()
    }

    /// Returns a client of root that outwaits an election.
    pub fn root(&self, machines: &[usize]) -> Client {
        let limit = Duration::from_secs(30);
        self.client(
            machines,
            "root",
            Options::default().request_timeout(limit).connect_timeout(limit),
        )
    }

    fn endpoints(&self, machines: &[usize]) -> Vec<String> {
        machines.iter().map(|n| format!("https://{}", self.member(*n).endpoint())).collect()
    }

    fn peer_address(&self, machine: usize) -> String {
        format!("{}:{}", self.peer_hosts[machine], self.member(machine).peer_port)
    }

    fn backup_url(&self) -> String {
        format!("file://{}/archive", self.folder().display())
    }

    fn set_wrapper(&mut self, machine: usize, settings: &Settings) {
        let resolver = self.member(machine).folder.join("resolv.conf");
        std::fs::write(&resolver, format!("nameserver {}\n", self.network.client())).unwrap();
        let mut wrapper = self.network.wrapper(machine);
        wrapper.extend(["sh", "-c", PREPARE, resolver.to_str().unwrap()].map(str::to_owned));
        if settings.has_own_clocks {
            wrapper.extend(self.clocks[machine].variables());
        }
        // With these capabilities, root could read a file whatever its mode.
        wrapper.extend(
            ["setpriv", "--bounding-set=-dac_override,-dac_read_search"].map(str::to_owned),
        );
        let member = self.member_mut(machine);
        (member.wrapper, member.program) = (wrapper, Some(program()));
    }

    fn set_flags(&mut self, machine: usize, settings: &Settings) {
        let mut more = [settings.flags(machine), self.certificates.flags(&name(machine))].concat();
        more.push(format!("--listen-metrics-urls=http://{}", self.metrics_address(machine)));
        more.push(format!("--audit-log={}/audit.log", self.member(machine).folder.display()));
        more.push(format!("--backup-url={}", self.backup_url()));
        more.extend(
            self.backup_key.iter().map(|key| format!("--backup-key-file={}", key.display())),
        );
        let peer_url = format!("https://{}", self.peer_address(machine));
        let member = self.member_mut(machine);
        member.flags.iter_mut().for_each(|flag| *flag = flag.replace("=http://", "=https://"));
        member.set_flag("initial-advertise-peer-urls", &peer_url);
        member.remove_flag("initial-cluster-state");
        member.flags.extend(more);
    }
}
