//! The flags of discovery through a registry, which is a prefix in another cluster.

use crate::base::urls::Url;
use crate::settings::error::ConfigError;
use crate::settings::flags::Flags;
use crate::settings::typed_values::duration;
use raft_kv_client::{Options, Tls};

/// A pending registration of this member, which takes the place of `--initial-cluster`.
#[derive(Clone, Debug)]
pub struct Registry {
    /// The comma-separated client endpoints of the other cluster.
    pub endpoints: String,
    pub options: Options,
    /// Names the prefix, and takes the place of `--initial-cluster-token`.
    pub token: String,
    /// The peer URLs that this member registers.
    pub advertised: Vec<Url>,
}

/// Returns whether the flags name a registry. `--join` outranks it, as it does `--initial-cluster`.
///
/// # Errors
/// When the flags are incomplete, or name another source of the members too.
pub fn is_named(given: &Flags) -> Result<bool, ConfigError> {
    let is_set = |flag| !given.value(flag).is_empty();
    let problem = match (is_set("discovery-endpoints"), is_set("discovery-token")) {
        (false, false) => return Ok(false),
        _ if is_set("join") => return Ok(false),
        (true, true) if is_set("initial-cluster") || is_set("discovery-srv") => {
            "multiple discovery or bootstrap flags are set: give only one of --initial-cluster, \
             --discovery-srv and --discovery-endpoints"
        }
        (true, true) => return Ok(true),
        _ => "both --discovery-token and --discovery-endpoints must be set",
    };
    Err(ConfigError::Conflict(problem.to_owned()))
}

impl Registry {
    /// Reads the flags for a first start.
    ///
    /// # Errors
    /// When they contradict each other.
    pub fn of_flags(given: &Flags, advertised: Vec<Url>) -> Result<Registry, ConfigError> {
        let conflict = |text: &str| ConfigError::Conflict(text.to_owned());
        if given.value("initial-cluster-state") == "existing" {
            return Err(conflict(
                "--discovery-endpoints only founds a cluster; to enter an existing one, use --join",
            ));
        }
        let mut options = Options::default()
            .connect_timeout(duration(given, "discovery-dial-timeout"))
            .request_timeout(duration(given, "discovery-request-timeout"));
        if let Some(tls) = tls(given).map_err(conflict)? {
            options = options.tls(tls);
        }
        if let Some((name, password)) = user(given).map_err(conflict)? {
            options = options.user(name, password);
        }
        Ok(Registry {
            endpoints: given.value("discovery-endpoints").to_owned(),
            options,
            token: given.value("discovery-token").to_owned(),
            advertised,
        })
    }
}

/// Returns the TLS settings, if any flag asks for TLS.
fn tls(given: &Flags) -> Result<Option<Tls>, &'static str> {
    let mut tls = (!given.is_on("discovery-insecure-transport")).then(Tls::new);
    match (given.value("discovery-cert"), given.value("discovery-key")) {
        ("", "") => {}
        ("", _) | (_, "") => return Err("give both --discovery-cert and --discovery-key"),
        (cert, key) => tls = Some(tls.unwrap_or_default().identity_files(cert, key)),
    }
    if !given.value("discovery-cacert").is_empty() {
        tls = Some(tls.unwrap_or_default().ca_file(given.value("discovery-cacert")));
    }
    if given.is_on("discovery-insecure-skip-tls-verify") {
        tls = Some(tls.unwrap_or_default().insecure_skip_verify());
    }
    Ok(tls)
}

/// Returns the user's name and password, if there is a user.
fn user(given: &Flags) -> Result<Option<(&str, &str)>, &'static str> {
    match (given.value("discovery-user"), given.value("discovery-password")) {
        ("", "") => Ok(None),
        ("", _) => Err("--discovery-password needs --discovery-user"),
        (user, "") => {
            user.split_once(':').map(Some).ok_or("--discovery-user needs --discovery-password")
        }
        both => Ok(Some(both)),
    }
}
