//! The commands lock and elect.

use std::ffi::OsString;
use std::future::Future;
use std::os::unix::process::ExitStatusExt;

use bytes::Bytes;
use proto::etcdserverpb::RangeResponse;
use proto::v3electionpb::election_client::ElectionClient;
use proto::v3electionpb::{CampaignRequest, LeaderRequest};
use proto::v3lockpb::lock_client::LockClient;
use proto::v3lockpb::{LockRequest, LockResponse};
use raft_kv_client::Get;
use rustix::process::{Pid, Signal, kill_process};
use tonic::transport::Channel;
use tonic::{Response, Status};

use crate::answer::Answer;
use crate::arguments::{Elect, Lock};
use crate::failure::Failure;
use crate::keys::bytes;
use crate::lease_session::LeaseSession;
use crate::session::Session;
use crate::signals::Signals;
use crate::stdio::print_error;

/// The time-to-live of an election's lease, in seconds: etcdctl's.
const ELECTION_TTL: i64 = 60;

/// Takes a lock, and keeps it until a signal, or for as long as a command runs.
pub(crate) async fn lock(session: &Session, lock: Lock) -> Result<(), Failure> {
    let mut args = lock.args.into_iter();
    let Some(name) = args.next().map(bytes) else {
        let usage = "lock takes a lock name argument and an optional command to execute";
        return Err(Failure::arguments(usage));
    };
    let method = async |channel, lease| {
        LockClient::new(channel).lock(LockRequest { name: name.clone(), lease }).await
    };
    let signals = &mut Signals::catch()?;
    let (lease, locked) = acquire(session, signals, lock.ttl, method).await?;
    let command: Vec<OsString> = args.skip_while(|word| word == "--").collect();
    let done = if command.is_empty() {
        hold(session, signals, &lease, &locked.key).await
    } else {
        run(&command, signals, &lease, &locked).await
    };
    done.and(lease.end().await)
}

/// Calls a method that waits for its turn, with a lease. If somebody wants this program to end before, its place in the queue
/// is given up.
async fn acquire<T, F: Future<Output = Result<Response<T>, Status>>>(
    session: &Session,
    signals: &mut Signals,
    ttl: i64,
    method: impl Fn(Channel, i64) -> F,
) -> Result<(LeaseSession, T), Failure> {
    for attempt in 0.. {
        let lease = tokio::select! {
            lease = LeaseSession::begin(session, ttl) => lease?,
            _ = signals.next() => return Err(Failure::error("context canceled")),
        };
        let id = lease.lease.id();
        let answer = tokio::select! {
            answer = lease.call(attempt, |channel| method(channel, id)) => answer?,
            _ = signals.next() => {
                lease.end().await?;
                return Err(Failure::error("context canceled"));
            }
        };
        if let Some(answer) = answer {
            return Ok((lease, answer.into_inner()));
        }
        // The member that was asked deletes the key of this lease as soon as it sees that nobody waits there any more. Another member
        // may have confirmed it by then, so that one is asked with a lease of its own.
        let _ = lease.end().await;
    }
    unreachable!("the attempts are not counted to an end")
}

/// Runs the command that has the lock, with etcdctl's variables. It also gets the SIGTERM or SIGHUP that this program gets: whoever ends
/// a service knows no other process. A terminal's ctrl-C goes to both.
async fn run(
    command: &[OsString],
    signals: &mut Signals,
    lease: &LeaseSession,
    locked: &LockResponse,
) -> Result<(), Failure> {
    let revision = locked.header.map_or(0, |header| header.revision);
    let [program, arguments @ ..] = command else { return Ok(()) };
    let mut child = std::process::Command::new(program);
    child.args(arguments).env("ETCD_LOCK_REV", revision.to_string());
    child.env("ETCD_LOCK_KEY", String::from_utf8_lossy(&locked.key).into_owned());
    let mut child = match child.spawn() {
        Ok(child) => child,
        Err(error) => return Err(Failure::error(format!("command {command:?}: {error}"))),
    };
    let id = Pid::from_child(&child);
    // The lease is renewed meanwhile.
    let mut ended = tokio::task::spawn_blocking(move || child.wait());
    let mut has_lock = true;
    let status = loop {
        tokio::select! {
            status = &mut ended => break status,
            signal = signals.next() => if signal != Signal::INT {
                let _ = kill_process(id, signal);
            },
            () = lease.lease.lost(), if has_lock => {
                has_lock = false;
                print_error("Warning: the lock was lost while the command is still running; another client may now hold it");
            }
        }
    };
    match status.map_err(std::io::Error::other).and_then(|status| status) {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => {
            let signal = status.signal().map(|signal| 128 + signal);
            let code = status.code().or(signal).and_then(|code| u8::try_from(code).ok());
            Err(Failure::of_command(code.unwrap_or(1), status.to_string()))
        }
        Err(error) => Err(Failure::error(format!("command {command:?}: {error}"))),
    }
}

/// Shows a key, and waits for a signal while it is this program's.
async fn hold(
    session: &Session,
    signals: &mut Signals,
    lease: &LeaseSession,
    key: &Bytes,
) -> Result<(), Failure> {
    let found = session.client()?.get(Get::key(key.clone())).await?;
    if found.kvs.is_empty() {
        return Err(Failure::error("lock lost on init"));
    }
    session.print(Answer::Get(&found).render(session.style())?)?;
    tokio::select! {
        _ = signals.next() => Ok(()),
        () = lease.lease.lost() => Err(Failure::error("session expired")),
    }
}

/// Stands for election and leads until a signal, or shows who leads.
pub(crate) async fn elect(session: &Session, elect: Elect) -> Result<(), Failure> {
    let mut args = elect.args.into_iter().map(bytes);
    let (name, value) = match (args.next(), args.next(), args.next()) {
        (Some(name), value, None) => (name, value),
        _ => {
            let usage = "elect takes one election name argument and an optional proposal argument";
            return Err(Failure::arguments(usage));
        }
    };
    match (value, elect.listen) {
        (None, false) => Err(Failure::arguments("no proposal argument but -l not set")),
        (Some(_), true) => Err(Failure::arguments("proposal given but -l is set")),
        (None, true) => observe(session, name).await,
        (Some(value), false) => campaign(session, name, value).await,
    }
}

async fn campaign(session: &Session, name: Bytes, value: Bytes) -> Result<(), Failure> {
    let method = async |channel, lease| {
        let request = CampaignRequest { name: name.clone(), lease, value: value.clone() };
        ElectionClient::new(channel).campaign(request).await
    };
    let signals = &mut Signals::catch()?;
    let (lease, elected) = acquire(session, signals, ELECTION_TTL, method).await?;
    let done = hold(session, signals, &lease, &elected.leader.unwrap_or_default().key).await;
    done.and(lease.end().await)
}

/// Prints who leads, whenever that changes.
async fn observe(session: &Session, name: Bytes) -> Result<(), Failure> {
    // It keeps no place in any queue, and only says when to give up.
    let lease = LeaseSession::begin(session, ELECTION_TTL).await?;
    let signals = &mut Signals::catch()?;
    let observe = async {
        for attempt in 0.. {
            let request = LeaderRequest { name: name.clone() };
            let method =
                async |channel| ElectionClient::new(channel).observe(request.clone()).await;
            let Some(leaders) = lease.call(attempt, method).await? else { continue };
            let mut leaders = leaders.into_inner();
            while let Ok(Some(leader)) = leaders.message().await {
                let kvs = leader.kv.into_iter().collect();
                let found = RangeResponse { header: leader.header, kvs, ..Default::default() };
                session.print(Answer::Get(&found).render(session.style())?)?;
            }
        }
        unreachable!("the attempts are not counted to an end")
    };
    let done = tokio::select! {
        observed = observe => observed,
        _ = signals.next() => Ok(()),
    };
    lease.end().await?;
    done
}
