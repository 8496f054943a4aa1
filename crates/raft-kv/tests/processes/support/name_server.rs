//! A name server for A and SRV records, in a test's own network namespace.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

const A: u8 = 1;
const SRV: u8 = 33;
const NAME_ERROR: u8 = 3;

/// The records by name, and the faults of the server.
#[derive(Default)]
pub struct Zone {
    records: BTreeMap<String, Vec<(u8, Vec<u8>)>>,
    /// Whether responses over UDP are truncated in the middle of their last record.
    pub truncates: bool,
    /// Whether queries get no response.
    pub is_silent: bool,
    /// Delay of each response over UDP.
    pub delay: Duration,
    /// The number of SRV queries so far.
    pub srv_queries: usize,
}

impl Zone {
    pub fn add_address(&mut self, name: &str, address: Ipv4Addr) {
        self.records.entry(name.to_owned()).or_default().push((A, address.octets().to_vec()));
    }

    pub fn add_service(&mut self, name: &str, host: &str, port: u16) {
        let labels = host.split('.').flat_map(|it| [&[it.len() as u8], it.as_bytes()].concat());
        self.add_encoded_service(name, &labels.chain([0]).collect::<Vec<u8>>(), port);
    }

    /// Adds a record whose target is given in the wire format, and may be malformed.
    pub fn add_encoded_service(&mut self, name: &str, target: &[u8], port: u16) {
        let data = [&[0, 0, 0, 0], &port.to_be_bytes()[..], target].concat();
        self.records.entry(name.to_owned()).or_default().push((SRV, data));
    }

    /// Builds a response by RFC 1035, section 4, and rotates the records as real servers do.
    fn respond(&mut self, query: &[u8], is_udp: bool) -> Option<Vec<u8>> {
        let (mut labels, mut at) = (Vec::new(), 12);
        while query[at] != 0 {
            labels.push(String::from_utf8_lossy(&query[at + 1..][..query[at].into()]));
            at += 1 + usize::from(query[at]);
        }
        let kind = query[at + 2];
        self.srv_queries += usize::from(kind == SRV);
        let mut response = [&query[..2], &[0x81, 0x80, 0, 1], &[0; 6], &query[12..at + 5]].concat();
        match self.records.get_mut(&labels.join(".")) {
            None => response[3] |= NAME_ERROR,
            Some(records) => {
                records.rotate_left(1);
                for (_, data) in records.iter().filter(|record| record.0 == kind) {
                    response[7] += 1;
                    response.extend([0xc0, 12, 0, kind, 0, 1, 0, 0, 0, 0, 0, data.len() as u8]);
                    response.extend(data);
                }
            }
        }
        if is_udp && self.truncates && kind == SRV && response[7] > 0 {
            response[2] |= 2;
            response.truncate(response.len() - 3);
        }
        (!self.is_silent).then_some(response)
    }
}

/// Serves port 53 over UDP and TCP until the process ends.
pub struct NameServer(Arc<Mutex<Zone>>);

impl NameServer {
    /// Starts the server on loopback, with an empty zone. The thread must have entered its own
    /// network.
    pub fn start() -> NameServer {
        NameServer::start_at("127.0.0.1")
    }

    /// Starts the server at another address of the thread's network.
    pub fn start_at(host: &str) -> NameServer {
        let zone = Arc::new(Mutex::new(Zone::default()));
        let (socket, shared) = (UdpSocket::bind((host, 53)).unwrap(), zone.clone());
        std::thread::spawn(move || {
            let mut query = [0; 512];
            while let Ok((len, from)) = socket.recv_from(&mut query) {
                let mut zone = shared.lock().unwrap();
                if let Some(response) = zone.respond(&query[..len], true) {
                    let (socket, delay) = (socket.try_clone().unwrap(), zone.delay);
                    std::thread::spawn(move || {
                        std::thread::sleep(delay);
                        let _ = socket.send_to(&response, from);
                    });
                }
            }
        });
        let (listener, shared) = (TcpListener::bind((host, 53)).unwrap(), zone.clone());
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let mut len = [0; 2];
                stream.read_exact(&mut len).unwrap();
                let mut query = vec![0; u16::from_be_bytes(len).into()];
                stream.read_exact(&mut query).unwrap();
                if let Some(response) = shared.lock().unwrap().respond(&query, false) {
                    let _ = stream.write_all(&(response.len() as u16).to_be_bytes());
                    let _ = stream.write_all(&response);
                }
            }
        });
        NameServer(zone)
    }

    pub fn zone(&self) -> MutexGuard<'_, Zone> {
        self.0.lock().unwrap()
    }
}
