//! Allocates loopback ports for tests that run at the same time, in one process or in several.

use std::net::{TcpStream, UdpSocket};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

/// Below the kernel's range for outgoing connections, so that none of those takes the port of a
/// member that is down.
const PORTS: Range<u16> = 20_000..32_000;
const BLOCK_LEN: u16 = 100;

/// Returns an unused TCP port that no other test gets while this process lives.
pub fn free_port() -> u16 {
    static UNUSED: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut unused = UNUSED.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        match unused.next() {
            Some(port) if is_listening(port) => {}
            Some(port) => return port,
            None => *unused = reserve_block(),
        }
    }
}

/// Probes by connecting, not by binding: a child that another thread is spawning would hold a copy
/// of the listener until its `exec`, and keep the port busy.
pub fn is_listening(port: u16) -> bool {
    TcpStream::connect(("127.0.0.1", port)).is_ok()
}

/// Reserves a block of ports against other test processes, by holding its first port for UDP until
/// this process exits.
fn reserve_block() -> Range<u16> {
    let reserve = |first| Some((first, UdpSocket::bind(("127.0.0.1", first)).ok()?));
    // A thread in another network namespace does not see this process's earlier reservations.
    static HELD: Mutex<Vec<(u16, UdpSocket)>> = Mutex::new(Vec::new());
    let mut held = HELD.lock().unwrap_or_else(PoisonError::into_inner);
    let is_new = |first: &u16| held.iter().all(|(other, _)| other != first);
    let block = PORTS.step_by(BLOCK_LEN.into()).filter(is_new).find_map(reserve);
    let (first, socket) = block.expect("a block of ports is free on loopback");
    held.push((first, socket));
    first..first + BLOCK_LEN
}
