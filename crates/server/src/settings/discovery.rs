//! The flags of DNS SRV discovery.

use crate::base::urls::Url;
use crate::settings::error::ConfigError;
use crate::settings::flags::Flags;
use srv_records::Domain;

/// A pending lookup of the members, which takes the place of `--initial-cluster`.
#[derive(Clone, Debug)]
pub struct Discovery {
    pub domain: Domain,
    /// The URLs by which this member finds its own record.
    pub advertised: Vec<Url>,
    /// `--initial-cluster-token`.
    pub token: String,
    /// Whether peers are verified with the system's CA bundle.
    pub trusts_system_cas: bool,
}

impl Discovery {
    /// Creates the lookup of a domain with the other flags that it needs.
    pub fn new(given: &Flags, domain: Domain, advertised: Vec<Url>) -> Discovery {
        Discovery {
            domain,
            advertised,
            token: given.value("initial-cluster-token").to_owned(),
            trusts_system_cas: given.value("peer-trusted-ca-file").is_empty(),
        }
    }
}

/// Reads `--discovery-srv`. `--join` outranks it, as it does `--initial-cluster`, so that a member
/// that lost its disk can keep its flags.
pub fn domain(given: &Flags) -> Result<Option<Domain>, ConfigError> {
    let name = given.value("discovery-srv");
    if name.is_empty() || !given.value("join").is_empty() {
        return Ok(None);
    }
    if !given.value("initial-cluster").is_empty() {
        let text = "multiple discovery or bootstrap flags are set: give --discovery-srv or \
                    --initial-cluster, not both";
        return Err(ConfigError::Conflict(text.to_owned()));
    }
    Domain::new(name, given.value("discovery-srv-name")).map(Some).map_err(ConfigError::Conflict)
}

/// Refuses a first start with only `--discovery-srv-name`, which would found a one-member cluster.
pub fn check_without_domain(given: &Flags) -> Result<(), ConfigError> {
    let is_set = |flag| !given.value(flag).is_empty();
    if !is_set("discovery-srv-name") || is_set("initial-cluster") || is_set("join") {
        return Ok(());
    }
    let text = "--discovery-srv-name needs --discovery-srv with the domain of the SRV records";
    Err(ConfigError::Conflict(text.to_owned()))
}
