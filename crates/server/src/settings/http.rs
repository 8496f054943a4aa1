//! The flags for the JSON gateway, and for the hosts and origins of HTTP requests.

use crate::base::urls::Url;
use crate::settings::error::ConfigError;
use crate::settings::flags::Flags;
use crate::settings::typed_values::invalid;
use http::Uri;

/// The HTTP requests that the client ports serve.
#[derive(Clone, Debug, Default)]
pub struct HttpConfig {
    /// Whether the JSON gateway is served.
    pub has_gateway: bool,
    /// Whether the console is served. It needs the gateway.
    pub has_console: bool,
    /// Other origins whose scripts may call the gateway, as browsers write them; `*` for all.
    pub origins: Vec<String>,
    /// The hosts that a request without TLS may name; `None` for all.
    pub hosts: Option<Vec<String>>,
    /// Names that are known to be this member's.
    pub own_hosts: Vec<String>,
}

impl HttpConfig {
    /// Reads the flags.
    ///
    /// # Errors
    /// When `--cors` has a value that is no origin.
    pub fn of_flags(given: &Flags, advertised: &[Url]) -> Result<HttpConfig, ConfigError> {
        let list = |flag| given.value(flag).split(',').map(str::trim).filter(|it| !it.is_empty());
        let host = |name: &str| name.trim_matches(['[', ']']).to_owned();
        let origins: Option<_> = list("cors").map(origin_of).collect();
        let hosts: Vec<String> = list("host-whitelist").map(host).collect();
        let has_gateway = given.is_on("enable-grpc-gateway");
        Ok(HttpConfig {
            has_gateway,
            has_console: has_gateway && given.is_on("enable-ui"),
            origins: origins.ok_or_else(|| {
                invalid(given, "cors", "expected `*` or origins such as https://example.com:8443")
            })?,
            hosts: Some(hosts).filter(|it| !it.is_empty() && it.iter().all(|host| host != "*")),
            own_hosts: advertised.iter().map(Url::host).chain(["localhost"]).map(host).collect(),
        })
    }
}

/// Returns an origin as a browser sends it: in lower case, without a path or a default port.
pub fn origin_of(text: &str) -> Option<String> {
    if text == "*" {
        return Some(text.to_owned());
    }
    let url: Uri = text.to_ascii_lowercase().parse().ok()?;
    let (scheme, authority) = (url.scheme_str()?, url.authority()?.as_str());
    let default_port = if scheme == "https" { ":443" } else { ":80" };
    Some(format!("{scheme}://{}", authority.strip_suffix(default_port).unwrap_or(authority)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_are_written_as_browsers_send_them() {
        assert_eq!(origin_of("HTTPS://UI.test:443/").as_deref(), Some("https://ui.test"));
        assert_eq!(origin_of("http://ui.test:8080").as_deref(), Some("http://ui.test:8080"));
        assert_eq!(origin_of("ui.test"), None);
    }
}
