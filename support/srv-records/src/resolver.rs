//! Applies `resolv.conf`: its name servers, search domains, timeout and attempts.

use crate::exchange::{Failure, Record, Server};
use simple_dns::TYPE;
use std::io::ErrorKind;
use std::net::ToSocketAddrs as _;
use std::time::Duration;

const PATH: &str = "/etc/resolv.conf";
const PORT: u16 = 53;

/// The system's resolver settings.
pub struct Resolver(resolv_conf::Config);

impl Resolver {
    /// Reads the settings. Like the C library, it skips unknown lines and needs no file.
    pub fn of_system() -> Result<Resolver, String> {
        let text = match std::fs::read(PATH) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            Err(error) => return Err(format!("cannot read {PATH}: {error}")),
        };
        let (mut config, _) = resolv_conf::Config::parse_with_errors(&text);
        config.glibc_normalize();
        Ok(Resolver(config))
    }

    /// Returns the records of the first candidate for `name` that has any.
    pub fn look_up(&self, name: &str, kind: TYPE) -> Result<Vec<Record>, String> {
        let mut rejection = None;
        for candidate in self.candidates(name) {
            match self.query(&candidate, kind) {
                Ok(records) if records.is_empty() => {}
                Ok(records) => return Ok(records),
                // A server without recursion refuses all names outside its own zones.
                Err(Failure::Rejected(why)) => rejection = rejection.or(Some(why)),
                // The next candidate might be another cluster.
                Err(Failure::NoResponse(why)) => return Err(why),
            }
        }
        rejection.map_or(Ok(Vec::new()), Err)
    }

    /// Returns the full names that `name` may stand for, in the order of resolv.conf(5).
    fn candidates(&self, name: &str) -> Vec<String> {
        if let Some(name) = name.strip_suffix('.') {
            return vec![name.to_owned()];
        }
        let domains = self.0.get_last_search_or_domain().map(|domain| domain.trim_matches('.'));
        let mut names: Vec<String> =
            domains.filter(|it| !it.is_empty()).map(|domain| format!("{name}.{domain}")).collect();
        let is_first = name.matches('.').count() >= self.0.ndots as usize;
        names.insert(if is_first { 0 } else { names.len() }, name.to_owned());
        names
    }

    /// Queries the servers in turn until one has a result. A rejection outranks a missing response.
    fn query(&self, name: &str, kind: TYPE) -> Result<Vec<Record>, Failure> {
        // The bounds are those of the C library.
        let timeout = Duration::from_secs(self.0.timeout.clamp(1, 30).into());
        let attempts = self.0.attempts.clamp(1, 5) as usize;
        // By way of its text, so that the zone of a link-local address is kept.
        let addresses = self.0.get_nameservers_or_local().into_iter().map(|ip| ip.to_string());
        let addresses = addresses.filter_map(|ip| (ip, PORT).to_socket_addrs().ok()?.next());
        let servers: Vec<Server> = addresses
            .map(|address| Server { address, timeout, needs_tcp: self.0.use_vc })
            .collect();
        let mut failure = Failure::NoResponse(format!("{PATH} has no usable name server"));
        for server in servers.iter().cycle().take(attempts * servers.len()) {
            match server.query(name, kind) {
                Ok(records) => return Ok(records),
                Err(next) if matches!(failure, Failure::NoResponse(_)) => failure = next,
                Err(_) => {}
            }
        }
        Err(failure)
    }
}
