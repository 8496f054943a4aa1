//! The global flags for DNS SRV discovery.

use clap::Args;

use crate::environment::parse_bool;

const HEADING: &str = "DNS discovery options";

#[derive(Args, Clone, Debug)]
pub(crate) struct DiscoveryFlags {
    /// Take the endpoints from the SRV records of this domain [default: $ETCDCTL_DISCOVERY_SRV]
    #[arg(long, short = 'd', global = true, value_name = "DOMAIN", help_heading = HEADING)]
    pub(crate) discovery_srv: Option<String>,

    /// Suffix of the SRV service name [default: $ETCDCTL_DISCOVERY_SRV_NAME]
    #[arg(long, global = true, value_name = "NAME", help_heading = HEADING)]
    pub(crate) discovery_srv_name: Option<String>,

    /// If false, ignore records without TLS, and require certificates for the domain [default:
    /// $ETCDCTL_INSECURE_DISCOVERY or true]
    #[arg(long, global = true, num_args = 0..=1, require_equals = true, value_name = "BOOL",
        default_missing_value = "true", value_parser = parse_bool, help_heading = HEADING)]
    pub(crate) insecure_discovery: Option<bool>,
}
