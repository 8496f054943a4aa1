//! The commands lock and elect.

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::pin::pin;

use bytes::Bytes;
use proto::etcdserverpb::RangeResponse;
use raft_kv_client::{self as client, Client, Error, Get, LockGuard};
use rustix::process::{Pid, Signal, kill_process};

use crate::answer::Answer;
use crate::arguments::{Elect, Lock};
use crate::failure::Failure;
use crate::keys::bytes;
use crate::session::Session;
use crate::signals::Signals;
use crate::stdio::print_error;

/// The time-to-live of an election's lease, in seconds: etcdctl's.
const ELECTION_TTL: i64 = 60;
/// etcdctl's text for a lost lease.
const SESSION_EXPIRED: &str = "session expired";

/// Takes a lock, and keeps it until a signal, or for as long as a command runs.
pub(crate) async fn lock(session: &Session, lock: Lock) -> Result<(), Failure> {
    let mut args = lock.args.into_iter();
    let Some(name) = args.next().map(bytes) else {
        let usage = "lock takes a lock name argument and an optional command to execute";
        return Err(Failure::arguments(usage));
    };
    let command: Vec<OsString> = args.skip_while(|word| word == "--").collect();
    with_lock(session, client::Lock::new(name).ttl(lock.ttl), &command).await
}

/// Waits for a lock, runs the command or else waits for a signal, and releases the lock.
async fn with_lock(
    session: &Session,
    lock: client::Lock,
    command: &[OsString],
) -> Result<(), Failure> {
    let (client, signals) = (session.client()?, &mut Signals::catch()?);
    let signal = async {
        signals.next().await;
    };
    let guard = match client.lock_until(lock, signal).await {
        Ok(Some(guard)) => guard,
        Ok(None) => return Err(Failure::error("context canceled")),
        Err(Error::LockLost) => return Err(Failure::error(SESSION_EXPIRED)),
        Err(error) => return Err(error.into()),
    };
    let done = if command.is_empty() {
        hold(session, &client, signals, &guard).await
    } else {
        run(command, signals, &guard).await
    };
    done.and(guard.unlock().await.map_err(Failure::from))
}

/// Runs the command that has the lock, with etcdctl's variables. It also gets the SIGTERM or SIGHUP that this program gets: whoever ends
/// a service knows no other process. A terminal's ctrl-C goes to both.
async fn run(
    command: &[OsString],
    signals: &mut Signals,
    guard: &LockGuard,
) -> Result<(), Failure> {
    let [program, arguments @ ..] = command else { return Ok(()) };
    let mut child = std::process::Command::new(program);
    child.args(arguments).env("ETCD_LOCK_REV", guard.fencing_token().to_string());
    child.env("ETCD_LOCK_KEY", String::from_utf8_lossy(guard.key()).into_owned());
    let mut child = match child.spawn() {
        Ok(child) => child,
        Err(error) => return Err(Failure::error(format!("command {command:?}: {error}"))),
    };
    let id = Pid::from_child(&child);
    // The lease is renewed meanwhile.
    let mut ended = tokio::task::spawn_blocking(move || child.wait());
    let (mut lost, mut has_lock) = (pin!(guard.lost()), true);
    let status = loop {
        tokio::select! {
            status = &mut ended => break status,
            signal = signals.next() => if signal != Signal::INT {
                let _ = kill_process(id, signal);
            },
            () = &mut lost, if has_lock => {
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
    client: &Client,
    signals: &mut Signals,
    guard: &LockGuard,
) -> Result<(), Failure> {
    let found = client.get(Get::key(guard.key())).await?;
    if found.kvs.is_empty() {
        return Err(Failure::error("lock lost on init"));
    }
    session.print(Answer::Get(&found).render(session.style())?)?;
    tokio::select! {
        _ = signals.next() => Ok(()),
        () = guard.lost() => Err(Failure::error(SESSION_EXPIRED)),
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
        (Some(value), false) => {
            with_lock(session, client::Lock::new(name).value(value).ttl(ELECTION_TTL), &[]).await
        }
    }
}

/// Prints the leader, and each change of it, until a signal.
async fn observe(session: &Session, name: Bytes) -> Result<(), Failure> {
    let client = session.client()?;
    // The lease has no key. It ends the command when the cluster is unavailable for its TTL.
    let lease = client.keep_lease(ELECTION_TTL).await?;
    let signals = &mut Signals::catch()?;
    let print_leaders = async {
        let mut observer = client.observe(name);
        loop {
            let leader = observer.changed().await?;
            let kvs = vec![leader.kv];
            let found = RangeResponse { header: leader.header, kvs, ..Default::default() };
            session.print(Answer::Get(&found).render(session.style())?)?;
        }
    };
    let done = tokio::select! {
        failed = print_leaders => failed,
        _ = signals.next() => Ok(()),
        () = lease.lost() => Err(Failure::error(SESSION_EXPIRED)),
    };
    done.and(lease.revoke().await.map_err(Failure::from))
}
