//! The command lease.

use std::time::Duration;

use raft_kv_client::Error;
use raft_kv_client::api::LeaseKeepAliveResponse;
use tokio::time::{Instant, sleep};

use crate::arguments::leases::{List, Revoke};
use crate::arguments::units::parse_seconds;
use crate::arguments::{KeepAlive, Lease, TimeToLive};
use crate::browse::Output;
use crate::clients::leases;
use crate::failure::Failure;
use crate::keys::parse_i64;
use crate::response::{Format, Response};
use crate::session::Session;

/// Pause before a lease is renewed again if that failed: etcdctl's.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

pub(crate) async fn run(session: &Session, command: Lease) -> Result<(), Failure> {
    let style = session.style();
    match command {
        Lease::Grant { args } => {
            let [ttl] = &args[..] else {
                return Err(Failure::arguments("lease grant command needs TTL argument"));
            };
            let ttl = parse_seconds(ttl)
                .map_err(|error| Failure::arguments(format!("bad TTL ({error})")))?;
            let granted = session.client()?.grant_lease(ttl).await.map_err(failed("grant"))?;
            session.print(Response::Grant(&granted).render(style)?)
        }
        Lease::Revoke(Revoke { of_user: Some(user), all, older_than, .. }) => {
            leases::revoke_of_user(session, &user, all, older_than).await
        }
        Lease::Revoke(Revoke { args, .. }) => {
            let id = lease_id(&args, "lease revoke command needs 1 argument")?;
            let revoked = session.client()?.revoke_lease(id).await.map_err(failed("revoke"))?;
            session.print(Response::Revoke(id, &revoked).render(style)?)
        }
        Lease::Timetolive(TimeToLive { args, keys }) => {
            let id = lease_id(&args, "lease timetolive command needs lease ID as argument")?;
            let lease = session.client()?.lease_time_to_live(id, keys).await;
            let lease = lease.map_err(|error| Failure::connection(error.to_string()))?;
            session.print(Response::TimeToLive(&lease, keys).render(style)?)
        }
        Lease::List(List { long, of_user }) if long || of_user.is_some() => {
            leases::print_table(&Output::new(session)?, of_user.unwrap_or_default()).await
        }
        Lease::List(_) => {
            let leases = session.client()?.leases().await;
            let leases = leases.map_err(|error| Failure::connection(error.to_string()))?;
            session.print(Response::Leases(&leases).render(style)?)
        }
        Lease::KeepAlive(keep_alive) => renew(session, keep_alive).await,
    }
}

fn failed(what: &str) -> impl FnOnce(Error) -> Failure {
    move |error| Failure::error(format!("failed to {what} lease ({error})"))
}

fn lease_id(args: &[String], usage: &str) -> Result<i64, Failure> {
    let [id] = args else { return Err(Failure::arguments(usage)) };
    parse_i64(id, 16).map_err(|error| {
        Failure::arguments(format!("bad lease ID arg ({error}), expecting ID in Hex"))
    })
}

/// Renews a lease: once, or three times in each time-to-live until it is gone.
async fn renew(session: &Session, keep_alive: KeepAlive) -> Result<(), Failure> {
    let KeepAlive { args, once } = keep_alive;
    let id = lease_id(&args, "lease keep-alive command needs lease ID as argument")?;
    let client = session.client()?;
    // Until when the lease certainly lives, once it was renewed.
    let mut lives_until = None;
    loop {
        let asked_at = Instant::now();
        match client.renew_lease(id).await {
            Ok(LeaseKeepAliveResponse { ttl: ..=0, .. }) if once => {
                return Err(Failure::connection("etcdserver: requested lease not found"));
            }
            Ok(LeaseKeepAliveResponse { ttl: ..=0, .. }) => break,
            Ok(renewed) => {
                session.print(Response::KeepAlive(&renewed).render(session.style())?)?;
                if once {
                    return Ok(());
                }
                let ttl = Duration::from_secs(renewed.ttl.unsigned_abs());
                lives_until = asked_at.checked_add(ttl);
                sleep(ttl / 3).await;
            }
            Err(error)
                if once || matches!(error, Error::Refused { .. } | Error::Endpoint { .. }) =>
            {
                return Err(Failure::connection(error.to_string()));
            }
            Err(_) if lives_until.is_some_and(|until| until <= Instant::now()) => break,
            // It may live on at another member, or when there is a leader again.
            Err(_) => sleep(RETRY_PAUSE).await,
        }
    }
    if session.format == Format::Simple {
        session.print(format!("lease {id:016x} expired or revoked.\n"))?;
    }
    Ok(())
}
