//! Decides where a client's request is executed while the source still decides.

use crate::error::Error;
use crate::state::{Member, State, commit};
use proto::texts;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tonic::Status;
use wire::log::follow_change::Step;

/// The time after which a refused write is sent again, in case the fence was lifted.
const REFUSED_PAUSE: Duration = Duration::from_millis(50);
/// The time for which a refused write waits: an undone cutover, with an election.
const REFUSED_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns whether the source has refused a request because it is fenced. Nothing was applied.
fn is_fence_refusal(status: &Status) -> bool {
    // Locks and elections pass the text on with another code.
    [texts::CORRUPT, texts::FENCED].iter().any(|text| status.message().contains(text))
}

fn relays(state: &State) -> bool {
    let following = state.following();
    following.follows() || state.is_unused()
}

/// Has `send` make a request at the source, again after each refusal by a fence. Returns `None` if this
/// cluster must serve it instead; the source has not applied it then.
///
/// # Errors
/// The source's, or that this cluster has no quorum.
pub async fn relay<T, F: Future<Output = Result<T, Status>>>(
    member: &impl Member,
    changes_users: bool,
    send: impl Fn() -> F,
) -> Result<Option<T>, Status> {
    let began = Instant::now();
    loop {
        // A member that is cut off would serve the fenced source's data after a promotion.
        member.catch_up().await?;
        if !relays(&member.state()) {
            return Ok(None);
        }
        match send().await {
            Err(status) if is_fence_refusal(&status) && began.elapsed() < REFUSED_TIMEOUT => {
                let promoted = member.until(|state| !relays(state));
                let _ = timeout(REFUSED_PAUSE, promoted).await;
            }
            // A fenced etcd still changes users. This entry undoes a promotion that may have missed that.
            Ok(response) if changes_users => {
                return match commit(member, Step::NoteUserChange(true)).await {
                    Ok(()) => Ok(Some(response)),
                    Err(Error::Superseded) => Err(Status::unavailable(
                        "raft-kv: the cluster was promoted during the change; check whether it has it",
                    )),
                    Err(error) => Err(Status::unavailable(format!("raft-kv: {error}"))),
                };
            }
            result => return result.map(Some),
        }
    }
}
