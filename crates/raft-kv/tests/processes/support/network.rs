//! Links between members that can be slow or lose packets. Every member runs in a network namespace
//! of its own, joined to the others and to the test by pairs of virtual interfaces. Needs Linux,
//! root, `ip` and `tc`.

use std::fs::File;
use std::os::fd::AsFd;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// Prefix of all names of namespaces; the process id and the network's number follow.
const PREFIX: &str = "raft-kv-test";
/// The number of the test's own namespace; members count from 0.
const CLIENT: usize = 99;
/// An address that nobody has.
const SILENT: &str = "10.77.0.250";

/// Namespaces with links between them; removed when the value is dropped.
pub struct Network {
    /// Distinguishes the networks of tests that run at the same time.
    number: usize,
    size: usize,
}

impl Network {
    /// Creates a network for a number of members, and moves this thread into it, together with its
    /// later connections and processes.
    ///
    /// # Errors
    /// When the network cannot be created here.
    pub fn enter(size: usize) -> Result<Network, String> {
        static CREATED: AtomicUsize = AtomicUsize::new(0);
        remove_stale();
        // From here on whatever exists is removed again, also when something fails.
        let network = Network { number: CREATED.fetch_add(1, Ordering::Relaxed), size };
        for n in network.places() {
            ip(&["netns", "add", &network.name(n)])?;
            ip(&["-n", &network.name(n), "link", "set", "lo", "up"])?;
            ip(&[
                "-n",
                &network.name(n),
                "address",
                "add",
                &format!("{}/32", host(n)),
                "dev",
                "lo",
            ])?;
        }
        let places: Vec<usize> = network.places().collect();
        for (at, &a) in places.iter().enumerate() {
            for &b in &places[at + 1..] {
                network.link(a, b)?;
            }
        }
        let client = File::open(Path::new("/run/netns").join(network.name(CLIENT)))
            .map_err(|error| error.to_string())?;
        move_into_link_name_space(client.as_fd(), Some(LinkNameSpaceType::Network))
            .map_err(|error| error.to_string())?;
        Ok(network)
    }

    /// Addresses of the members.
    pub fn hosts(&self) -> Vec<String> {
        (0..self.size).map(host).collect()
    }

    /// Address of the test itself.
    pub fn client(&self) -> String {
        host(CLIENT)
    }

    /// Creates an address that members can send to, and that never answers.
    ///
    /// # Errors
    /// When `ip` fails.
    pub fn add_silent_address(&self) -> Result<String, String> {
        for n in 0..self.size {
            ip(&["-n", &self.name(n), "route", "add", SILENT, "dev", &interface(CLIENT)])?;
        }
        Ok(SILENT.to_owned())
    }

    /// A program and its arguments that run a member's command line in its namespace.
    pub fn wrapper(&self, member: usize) -> Vec<String> {
        ["ip", "netns", "exec", &self.name(member)].map(str::to_owned).to_vec()
    }

    /// Limits the bytes per second from each member to each other one.
    ///
    /// # Errors
    /// When `tc` fails.
    pub fn limit(&self, bytes_per_second: u64) -> Result<(), String> {
        for a in 0..self.size {
            for b in (0..self.size).filter(|b| *b != a) {
                self.limit_link((a, b), bytes_per_second)?;
            }
        }
        Ok(())
    }

    /// Limits the bytes per second from one member to another.
    ///
    /// # Errors
    /// When `tc` fails.
    pub fn limit_link(
        &self,
        (from, to): (usize, usize),
        bytes_per_second: u64,
    ) -> Result<(), String> {
        let rate = format!("{}bit", 8 * bytes_per_second);
        let filter = ["tbf", "rate", &rate, "burst", "32kb", "limit", "64kb"];
        let place = ["-n", &self.name(from), "qdisc", "replace", "dev", &interface(to), "root"];
        run("tc", &[&place[..], &filter[..]].concat())
    }

    /// Ends the limit of [`Network::limit_link`].
    ///
    /// # Errors
    /// When `tc` fails.
    pub fn unlimit_link(&self, (from, to): (usize, usize)) -> Result<(), String> {
        run("tc", &["-n", &self.name(from), "qdisc", "delete", "dev", &interface(to), "root"])
    }

    /// Silently drops the packets from one member to another, by sending them to a hardware address
    /// that no interface has. The other direction is not affected.
    ///
    /// # Errors
    /// When `ip` fails.
    pub fn drop_packets(&self, (from, to): (usize, usize)) -> Result<(), String> {
        let entry = ["-n", &self.name(from), "neigh", "replace", &host(to), "dev", &interface(to)];
        ip(&[&entry[..], &["lladdr", "02:00:00:00:00:ff", "nud", "permanent"]].concat())
    }

    /// Ends the loss of [`Network::drop_packets`].
    ///
    /// # Errors
    /// When `ip` fails.
    pub fn pass_packets(&self, (from, to): (usize, usize)) -> Result<(), String> {
        ip(&["-n", &self.name(from), "neigh", "delete", &host(to), "dev", &interface(to)])
    }

    /// Cuts a member off from the other members. The test still reaches it.
    ///
    /// # Errors
    /// When `ip` fails.
    pub fn isolate(&self, member: usize) -> Result<(), String> {
        let cut = |other| ip(&["-n", &self.name(member), "link", "set", &interface(other), "down"]);
        (0..self.size).filter(|other| *other != member).try_for_each(cut)
    }

    /// Joins two namespaces by a pair of interfaces, with a route at either end.
    fn link(&self, a: usize, b: usize) -> Result<(), String> {
        let (in_a, in_b) = (interface(b), interface(a));
        let pair =
            ["link", "add", &in_a, "type", "veth", "peer", "name", &in_b, "netns", &self.name(b)];
        ip(&[&["-n", &self.name(a)], &pair[..]].concat())?;
        for (here, there) in [(a, b), (b, a)] {
            let (place, interface) = (self.name(here), interface(there));
            ip(&["-n", &place, "link", "set", &interface, "up"])?;
            let route = ["route", "add", &host(there), "dev", &interface, "src", &host(here)];
            ip(&[&["-n", &place], &route[..]].concat())?;
        }
        Ok(())
    }

    fn name(&self, n: usize) -> String {
        format!("{PREFIX}-{}-{}-{n}", std::process::id(), self.number)
    }

    fn places(&self) -> impl Iterator<Item = usize> + use<> {
        (0..self.size).chain([CLIENT])
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for n in self.places() {
            let _ = ip(&["netns", "delete", &self.name(n)]);
        }
    }
}

/// The interface towards a place.
fn interface(to: usize) -> String {
    format!("to-{to}")
}

fn host(n: usize) -> String {
    format!("10.77.0.{}", n + 1)
}

/// Removes the namespaces of tests that were killed.
fn remove_stale() {
    for entry in std::fs::read_dir("/run/netns").into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let process = name.strip_prefix(PREFIX).and_then(|rest| rest.split('-').nth(1));
        if process.is_some_and(|id| !Path::new("/proc").join(id).exists()) {
            let _ = ip(&["netns", "delete", &name]);
        }
    }
}

fn ip(arguments: &[&str]) -> Result<(), String> {
    run("ip", arguments)
}

fn run(program: &str, arguments: &[&str]) -> Result<(), String> {
    let output = Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .map_err(|error| format!("{program}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    let words = String::from_utf8_lossy(&output.stderr);
    Err(format!("{program} {}: {}", arguments.join(" "), words.trim()))
}
