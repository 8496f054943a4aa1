//! Finds endpoints in DNS SRV records by etcdctl's rules.

use srv_records::{Domain, Service, Target};

use crate::arguments::DiscoveryFlags;
use crate::environment::{self, Environment, parse_bool};
use crate::failure::Failure;
use crate::stdio::print_error;

/// The result of discovery; empty without `--discovery-srv`.
#[derive(Default)]
pub(crate) struct Discovered {
    pub(crate) endpoints: Vec<String>,
    /// The name that certificates must have instead of the endpoint's host, which DNS could forge.
    pub(crate) server_name: Option<String>,
}

/// Looks up the records, if a flag or a variable names a domain.
pub(crate) fn discover(
    flags: &DiscoveryFlags,
    environment: &Environment,
) -> Result<Discovered, Failure> {
    let name = flags.discovery_srv.as_deref().or(environment.get(environment::DISCOVERY_SRV));
    let Some(name) = name.filter(|name| !name.is_empty()) else { return Ok(Discovered::default()) };
    let service_name =
        flags.discovery_srv_name.as_deref().or(environment.get(environment::DISCOVERY_SRV_NAME));
    let domain = Domain::new(name, service_name.unwrap_or_default()).map_err(Failure::arguments)?;
    let is_insecure = match flags.insecure_discovery {
        Some(value) => value,
        None => environment.parse(environment::INSECURE_DISCOVERY, parse_bool)?.unwrap_or(true),
    };
    let found = domain.look_up(Service::Clients).map_err(|why| {
        Failure::error(format!("dns lookup errors: {why}")).with_hint(
            "Check --discovery-srv and --discovery-srv-name, or use --endpoints instead.",
        )
    })?;
    let mut endpoints = Vec::new();
    for Target { scheme, host, port } in found.targets {
        // The dot keeps the resolver from trying its search domains.
        let endpoint = format!("{scheme}://{host}.:{port}");
        if is_insecure || scheme == "https" {
            endpoints.push(endpoint);
        } else {
            print_error(format_args!("ignoring discovered insecure endpoint {endpoint:?}"));
        }
    }
    Ok(Discovered { endpoints, server_name: (!is_insecure).then(|| domain.name().to_owned()) })
}
