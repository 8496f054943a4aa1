//! Enables authentication with `--root-password`, before a new cluster serves its first client.
//!
//! A founder, a restore and a takeover leave the file [`UNPROTECTED`], so that a start which is
//! interrupted before the change is committed does not leave the cluster open. Later starts change
//! nothing, because that would lock out the clients of a working cluster.

use crate::base::limits::JOIN_WARNING_INTERVAL;
use crate::base::os::service_manager;
use crate::datadir::layout::DataDir;
use crate::datadir::text_files::{NEEDS_AUTH, UNPROTECTED, set_needs_auth, set_unprotected};
use crate::member::start_error::StartError;
use crate::node::client;
use crate::node::exit::Exit;
use crate::node::handle::MemberHandle;
use crate::rpc::auth::simple_token::SimpleToken;
use crate::settings::{Config, ConfigError};
use replica::{Proposal, Reply, RequestKind};
use std::time::Duration;
use tracing::{info, warn};
use wire::log::AuthChange;
use wire::log::auth_change::Action;

const ROOT: &str = "root";
/// The pause between two attempts, while the cluster has no leader or is at its first feature level.
const PAUSE: Duration = Duration::from_millis(20);

/// Returns the password, if the flags have one.
pub(super) fn read(config: &Config) -> Result<Option<String>, StartError> {
    let password = config.auth.root_password.as_ref().map(|it| it.read()).transpose();
    password.map_err(|why| StartError::Config(ConfigError::Conflict(why)))
}

/// Refuses to serve a restored state without the authentication that its cluster had later.
pub(super) fn require_choice(config: &Config, dir: &DataDir) -> Result<(), StartError> {
    let marker = dir.files.join(NEEDS_AUTH);
    if config.auth.root_password.is_some() || !marker.exists() {
        return Ok(());
    }
    Err(StartError::Config(ConfigError::Conflict(format!(
        "the restored state is from before its cluster turned authentication on, so any client could \
         read and change it. To turn it on again, start with --root-password-file. To serve any \
         client, delete {}",
        marker.display()
    ))))
}

/// Returns the password if this start must apply it.
pub(super) fn pending(config: &Config, dir: &DataDir) -> Result<Option<String>, StartError> {
    if dir.files.join(UNPROTECTED).exists() { read(config) } else { Ok(None) }
}

/// Returns once authentication is enabled. Returns at once without a `pending` password, and at a
/// standby or a fenced cluster, whose users are those of another cluster.
pub(super) async fn apply(service: &MemberHandle, pending: Option<String>) {
    let is_due = || service.is_unprotected(&service.published.load());
    while let Some(password) = pending.as_ref().filter(|_| is_due()) {
        let level = service.published.load().cluster.feature_level;
        if level >= RequestKind::AuthChange.level() {
            propose_changes(service, password).await;
        }
        tokio::time::sleep(PAUSE).await;
    }
    if pending.is_some() && service.published.load().cluster.auth.is_enabled() {
        info!("authentication is enabled");
    }
    let files = &service.setup.dir.files;
    if let Err(error) = set_needs_auth(files, false).and_then(|()| set_unprotected(files, false)) {
        warn!(%error, "cannot remove the files {NEEDS_AUTH} and {UNPROTECTED}");
    }
}

/// Waits while the member is unprotected, and shows the remedy as the status of its service.
pub(super) async fn wait_for_remedy(service: &MemberHandle) {
    if !service.is_unprotected(&service.published.load()) {
        return;
    }
    service_manager::notify(&format!("STATUS={}", proto::texts::UNPROTECTED));
    // The remedy needs a running member, so a unit's start timeout must not end it.
    service_manager::extend_start();
    while tokio::time::timeout(JOIN_WARNING_INTERVAL, service.until_protected()).await.is_err() {
        service_manager::extend_start();
    }
    service_manager::notify("STATUS=");
}

/// Proposes each step. Other founders do the same, so a step may be refused as done.
async fn propose_changes(service: &MemberHandle, password: &str) {
    let hash =
        service.access.passwords().hash(password.to_owned(), service.config.auth.bcrypt_cost);
    let Ok(hash) = hash.await else { return };
    let Some(token_key) = SimpleToken::new_key() else {
        return service.setup.halt.report(Exit::NoTokenKey);
    };
    for (action, secret) in [
        (Action::AddUser, hash.clone()),
        (Action::ChangePassword, hash),
        (Action::AddRole, Default::default()),
        (Action::GrantRole, Default::default()),
        (Action::Enable, token_key),
    ] {
        let cluster = service.published.load().cluster.clone();
        if cluster.auth.is_enabled() {
            return;
        }
        let (user, role) = (ROOT.to_owned(), ROOT.to_owned());
        let change = AuthChange { action: action.into(), user, role, secret, ..Default::default() };
        let proposal = Proposal::of_member(cluster.feature_level, RequestKind::AuthChange, &change);
        let reply = client::propose(proposal).await;
        // Otherwise an earlier password of root could remain.
        if action == Action::ChangePassword && reply != Reply::Recorded {
            return;
        }
    }
}
