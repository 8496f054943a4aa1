//! Reports the state that `undelete` has read, so that the user notices a wrong time or prefix.

use go_values::quote;
use raft_kv_client::{Client, Get};

use super::Undelete;
use super::plan::Plan;
use crate::bulk::count;
use crate::keys::bytes;
use crate::moment::local_time;
use crate::past::describe_time;
use crate::stdio::print_error;

/// Prints the time, the revision, the number of keys and the state of authentication.
pub(super) async fn print_state(client: &Client, plan: &Plan) {
    let time = match plan.second {
        Some(second) => local_time(second),
        None => describe_time(client, plan.revision).await,
    };
    let authentication = match client.auth_status().await {
        Ok(status) if status.enabled => "Authentication is on in the cluster".to_owned(),
        Ok(_) => "Authentication is off in the cluster".to_owned(),
        Err(error) => format!("The cluster does not report whether authentication is on: {error}"),
    };
    print_error(format_args!(
        "The prefix had {} at revision {} ({time}). {authentication}.",
        count(plan.past_keys),
        plan.revision
    ));
}

/// Prints the likely mistake, if any, behind a plan without writes.
pub(super) async fn print_hint(client: &Client, options: &Undelete, plan: &Plan) {
    let (revision, previous) = (plan.revision, plan.revision - 1);
    if plan.past_keys == 0 {
        print_error(format_args!(
            "Warning: no key had the prefix {} at revision {revision}, so there is nothing to \
             undelete.",
            quote(options.prefix.as_encoded_bytes())
        ));
    }
    let before = Get::prefix(bytes(options.prefix.clone())).count_only().revision(previous);
    if !plan.is_from_archive
        && previous > 0
        && client.get(before).await.is_ok_and(|before| before.count > plan.past_keys as i64)
    {
        print_error(format_args!(
            "Revision {revision} itself deleted keys of this prefix; to bring them back, use --at \
             {previous}."
        ));
    } else if plan.past_keys == 0 {
        print_error(
            "Check the spelling of the prefix, and that --at is before the delete: the revision of \
             the delete itself no longer has the keys. `raft-kv history KEY` shows when a key was \
             deleted, unless that is compacted.",
        );
    }
}
