//! URLs on which members listen, and at which they are reached.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::path::Path;

/// `http://host:port` and nothing after it, or `unix://path`; with TLS `https` and `unixs`.
///
/// It is displayed as it was written, except for blanks around it and the letter case of the scheme: ids are
/// derived from this text.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Url {
    text: String,
    scheme: Scheme,
    /// The host, or the path of a unix socket.
    host: String,
    /// The port; 0 for a unix socket.
    port: u16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Scheme {
    Http,
    Https,
    Unix,
    Unixs,
}

/// An error in a URL. One line when displayed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UrlError {
    /// The URL has no `://`.
    NoScheme(String),
    /// The scheme is unknown.
    Scheme(String),
    /// Something follows the port.
    Path(String),
    /// The URL has no host or no port, or the port is not a number up to 65535.
    HostPort(String),
    /// The path of a unix socket is empty.
    NoPath(String),
    /// The host of a listener is neither an address nor `localhost`.
    NotLocal(String),
}

impl fmt::Display for UrlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            UrlError::NoScheme(text) => write!(f, "URL {text:?} lacks a scheme: http://{text}?"),
            UrlError::Scheme(text) => {
                write!(f, "URL {text:?}: the scheme must be http, https, unix or unixs")
            }
            UrlError::Path(text) => {
                write!(f, "URL {text:?} must end after its port: http://host:port")
            }
            UrlError::HostPort(text) => write!(f, "URL {text:?} must be http://host:port"),
            UrlError::NoPath(text) => write!(f, "URL {text:?} must be unix://path"),
            UrlError::NotLocal(text) => {
                write!(f, "URL {text:?}: to listen, the host must be an IP address or localhost")
            }
        }
    }
}

impl std::error::Error for UrlError {}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Url {
    /// Reads a URL; blanks around it are ignored.
    ///
    /// # Errors
    /// The first thing that is wrong with the URL.
    pub fn parse(text: &str) -> Result<Url, UrlError> {
        let text = text.trim();
        let whole = || text.to_owned();
        let (scheme, rest) = text.split_once("://").ok_or_else(|| UrlError::NoScheme(whole()))?;
        let name = scheme.to_ascii_lowercase();
        let scheme = match name.as_str() {
            "http" => Scheme::Http,
            "https" => Scheme::Https,
            "unix" => Scheme::Unix,
            "unixs" => Scheme::Unixs,
            _ => return Err(UrlError::Scheme(whole())),
        };
        let text = format!("{name}://{rest}");
        if matches!(scheme, Scheme::Unix | Scheme::Unixs) {
            if rest.is_empty() {
                return Err(UrlError::NoPath(whole()));
            }
            return Ok(Url { text, scheme, host: rest.to_owned(), port: 0 });
        }
        if rest.contains(['/', '?', '#', '@']) {
            return Err(UrlError::Path(whole()));
        }
        let (host, port) = host_and_port(rest).ok_or_else(|| UrlError::HostPort(whole()))?;
        Ok(Url { text, scheme, host, port })
    }

    /// Reads a comma-separated list of URLs. Empty items and repeated URLs are left out.
    ///
    /// # Errors
    /// The error of the first URL that cannot be used.
    pub fn parse_list(text: &str) -> Result<Vec<Url>, UrlError> {
        let mut urls = Vec::new();
        for part in text.split(',').filter(|part| !part.trim().is_empty()) {
            let url = Url::parse(part)?;
            if !urls.contains(&url) {
                urls.push(url);
            }
        }
        Ok(urls)
    }

    /// Returns whether connections to this URL use TLS.
    pub fn is_tls(&self) -> bool {
        matches!(self.scheme, Scheme::Https | Scheme::Unixs)
    }

    /// Returns the host, without brackets.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Returns the port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns `host:port`.
    pub fn authority(&self) -> &str {
        self.text.split_once("://").expect("made so by parse").1
    }

    /// Returns the `:authority` of a request to this URL. A socket's path would not be a valid one.
    pub(crate) fn request_authority(&self) -> &str {
        if self.socket_path().is_some() { "localhost" } else { self.authority() }
    }

    /// Returns the name that the certificate at this URL must have. As in etcd, a socket that is
    /// named `host:port` stands for that host; any other one stands for `localhost`.
    pub(crate) fn certificate_name(&self) -> &str {
        match self.host.rsplit_once(':') {
            _ if self.socket_path().is_none() => &self.host,
            Some((host, _)) if !host.contains('/') => host,
            _ => "localhost",
        }
    }

    /// Returns another spelling of the same address, with a zero before the port.
    pub(crate) fn with_padded_port(&self) -> Url {
        let (start, port) = self.text.rsplit_once(':').expect("a URL has a scheme");
        Url { text: format!("{start}:0{}", port.trim_start_matches('+')), ..self.clone() }
    }

    /// Returns the path, if the URL is that of a unix socket.
    pub fn socket_path(&self) -> Option<&Path> {
        matches!(self.scheme, Scheme::Unix | Scheme::Unixs).then(|| Path::new(&self.host))
    }

    /// Returns the address on which a listener binds. `localhost` is the IPv4 loopback address.
    ///
    /// # Errors
    /// [`UrlError::NotLocal`] for a socket or any other name: what a name stands for can change.
    pub fn listen_address(&self) -> Result<SocketAddr, UrlError> {
        let address = match self.host.as_str() {
            _ if self.socket_path().is_some() => return Err(UrlError::NotLocal(self.text.clone())),
            "localhost" => IpAddr::from([127, 0, 0, 1]),
            host => host.parse().map_err(|_| UrlError::NotLocal(self.text.clone()))?,
        };
        Ok(SocketAddr::new(address, self.port))
    }

    /// Checks that this member can listen at this URL.
    ///
    /// # Errors
    /// Why it cannot.
    pub fn check_for_listening(&self) -> Result<(), UrlError> {
        match self.scheme {
            Scheme::Unix | Scheme::Unixs => Ok(()),
            _ => self.listen_address().map(drop),
        }
    }
}

/// Returns whether two lists hold the same URLs, in any order.
pub(crate) fn are_equal(one: &[Url], other: &[Url]) -> bool {
    one.iter().all(|url| other.contains(url)) && other.iter().all(|url| one.contains(url))
}

/// Joins URLs with commas, as flags have them.
pub(crate) fn to_list(urls: &[Url]) -> String {
    urls.iter().map(Url::to_string).collect::<Vec<_>>().join(",")
}

fn host_and_port(text: &str) -> Option<(String, u16)> {
    let (host, port) = text.rsplit_once(':')?;
    let port = port.parse().ok()?;
    // Lists of URLs are separated by these.
    if host.contains(|c: char| c == ',' || c.is_whitespace() || c.is_control()) {
        return None;
    }
    if let Some(inner) = host.strip_prefix('[') {
        // What a URL separates the interface with is a percent sign, encoded.
        let inner = inner.strip_suffix(']')?.replace("%25", "%");
        let address = inner.split('%').next().unwrap_or_default();
        return address.parse::<Ipv6Addr>().is_ok().then_some((inner, port));
    }
    let is_name = !host.is_empty() && !host.contains(':');
    is_name.then(|| (host.to_owned(), port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_host_has_what_separates_urls() {
        for host in ["[::1%a b]", "[::1%a,b]", "[::1%a\nb]", "a,b"] {
            assert!(Url::parse(&format!("http://{host}:1")).is_err(), "{host}");
        }
    }

    #[test]
    fn good_ones() {
        let url = Url::parse(" HTTP://10.0.0.1:2380 ").unwrap();
        assert_eq!(url.to_string(), "http://10.0.0.1:2380");
        assert_eq!((url.host(), url.port()), ("10.0.0.1", 2380));
        let url = Url::parse("http://[::1]:80").unwrap();
        assert_eq!(url.host(), "::1");
        assert_eq!(url.authority(), "[::1]:80");
        assert_eq!(url.listen_address().unwrap().to_string(), "[::1]:80");
        let local = Url::parse("http://localhost:2379").unwrap();
        assert_eq!(local.listen_address().unwrap().to_string(), "127.0.0.1:2379");
        assert_eq!(Url::parse_list("").unwrap(), []);
        assert_eq!(Url::parse_list("http://a:1, http://b:2").unwrap().len(), 2);
    }

    #[test]
    fn bad_ones_say_what_is_wrong() {
        let say = |text: &str| Url::parse(text).unwrap_err().to_string();
        assert_eq!(
            say("127.0.0.1:80"),
            "URL \"127.0.0.1:80\" lacks a scheme: http://127.0.0.1:80?"
        );
        assert!(say("ftp://a:1").contains("the scheme must be http"));
        assert!(say("unix://").contains("must be unix://path"));
        assert!(say("http://a:1/").contains("must end after its port"));
        for text in ["http://a", "http://:1", "http://a:", "http://a:x", "http://a:70000"] {
            assert!(say(text).contains("must be http://host:port"), "{text}");
        }
        assert!(say("http://::1:80").contains("must be http://host:port"));
        assert!(Url::parse("http://db.example:1").unwrap().listen_address().is_err());
    }

    #[test]
    fn who_is_served_where() {
        let of = |text| Url::parse(text).unwrap();
        let (http, unix, tls) =
            (of("http://127.0.0.1:1"), of("unix:///run/a.sock"), of("https://[::1]:1"));
        assert_eq!(unix.socket_path(), Some(Path::new("/run/a.sock")));
        assert!(tls.is_tls() && of("unixs://a.sock").is_tls());
        assert!([http, unix, tls].iter().all(|url| url.check_for_listening().is_ok()));
        assert!(of("http://db:1").check_for_listening().is_err());
    }

    #[test]
    fn socket_stands_for_localhost_unless_it_is_named_like_an_address() {
        for (url, name) in [
            ("https://[::1]:1", "::1"),
            ("unixs://db:1", "db"),
            ("unixs://a.sock", "localhost"),
            ("unixs:///run/db:1", "localhost"),
        ] {
            assert_eq!(Url::parse(url).unwrap().certificate_name(), name);
        }
    }

    #[test]
    fn lists_are_read_as_they_are_meant() {
        let list = Url::parse_list("http://a:1,, http://b:2,http://a:1,").unwrap();
        assert_eq!(list, [Url::parse("http://a:1").unwrap(), Url::parse("http://b:2").unwrap()]);
        assert_eq!(Url::parse("http://[fe80::1%25eth0]:1").unwrap().host(), "fe80::1%eth0");
    }
}
