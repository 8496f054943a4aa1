//! The check before a member founds a cluster alone: whether that cluster is there already.
//!
//! A cluster that has grown from one member has a founder whose flags name nobody else. With its disk lost it would
//! elect itself and serve an empty store. It knows nobody to ask, but the others keep dialling it.

use crate::config::cluster::Cluster;
use crate::config::identity::Id;
use crate::connections::accept::LimitedListener;
use crate::connections::socket::Socket;
use crate::limits::FOUNDING_DELAY;
use crate::peers::connection;
use crate::peers::frames::Frames;
use futures_util::future::select_all;
use replica::Received;
use tokio::task::JoinSet;
use wire::peer::Hello;

/// Returns a member of the same cluster that dials this one within [`FOUNDING_DELAY`], if one does.
pub async fn dialling_member(listeners: &[LimitedListener], cluster: &Cluster) -> Option<Id> {
    let mut hellos = JoinSet::new();
    let listen = async {
        loop {
            let next = select_all(listeners.iter().map(|listener| Box::pin(listener.next())));
            tokio::select! {
                ((socket, _, permit), ..) = next => {
                    hellos.spawn(async move { (hello(socket).await, permit) });
                }
                Some(done) = hellos.join_next() => match done {
                    Ok((Some(hello), _)) if hello.cluster_id == cluster.id.0 => return Id(hello.from),
                    _ => {}
                }
            }
        }
    };
    tokio::time::timeout(FOUNDING_DELAY, listen).await.ok()
}

/// Reads the handshake of whoever has dialled.
async fn hello(socket: Socket) -> Option<Hello> {
    let mut connection = connection::accept(socket).await.ok()?;
    let (request, _respond) = connection.accept().await?.ok()?;
    let mut frames = Frames::new(request.into_body());
    tokio::select! {
        first = frames.next_complete() => match first {
            Ok(Some(Received::Hello(hello))) => Some(hello),
            _ => None,
        },
        // Nothing arrives unless the connection is polled.
        _ = connection.accept() => None,
    }
}
