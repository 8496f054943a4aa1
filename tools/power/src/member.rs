//! A process of the binary under test, which runs as the service's user.

use crate::shell::{AS_SERVICE, Result, command, require, run, until};
use crate::site::Site;
use raft_kv_client::{Client, Options};
use rustix::process::{Pid, Signal, kill_process};
use std::net::TcpStream;
use std::process::{Child, ExitStatus};
use std::time::Duration;

/// A member, which is killed when this value is dropped.
pub struct Member {
    /// Decides its name and its ports.
    number: usize,
    process: Child,
    pub client: Client,
}

pub fn address(number: usize) -> String {
    format!("127.0.0.1:{}", 2379 + 10 * number)
}

fn peer_url(number: usize) -> String {
    format!("http://127.0.0.1:{}", 2380 + 10 * number)
}

/// Returns the flags that a member and its restore share.
pub fn identity(number: usize, data_dir: &str) -> String {
    let peer = peer_url(number);
    format!("--name=m{number} --data-dir={data_dir} --initial-advertise-peer-urls={peer}")
}

/// Returns the flag that lists the first `count` members as founders.
pub fn founders(count: usize) -> String {
    let all = Vec::from_iter((0..count).map(|nth| format!("m{nth}={}", peer_url(nth))));
    format!("--initial-cluster={}", all.join(","))
}

/// Creates a client of these members.
pub fn connect(site: &Site<'_>, numbers: &[usize], options: Options) -> Result<Client> {
    let _runtime = site.rig.runtime.enter();
    let addresses = Vec::from_iter(numbers.iter().copied().map(address)).join(",");
    Client::with_options(addresses.as_str(), options.request_timeout(Duration::from_secs(30)))
        .map_err(|error| error.to_string())
}

impl Member {
    /// Starts a member whose data is on the disk of its number, and does not wait for it.
    pub fn on_disk(site: &Site<'_>, number: usize, flags: &str) -> Result<Member> {
        Member::at(site, number, &format!("disk{number}/data"), flags)
    }

    pub fn at(site: &Site<'_>, number: usize, data_dir: &str, flags: &str) -> Result<Member> {
        let (peer, clients) = (peer_url(number), format!("http://{}", address(number)));
        let flags = format!(
            "{} --listen-peer-urls={peer} --listen-client-urls={clients} \
             --advertise-client-urls={clients} {flags}",
            identity(number, data_dir)
        );
        Member::spawn(number, ("", &flags), connect(site, &[number], Options::default())?)
    }

    /// Starts a member with these `flags`, after a `script` that may set variables.
    pub fn spawn(number: usize, (script, flags): (&str, &str), client: Client) -> Result<Member> {
        let script = format!(
            "exec >>scratch/m{number}.log 2>&1; {script}\nexec {AS_SERVICE} raft-kv server {flags}"
        );
        let process = command(&script).spawn().map_err(|error| error.to_string())?;
        Ok(Member { number, process, client })
    }

    pub fn id(&self) -> Pid {
        Pid::from_child(&self.process)
    }

    /// Waits until the member serves a linearizable read.
    pub fn serving(mut self, site: &Site<'_>) -> Result<Member> {
        match self.serves_or_exits(site)? {
            None => Ok(self),
            Some(status) => Err(format!("m{} has ended with {status}", self.number)),
        }
    }

    /// Waits until the member serves, or returns the status with which it has exited.
    pub fn serves_or_exits(&mut self, site: &Site<'_>) -> Result<Option<ExitStatus>> {
        let mut status = None;
        until(&format!("m{} serves", self.number), || {
            status = self.process.try_wait().map_err(|error| error.to_string())?;
            let get = async {
                tokio::time::timeout(Duration::from_secs(1), self.client.get("none")).await
            };
            // The client would back off from a closed port.
            Ok(status.is_some()
                || TcpStream::connect(address(self.number)).is_ok()
                    && matches!(site.rig.runtime.block_on(get), Ok(Ok(_))))
        })?;
        Ok(status)
    }

    /// Runs a client command.
    pub fn run(&self, words: &str) -> Result<String> {
        let endpoint = address(self.number);
        run(&format!("{AS_SERVICE} raft-kv --endpoints={endpoint} --command-timeout=2m {words}"))
    }

    /// Checks that the member has found no corruption, which its peers could have repaired.
    pub fn require_intact(&self) -> Result {
        let log = std::fs::read_to_string(format!("scratch/m{}.log", self.number));
        let log = log.map_err(|error| error.to_string())?;
        // A torn copy of META is reported as corrupt, and the other copies exist for that case.
        let mut warnings =
            log.lines().filter(|it| !it.contains(" INFO ") && !it.contains(" META."));
        let found = warnings.find(|line| line.contains("corrupt") || line.contains("repair"));
        found.map_or(Ok(()), |line| Err(format!("m{} has found corruption: {line}", self.number)))
    }

    pub fn stop(mut self) -> Result {
        kill_process(self.id(), Signal::TERM).map_err(|error| error.to_string())?;
        let status = self.process.wait().map_err(|error| error.to_string())?;
        require(status.success(), format!("the stop of m{} has ended with {status}", self.number))
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
