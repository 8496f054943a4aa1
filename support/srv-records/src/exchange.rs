//! One query to one name server: over UDP, and over TCP if the response is truncated.

use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, PacketFlag, Question, RCODE, TYPE, header_buffer};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

/// An SRV record without its weight, or the name of a PTR record. The derived order is by priority.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub struct Record {
    priority: u16,
    pub host: String,
    pub port: u16,
}

/// The reason why a query has no result.
pub enum Failure {
    /// The server responded with an error or a malformed message.
    Rejected(String),
    /// The server is unreachable or silent.
    NoResponse(String),
}

/// A name server.
pub struct Server {
    pub address: SocketAddr,
    /// The time for one exchange, over UDP or TCP.
    pub timeout: Duration,
    pub needs_tcp: bool,
}

impl Server {
    /// Returns the sorted, distinct records of a name; none if the name does not exist.
    pub fn query(&self, name: &str, kind: TYPE) -> Result<Vec<Record>, Failure> {
        let query = encode(name, kind).map_err(Failure::Rejected)?;
        let ip = self.address.ip();
        let response = self.exchange(&query).map_err(|error| {
            Failure::NoResponse(match error.kind() {
                ErrorKind::WouldBlock | ErrorKind::TimedOut => {
                    format!("name server {ip} did not respond within {:?}", self.timeout)
                }
                _ => format!("cannot reach name server {ip}: {error}"),
            })
        })?;
        decode(&response, name, kind)
            .map_err(|why| Failure::Rejected(format!("name server {ip} {why}")))
    }

    fn exchange(&self, query: &[u8]) -> io::Result<Vec<u8>> {
        if !self.needs_tcp {
            let response = self.over_udp(query)?;
            if !has_flag(&response, PacketFlag::TRUNCATION) {
                return Ok(response);
            }
        }
        self.over_tcp(query)
    }

    fn over_udp(&self, query: &[u8]) -> io::Result<Vec<u8>> {
        let deadline = Instant::now() + self.timeout;
        let any: IpAddr = match self.address {
            SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        let socket = UdpSocket::bind((any, 0))?;
        socket.connect(self.address)?;
        socket.send(query)?;
        let mut buffer = vec![0; u16::MAX.into()];
        loop {
            socket.set_read_timeout(Some(time_until(deadline)?))?;
            match socket.recv(&mut buffer) {
                Ok(len) if responds_to(&buffer[..len], query) => return Ok(buffer[..len].to_vec()),
                Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
                _ => {}
            }
        }
    }

    fn over_tcp(&self, query: &[u8]) -> io::Result<Vec<u8>> {
        let deadline = Instant::now() + self.timeout;
        let mut stream = TcpStream::connect_timeout(&self.address, self.timeout)?;
        stream.write_all(&[&(query.len() as u16).to_be_bytes(), query].concat())?;
        let len = read(&mut stream, 2, deadline)?;
        let response = read(&mut stream, u16::from_be_bytes([len[0], len[1]]).into(), deadline)?;
        if !responds_to(&response, query) {
            return Err(io::Error::other("it responded to another query"));
        }
        Ok(response)
    }
}

fn encode(name: &str, kind: TYPE) -> Result<Vec<u8>, String> {
    let invalid = |_| format!("{name:?} is not a valid DNS name");
    // The hasher's keys come from the system's random source.
    let mut query = Packet::new_query(RandomState::new().hash_one(name) as u16);
    query.set_flags(PacketFlag::RECURSION_DESIRED);
    let name = Name::new(name).map_err(invalid)?;
    query.questions.push(Question::new(name, kind.into(), CLASS::IN.into(), false));
    query.build_bytes_vec().map_err(invalid)
}

/// Extracts the records. An error continues a sentence about the server.
fn decode(response: &[u8], name: &str, kind: TYPE) -> Result<Vec<Record>, String> {
    let response =
        Packet::parse(response).map_err(|error| format!("sent a malformed response ({error})"))?;
    if !matches!(response.rcode(), RCODE::NoError | RCODE::NameError) {
        return Err(format!("responded with {:?}", response.rcode()));
    }
    if !response.questions.iter().any(|it| it.qname.to_string().eq_ignore_ascii_case(name)) {
        return Err("responded to another query".to_owned());
    }
    // As in Go, the next server is then tried.
    if response.rcode() == RCODE::NoError
        && response.answers.is_empty()
        && !response.has_flags(PacketFlag::AUTHORITATIVE_ANSWER)
        && !response.has_flags(PacketFlag::RECURSION_AVAILABLE)
    {
        return Err("has no authority for the name, and does not recurse".to_owned());
    }
    let mut records = Vec::new();
    // The answers begin with CNAME records if the name is an alias.
    for answer in response.answers.iter().filter(|answer| answer.rdata.type_code() == kind) {
        let (priority, target, port) = match &answer.rdata {
            RData::SRV(record) => (record.priority, &record.target, record.port),
            RData::PTR(record) => (0, &record.0, 0),
            _ => continue,
        };
        // RFC 2782: the target "." means that the service is not offered.
        if target.get_labels().is_empty() {
            continue;
        }
        let labels: Vec<_> = target.as_bytes().map(String::from_utf8_lossy).collect();
        let host = labels.join(".");
        if !crate::is_name(&host) {
            return Err(format!("sent the target {host:?}, which is not a host name"));
        }
        records.push(Record { priority, host, port });
    }
    records.sort();
    records.dedup();
    Ok(records)
}

/// Checks only the header, because a truncated response may end in the middle of a record.
fn responds_to(response: &[u8], query: &[u8]) -> bool {
    has_flag(response, PacketFlag::RESPONSE) && response[..2] == query[..2]
}

fn has_flag(message: &[u8], flag: PacketFlag) -> bool {
    const HEADER_BYTES: usize = 12;
    message.len() >= HEADER_BYTES && header_buffer::has_flags(message, flag) == Ok(true)
}

/// Reads exactly `len` bytes. Unlike with `read_exact`, a slow sender cannot extend the deadline.
fn read(stream: &mut TcpStream, len: usize, deadline: Instant) -> io::Result<Vec<u8>> {
    let (mut bytes, mut filled) = (vec![0; len], 0);
    while filled < len {
        stream.set_read_timeout(Some(time_until(deadline)?))?;
        match stream.read(&mut bytes[filled..]) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Ok(count) => filled += count,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(bytes)
}

fn time_until(deadline: Instant) -> io::Result<Duration> {
    let left = deadline.saturating_duration_since(Instant::now());
    if left.is_zero() { Err(ErrorKind::TimedOut.into()) } else { Ok(left) }
}
