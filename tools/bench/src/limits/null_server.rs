//! A gRPC server that does nothing, made from the parts of a member: it shows the cost of the calls
//! alone.
//!
//! Three of them stand for a cluster, so that connections spread alike; a row of a comparison runs
//! against them as against members.

use std::net::{SocketAddr, TcpListener};

use crate::error::{Context, Result};

/// Serves until the process is killed. With port 0 the system chooses a port, and the address is
/// printed.
pub fn serve(listen: SocketAddr) -> Result {
    let listener = TcpListener::bind(listen).context(listen)?;
    if listen.port() == 0 {
        println!("{}", listener.local_addr().context(listen)?);
    }
    server::null_server::serve(listener).context("the empty server")
}
