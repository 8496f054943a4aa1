//! The check before a founder creates its log: whether its cluster already knows a log of it.
//!
//! A wiped founder looks like a new one, and a majority of them would serve an empty store. So it
//! asks the other founders. It also listens, because members that joined later keep dialling it;
//! for a sole founder that is the only evidence.

use crate::base::limits::{FOUNDING_DELAY, PEER_HANDSHAKE_TIMEOUT};
use crate::base::urls::Url;
use crate::net::connections::accept::LimitedListener;
use crate::net::connections::security::Incoming;
use crate::node::peers::connection;
use crate::node::peers::frames::Frames;
use crate::node::peers::handshake::was_removed;
use crate::node::peers::hello::{self, Response};
use crate::settings::Config;
use futures_util::StreamExt as _;
use futures_util::future::select_all;
use futures_util::stream::FuturesUnordered;
use raft::NodeId;
use replica::{Received, Standing};
use tokio::task::JoinSet;
use wire::peer::Hello;

/// A running member which knows that this one has had a log.
pub struct Witness {
    /// The address of the witness, if that is known.
    pub url: Option<Url>,
}

/// Looks for a witness until the other founders have responded or failed. A sole founder waits for
/// [`FOUNDING_DELAY`].
pub async fn find_witness(listeners: &[LimitedListener], config: &Config) -> Option<Witness> {
    let asked = async {
        if config.cluster.first.len() > 1 {
            return tokio::time::timeout(PEER_HANDSHAKE_TIMEOUT, ask_founders(config))
                .await
                .ok()?;
        }
        tokio::time::sleep(FOUNDING_DELAY).await;
        None
    };
    tokio::select! {
        witness = listen(listeners, config) => Some(witness),
        witness = asked => witness,
    }
}

async fn ask_founders(config: &Config) -> Option<Witness> {
    let others = config.cluster.first.iter().filter(|it| it.id != config.cluster.own.into());
    let urls = others.flat_map(|it| config.addresses.of(it).into_iter().map(|url| (it.id, url)));
    let mut asked: FuturesUnordered<_> = urls.map(|(id, url)| ask(config, id, url)).collect();
    while let Some(witness) = asked.next().await {
        if witness.is_some() {
            return witness;
        }
    }
    None
}

async fn ask(config: &Config, founder: NodeId, url: Url) -> Option<Witness> {
    let socket = config.addresses.dialer.dial(&url).await.ok()?;
    let (calls, connection) = connection::open(socket).await.ok()?;
    // An older release takes this for the first incarnation of a new log.
    let probe = Hello { is_probe: true, incarnation_start: 1, ..Hello::default() };
    let response = tokio::select! {
        biased;
        response = hello::send(hello::addressed(config, founder, probe), &url, calls) => response,
        _ = connection => return None,
    };
    let is_known = match response.ok()? {
        Response::Refused(_, Some(hello)) => is_known_to(config, &hello),
        Response::Refused(why, None) => {
            why.contains("has already been bootstrapped")
                || why == was_removed(config.cluster.own.0)
        }
        Response::Accepted(..) => false,
    };
    is_known.then_some(Witness { url: Some(url) })
}

/// Returns whether the sender of a handshake knows a log of this member, or expects a restored one.
fn is_known_to(config: &Config, hello: &Hello) -> bool {
    let standing = Standing::decode(hello);
    // The cluster of a sole founder has no other member before the founder has had a log.
    config.cluster.first.len() == 1 && hello.cluster_id == config.cluster.id.0
        || hello::is_for(config, hello)
            && (standing.knows_peer() || standing.awaits_restored_peers())
}

/// Waits until a witness dials. Other connections are closed, so founders never wait for each other.
async fn listen(listeners: &[LimitedListener], config: &Config) -> Witness {
    let mut hellos = JoinSet::new();
    loop {
        let next = select_all(listeners.iter().map(|listener| Box::pin(listener.next())));
        tokio::select! {
            ((incoming, _, permit), ..) = next => {
                hellos.spawn(async move { (read_hello(incoming).await, permit) });
            }
            Some(done) = hellos.join_next() => match done {
                Ok((Some(hello), _)) if is_known_to(config, &hello) => {
                    return Witness { url: hello::url_of(&hello) };
                }
                _ => {}
            }
        }
    }
}

/// Reads the handshake of a peer that has dialled.
async fn read_hello(incoming: Incoming) -> Option<Hello> {
    let mut connection = connection::accept(incoming.open().await?).await.ok()?;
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
