//! The table of leases, and the revocation of a user's leases.

use std::collections::BTreeMap;

use bytes::Bytes;
use proto::clients::{Lease, LeasesRequest, Missing};
use raft_kv_client::{Client, Code, Error};
use tokio::task::JoinSet;

use super::{ROWS_MAX, age, cell, columns, report_missing, with_identity};
use crate::browse::{Output, base64, explained};
use crate::failure::Failure;
use crate::json::Object;
use crate::progress::Progress;
use crate::session::Session;

/// A younger lease may be about to get its first key, whatever `--older-than` says.
const LEAKED_SECONDS_MIN: i64 = 2;
/// The revocations that are in flight at a time.
const REVOCATIONS_MAX: usize = 64;

/// Reads all pages of the selected leases. Also returns the members that have failed for any page.
pub(super) async fn read(
    client: &Client,
    mut request: LeasesRequest,
) -> Result<(Vec<Lease>, Vec<Missing>), Failure> {
    let (mut leases, mut missing) = (Vec::new(), BTreeMap::new());
    let mut progress = Progress::without_size("listing leases");
    // Such a page takes well below the request timeout, although the leader is asked for each lease.
    request.limit = ROWS_MAX / 4;
    loop {
        let page = client.lease_details(request.clone()).await.map_err(explained)?;
        leases.extend(page.leases);
        missing.extend(page.missing.into_iter().map(|it| (it.member.clone(), it)));
        progress.set(leases.len() as u64, 0);
        request.start = page.next;
        if page.next == 0 {
            return Ok((leases, missing.into_values().collect()));
        }
    }
}

/// Prints the leases of a user, or all if its name is empty, and then their number for each user.
pub(crate) async fn print_table(out: &Output<'_>, user: String) -> Result<(), Failure> {
    let request = LeasesRequest { user: user.into(), ..LeasesRequest::default() };
    let (leases, missing) = read(&out.session.client()?, request).await?;
    if out.is_json {
        out.rows(&leases, |_| String::new(), |it| with_lease(Object::default(), it))?;
        return report_missing(&missing);
    }
    let row = |it: &Lease| {
        let [address, member, last_use] = use_cells(out, it);
        let (id, ttl, keys) = (format!("{:016x}", it.id), it.ttl.unsigned_abs(), it.key_count);
        let (user, key) = (cell(out, &it.user), cell(out, &it.key));
        [id, age(ttl), remaining(it), user, address, member, last_use, keys.to_string(), key]
    };
    let heading = ["LEASE", "TTL", "LEFT", "USER", "ADDRESS", "MEMBER", "LAST USE", "KEYS", "KEY"];
    out.session.print(columns(heading, leases.iter().map(row).collect()).concat())?;
    let mut by_user: BTreeMap<&Bytes, [usize; 3]> = BTreeMap::new();
    for lease in &leases {
        let [all, leaked, unknown] = by_user.entry(&lease.user).or_default();
        *all += 1;
        *leaked += usize::from(is_leaked(lease, None));
        *unknown += usize::from(is_unknown(lease));
    }
    let mut users = Vec::from_iter(by_user);
    users.sort_by_key(|(_, counts)| std::cmp::Reverse(*counts));
    let row = |(user, [all, leaked, unknown]): (_, [usize; 3])| {
        [cell(out, user), all.to_string(), leaked.to_string(), unknown.to_string()]
    };
    let heading = ["USER", "LEASES", "LEAKED", "UNKNOWN"];
    let summary = columns(heading, users.into_iter().map(row).collect());
    out.session.print(format!("\n{}", summary.concat()))?;
    report_missing(&missing)
}

/// Returns the remaining time of a lease, or a dash if it is unknown.
pub(super) fn remaining(lease: &Lease) -> String {
    u64::try_from(lease.remaining).map_or_else(|_| "-".to_owned(), age)
}

/// Returns the address, the member and the time of a lease's last use.
pub(super) fn use_cells(out: &Output<'_>, lease: &Lease) -> [String; 3] {
    let Some(used) = &lease.last_use else { return ["-"; 3].map(str::to_owned) };
    let identity = used.identity.clone().unwrap_or_default();
    let verb = if used.is_renewal { "renewed" } else { "granted" };
    [
        cell(out, identity.address) + if used.is_open { "" } else { " (closed)" },
        cell(out, identity.member),
        format!("{verb} {} ago", age(used.milliseconds_ago / 1000)),
    ]
}

/// Adds the fields of a lease. Its id is hexadecimal text, because tools round such large numbers.
pub(super) fn with_lease(object: Object, lease: &Lease) -> Object {
    let last_use = lease.last_use.as_ref().map(|it| {
        with_identity(Object::default(), &it.identity.clone().unwrap_or_default())
            .field("isOpen", it.is_open)
            .field("isRenewal", it.is_renewal)
            .field("millisecondsAgo", it.milliseconds_ago)
    });
    object
        .field("lease", format!("{:016x}", lease.id))
        .field("ttl", lease.ttl)
        .optional("remaining", Some(lease.remaining).filter(|it| *it >= 0))
        .field("keys", lease.key_count)
        .nonempty("firstKey", base64(&lease.key))
        .nonempty("user", String::from_utf8_lossy(&lease.user))
        .optional("lastUse", last_use)
}

/// Returns whether a lease is idle, and older than these seconds or else than half of its TTL. By
/// then its first renewal is overdue, because clients renew after a third of the TTL.
fn is_leaked(lease: &Lease, older_than: Option<i64>) -> bool {
    let seconds_min = older_than.unwrap_or(lease.ttl / 2).max(LEAKED_SECONDS_MIN);
    // The remaining seconds are rounded down.
    is_idle(lease) && lease.remaining >= 0 && lease.ttl - lease.remaining > seconds_min
}

/// Returns whether a lease has no keys, was never renewed, and has lost the connection that granted
/// it. Its program may still use it on another connection.
fn is_idle(lease: &Lease) -> bool {
    lease.key_count == 0 && lease.last_use.as_ref().is_some_and(|it| !it.is_renewal && !it.is_open)
}

/// Returns whether a lease has no keys and no known last use, so that it may be leaked or healthy.
fn is_unknown(lease: &Lease) -> bool {
    lease.key_count == 0 && lease.last_use.is_none()
}

/// Revokes the leaked leases of a user, or `all` of them.
pub(crate) async fn revoke_of_user(
    session: &Session,
    user: &str,
    all: bool,
    older_than: Option<i64>,
) -> Result<(), Failure> {
    let (out, client) = (Output::new(session)?, session.client()?);
    let (mut leases, missing) = read(&client, LeasesRequest::default()).await?;
    let without_user = leases.iter().filter(|it| it.user.is_empty()).count();
    leases.retain(|it| it.user == user);
    if !all && report_missing(&missing).is_err() {
        let text = "revoked no lease, because a missing member may be renewing it";
        let hint = "Retry when all members respond, or revoke single leases by their IDs.";
        return Err(Failure::error(text).with_hint(hint));
    }
    let selected = Vec::from_iter(leases.iter().filter(|it| all || is_leaked(it, older_than)));
    let revoked = revoke_each(&client, &selected, all).await?;
    let kept = leases.iter().filter(|it| !all && !is_leaked(it, older_than));
    let too_new = kept.clone().filter(|it| is_idle(it)).count();
    let unknown = kept.filter(|it| is_unknown(it)).count();
    let text = |_: &()| {
        let (known, user) = (leases.len(), cell(&out, user));
        let mut text = format!("Revoked {revoked} of the {known} known leases of the user {user}.");
        if !all && revoked < known {
            text += " The others may be in use.\nIf a process still leaks leases, stop it or close \
                     its connection first.";
        }
        if too_new > 0 {
            text += &format!(
                "\nUnused leases kept because they are too new: {too_new}. If no program will use \
                 them, revoke them with --older-than 2s."
            );
        }
        if unknown > 0 {
            text += &format!(
                "\nLeases kept because their last use is unknown: {unknown}. --all revokes them \
                 too, but also deletes the user's leased keys and locks."
            );
        }
        if without_user > 0 {
            text += &format!(
                "\nLeases kept because they have no known user: {without_user}. Find them with \
                 `raft-kv lease list --long`, and revoke them by their IDs."
            );
        }
        text
    };
    out.rows(&[()], text, |()| {
        let object = Object::default().field("revoked", revoked).field("leases", leases.len());
        object.field("tooNew", too_new).field("unknown", unknown).field("withoutUser", without_user)
    })?;
    report_missing(&missing)
}

/// Revokes these leases, and returns their number. Without `all`, it keeps those that are in use by then.
async fn revoke_each(client: &Client, leases: &[&Lease], all: bool) -> Result<usize, Failure> {
    let (mut waiting, mut revoked, mut done) = (leases.iter(), 0, 0);
    let (mut calls, mut progress) = (JoinSet::new(), Progress::without_size("revoking"));
    loop {
        for lease in waiting.by_ref().take(REVOCATIONS_MAX - calls.len()) {
            calls.spawn(revoke(client.clone(), lease.id, (!all).then_some(lease.remaining)));
        }
        let Some(result) = calls.join_next().await else { return Ok(revoked) };
        let result = result.expect("a call neither panics nor is cancelled").map_err(|error| {
            Failure::error(format!("failed after revoking at least {revoked} leases: {error}"))
        });
        (revoked, done) = (revoked + usize::from(result?), done + 1);
        progress.set(done, leases.len() as u64);
    }
}

/// Revokes a lease. Given the remaining seconds with which it was listed, it instead keeps a lease
/// that has got a key or a renewal since then, and returns false.
async fn revoke(client: Client, id: i64, listed_remaining: Option<i64>) -> Result<bool, Error> {
    if let Some(remaining) = listed_remaining {
        let now = client.lease_time_to_live(id, true).await?;
        if now.ttl > remaining || !now.keys.is_empty() {
            return Ok(false);
        }
    }
    match client.revoke_lease(id).await {
        Err(error) if error.code() != Code::NotFound => Err(error),
        _ => Ok(true),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::clients::Use;

    #[test]
    fn idle_lease_is_leaked_only_beyond_half_of_its_ttl_or_the_given_age() {
        for (ttl, remaining, older_than, expected) in [
            (60, 59, None, false),
            (60, 30, None, false),
            (60, 29, None, true),
            (60, 0, None, true),
            (60, -1, None, false),
            (60, 50, Some(10), false),
            (60, 49, Some(10), true),
            (60, 58, Some(0), false),
            (60, 57, Some(0), true),
            (2, 0, None, false),
        ] {
            let lease =
                Lease { ttl, remaining, last_use: Some(Use::default()), ..Lease::default() };
            assert_eq!(is_leaked(&lease, older_than), expected, "{lease:?}, {older_than:?}");
        }
    }
}
