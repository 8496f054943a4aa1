//! The two ways in which a writer reaches a member.

use std::time::{Duration, Instant};

use prost::{DecodeError, Message};
use proto::etcdserverpb::{PutRequest, PutResponse};
use raft_kv_client::{Client, Code, Options};
use tokio::task::JoinSet;

use crate::connection::{CallId, Connection};
use crate::error::{Context, Result};

/// Timeout of a client's put.
const RESPONSE_LIMIT: Duration = Duration::from_secs(5);
static VALUE: [u8; 256] = [b'v'; 256];

/// The kind and the number of a writer's links.
#[derive(Clone, Copy)]
pub enum Links {
    /// A client for each endpoint, because a client of all would hide the silence of one. Clients
    /// reconnect, obey flow control, and time out after 5 s.
    Clients,
    /// The same, but each client first connects with a put that is not recorded.
    ConnectedClients,
    /// A number of [`Connection`]s, to the endpoints in turn. They take far less CPU time and
    /// never retry. They ignore flow control, so `in_flight_max` must not exceed 128.
    Connections(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The put has this revision.
    Acknowledged(i64),
    Refused,
    TimedOut,
}

/// A put, its outcome, and the time at which that became known.
type Ending = (CallId, Outcome, Instant);

impl Links {
    pub(super) async fn open(self, endpoints: &[String]) -> Result<Vec<Link>> {
        let len = if let Links::Connections(len) = self { len } else { endpoints.len() };
        let mut links = Vec::new();
        for endpoint in endpoints.iter().cycle().take(len) {
            links.push(match self {
                Links::Clients | Links::ConnectedClients => {
                    let options = Options::default().request_timeout(RESPONSE_LIMIT);
                    let client = Client::with_options([endpoint], options).context(endpoint)?;
                    if matches!(self, Links::ConnectedClients) {
                        client.put("connected", "").await.context("the writer's first put")?;
                    }
                    Link::Client { client, sent: 0, calls: JoinSet::new(), ended: Vec::new() }
                }
                Links::Connections(_) => {
                    let connection = Box::new(Connection::open(endpoint).await?);
                    Link::Connection { connection, responses: Vec::new() }
                }
            });
        }
        Ok(links)
    }
}

/// A link to one member, with any number of puts in flight.
pub enum Link {
    Client {
        client: Client,
        sent: CallId,
        calls: JoinSet<Ending>,
        ended: Vec<Ending>,
    },
    Connection {
        connection: Box<Connection>,
        responses: Vec<(CallId, Result<PutResponse, DecodeError>)>,
    },
}

impl Link {
    /// Begins a put, which the next exchange sends.
    pub fn send(&mut self, key: String) -> CallId {
        match self {
            Link::Client { client, sent, calls, .. } => {
                *sent += 1;
                let (client, call) = (client.clone(), *sent);
                calls.spawn_local(async move {
                    let outcome = match client.put(key, VALUE.to_vec()).await {
                        Ok(response) => acknowledged(&response),
                        Err(error) if error.code() == Code::DeadlineExceeded => Outcome::TimedOut,
                        Err(_) => Outcome::Refused,
                    };
                    (call, outcome, Instant::now())
                });
                call
            }
            Link::Connection { connection, .. } => {
                let put =
                    PutRequest { key: key.into(), value: VALUE[..].into(), ..Default::default() };
                connection.call("KV/Put", &put)
            }
        }
    }

    /// Waits for the member. No outcome is lost if this is cancelled.
    pub async fn exchange(&mut self) -> Result {
        match self {
            Link::Client { calls, ended, .. } => {
                let Some(call) = calls.join_next().await else {
                    return std::future::pending().await;
                };
                ended.push(call.context("a put's task")?);
                Ok(())
            }
            Link::Connection { connection, responses } => {
                let take = |call, bytes: &[u8]| responses.push((call, PutResponse::decode(bytes)));
                connection.exchange(take).await
            }
        }
    }

    /// Returns the puts that have ended since the last call.
    pub fn take_ended(&mut self) -> Result<Vec<Ending>> {
        match self {
            Link::Client { ended, .. } => Ok(std::mem::take(ended)),
            Link::Connection { connection, responses } => {
                let (mut ended, now) = (Vec::new(), Instant::now());
                for (call, response) in responses.drain(..) {
                    ended.push((call, acknowledged(&response.context("a put's response")?), now));
                }
                ended.extend(
                    connection.take_failed().into_iter().map(|it| (it, Outcome::Refused, now)),
                );
                Ok(ended)
            }
        }
    }
}

fn acknowledged(response: &PutResponse) -> Outcome {
    Outcome::Acknowledged(response.header.as_ref().map_or(0, |header| header.revision))
}
