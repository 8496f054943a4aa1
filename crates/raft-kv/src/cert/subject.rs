//! The members and users that certificates are issued to.

use std::net::IpAddr;

/// The common name of every member's certificate. It is not the member's name, because a server
/// takes a common name as a user name, and because peers are admitted by it.
pub const MEMBER_CN: &str = "raft-kv-member";
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
/// Maximum length of a common name (RFC 5280).
const NAME_BYTES_MAX: usize = 64;

/// The owner of a certificate.
#[derive(Clone, Debug)]
pub enum Subject {
    Member { name: String, hosts: Vec<String> },
    Client { user: String },
}

impl Subject {
    /// Parses `NAME` or `NAME=HOST,HOST`, and adds the loopback hosts.
    pub fn member(text: &str) -> Result<Subject, String> {
        let (name, given) = match text.split_once('=') {
            Some((name, hosts)) => (name, hosts.split(',').map(str::trim).collect()),
            None => (text, Vec::new()),
        };
        let mut hosts = Vec::new();
        for text in given.into_iter().chain(LOOPBACK) {
            let host = host(text)?;
            if !hosts.contains(&host) {
                hosts.push(host);
            }
        }
        Ok(Subject::Member { name: checked_name(name)?, hosts })
    }

    /// Parses a user name.
    pub fn client(user: &str) -> Result<Subject, String> {
        if user == MEMBER_CN {
            return Err(format!("{MEMBER_CN} is reserved for members; choose another user name"));
        }
        Ok(Subject::Client { user: checked_name(user)? })
    }

    /// Returns the administrator.
    pub fn root() -> Subject {
        Subject::Client { user: "root".into() }
    }

    /// Returns the name of the subject's files, without an extension.
    pub fn file_stem(&self) -> String {
        match self {
            Subject::Member { name, .. } => format!("member-{name}"),
            Subject::Client { user } => format!("client-{user}"),
        }
    }
}

/// Accepts a name that can be part of a file name.
pub fn checked_name(name: &str) -> Result<String, String> {
    let is_allowed = |c: char| c.is_alphanumeric() || "-_.@:".contains(c);
    if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.chars().all(is_allowed) {
        return Err(format!(
            "a name must have 1 to {NAME_BYTES_MAX} bytes of letters, digits and the characters -_.@:"
        ));
    }
    Ok(name.to_owned())
}

/// Normalizes an IP address or a DNS name, which may begin with a wildcard.
pub fn host(text: &str) -> Result<String, String> {
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    match bare.parse::<IpAddr>() {
        Ok(address) if address.is_unspecified() => {
            return Err(format!(
                "{text} is only a listen address; name the address that clients connect to"
            ));
        }
        Ok(address) => return Ok(address.to_string()),
        Err(_) => {}
    }
    let name = text.strip_suffix('.').unwrap_or(text);
    match rustls::pki_types::DnsName::try_from(name.strip_prefix("*.").unwrap_or(name)) {
        Ok(_) => Ok(name.to_ascii_lowercase()),
        Err(_) => Err(format!(
            "{text:?} is neither an IP address nor a DNS name; omit any scheme and port"
        )),
    }
}
