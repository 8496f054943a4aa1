//! TCP socket options.

use crate::base::limits::{TCP_KEEPALIVE_IDLE, TCP_KEEPALIVE_INTERVAL, TCP_KEEPALIVE_RETRIES};
use socket2::{Domain, SockRef, Socket, TcpKeepalive, Type};
use std::io;
use std::net::{Ipv6Addr, SocketAddr};
use std::os::fd::AsFd;

/// Opens a port. Connections wait until they are accepted, as many as the system allows; each is closed once
/// TCP finds its other end dead. As in etcd, `0.0.0.0` and `::` both mean all addresses of both IP
/// families, if the system has IPv6 and the port is free there.
///
/// # Errors
/// When the port is in use or forbidden.
pub fn listen(address: SocketAddr) -> io::Result<std::net::TcpListener> {
    let both = address.ip().is_unspecified().then(|| bind_both_families(address.port()));
    let listener =
        both.and_then(Result::ok).map_or_else(|| std::net::TcpListener::bind(address), Ok)?;
    // The library asks for 128. When more come at once, as all clients do after a restart, the others
    // try again after a second, and again. The system knows its maximum.
    SockRef::from(&listener).listen(i32::MAX)?;
    // Connections have what their listener has.
    keep_alive(&listener)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

fn bind_both_families(port: u16) -> io::Result<std::net::TcpListener> {
    let socket = Socket::new(Domain::IPV6, Type::STREAM, None)?;
    socket.set_only_v6(false)?;
    socket.set_reuse_address(true)?;
    socket.bind(&SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)).into())?;
    Ok(socket.into())
}

/// Turns TCP's keepalive on, which finds dead connections.
///
/// # Errors
/// When the system refuses.
pub fn keep_alive(socket: &impl AsFd) -> io::Result<()> {
    let keepalive = TcpKeepalive::new()
        .with_time(TCP_KEEPALIVE_IDLE)
        .with_interval(TCP_KEEPALIVE_INTERVAL)
        .with_retries(TCP_KEEPALIVE_RETRIES);
    SockRef::from(socket).set_tcp_keepalive(&keepalive)
}

/// Limits the bytes that the kernel buffers for a socket before it has sent them.
///
/// # Errors
/// When the system does not support the option.
#[cfg(target_os = "linux")]
pub fn limit_unsent_bytes(socket: &impl AsFd, bytes_max: u32) -> io::Result<()> {
    SockRef::from(socket).set_tcp_notsent_lowat(bytes_max)
}

/// Fails, because `socket2` offers `TCP_NOTSENT_LOWAT` only on Linux.
#[cfg(not(target_os = "linux"))]
pub fn limit_unsent_bytes(_socket: &impl AsFd, _bytes_max: u32) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unspecified_address_accepts_every_family_that_the_system_has() {
        let has_ipv6 = std::net::TcpListener::bind("[::1]:0").is_ok();
        let listener = listen("0.0.0.0:0".parse().unwrap()).unwrap();
        let port = listener.local_addr().unwrap().port();
        let connects = |host| std::net::TcpStream::connect((host, port)).is_ok();
        assert_eq!(["127.0.0.1", "::1"].map(connects), [true, has_ipv6]);
    }

    #[test]
    fn connections_are_kept_alive_as_their_listener_says() {
        let listener = listen("127.0.0.1:0".parse().unwrap()).unwrap();
        listener.set_nonblocking(false).unwrap();
        let _client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (accepted, _) = listener.accept().unwrap();
        let accepted = SockRef::from(&accepted);
        assert!(accepted.keepalive().unwrap());
        assert_eq!(accepted.tcp_keepalive_time().unwrap(), TCP_KEEPALIVE_IDLE);
        assert_eq!(accepted.tcp_keepalive_interval().unwrap(), TCP_KEEPALIVE_INTERVAL);
        assert_eq!(accepted.tcp_keepalive_retries().unwrap(), TCP_KEEPALIVE_RETRIES);
    }
}
