//! `follow stop`, which ends the contact with a source or a rival, or forgets a standby.

use crate::claims::{Expected, Own, is_old_source};
use crate::error::Error;
use crate::host::Host;
use crate::permits::DOES_NOT_FOLLOW;
use crate::rival_list::set;
use crate::state::commit;
use replica::Following;
use std::collections::BTreeSet;
use wire::checkpoint::{KnownStandby, Rival};
use wire::log::SetRivals;
use wire::log::follow_change::Step;

/// Ends all contact with the source, or with the clusters at the `named` URLs.
pub(crate) async fn stop(host: &impl Host, named: &[String]) -> Result<String, Error> {
    let own = Own::of(host);
    let (following, watched) = (&own.following, watched_urls(&own));
    let is_named = |it: &&KnownStandby| it.urls.iter().any(|url| named.contains(url));
    let standbys = Vec::from_iter(following.standbys.iter().filter(is_named));
    let is_only_standbys =
        |url: &&String| !watched.contains(url) && standbys.iter().any(|it| it.urls.contains(url));
    let others = Vec::from_iter(named.iter().filter(|url| !is_only_standbys(url)).cloned());
    let is_alone = following.counterpart() == 0 && following.rivals.is_empty()
        || following.is_primary() && following.detached_at() > 0;
    let mut lines = Vec::new();
    if is_alone && (named.is_empty() || following.standbys.is_empty()) {
        return Err(Error::obstacle(DOES_NOT_FOLLOW));
    } else if !following.is_primary() && !named.is_empty() {
        return Err(Error::obstacle("only a primary watches URLs; leave them out"));
    } else if !following.is_primary() {
        commit(host, Step::Stop(true)).await?;
        let text = "Stopped following. The cluster keeps its data, and accepts no writes; \
                    `raft-kv follow start` continues.";
        lines.push(text.to_owned());
    } else if named.is_empty() || !others.is_empty() {
        lines.push(forget(host, &own, &others).await?);
    }
    for KnownStandby { cluster, .. } in standbys {
        commit(host, Step::ForgetStandby(*cluster)).await?;
        lines.push(format!(
            "This cluster no longer lists the standby {cluster:x}, unless that still follows."
        ));
    }
    Ok(lines.join("\n"))
}

/// Ends the watching of these URLs, and describes the result. Without URLs that is the old source, or
/// else all rivals. A rival's other URLs stay, because a named one may belong to another cluster.
async fn forget(host: &impl Host, own: &Own, named: &[String]) -> Result<String, Error> {
    let (following, all) = (&own.following, watched_urls(own));
    if let Some(url) = named.iter().find(|url| !all.contains(url)) {
        return Err(Error::Obstacle(format!(
            "this cluster does not watch {url}; see `raft-kv follow status`"
        )));
    }
    let of_source = own.old_source().unwrap_or_default().urls;
    let (dropped, kept): (Vec<String>, Vec<String>) =
        of_source.into_iter().partition(|url| named.contains(url));
    let ends_source = named.is_empty() || !dropped.is_empty() && kept.is_empty();
    if ends_source {
        commit(host, Step::Stop(true)).await?;
        let stopped = &host.state().cluster.following;
        let ends_all = named.is_empty() && stopped.source == 0;
        let mut rivals = stopped.rivals.clone();
        rivals.retain_mut(|it| {
            it.urls.retain(|url| !named.contains(url));
            !(it.urls.is_empty() || ends_all || is_old_source(stopped, it))
        });
        set(host, rivals, stopped.session).await?;
    } else if let Some(url) = dropped.iter().find(|url| host.urls().contains(url)) {
        return Err(Error::Obstacle(format!(
            "{url} is in --follow; first remove it there at all members. To stop watching the old \
             source at all its URLs, run `raft-kv follow stop` without URLs"
        )));
    } else {
        let step = SetRivals {
            session: following.session,
            rivals: Vec::new(),
            dropped_urls: named.to_vec(),
        };
        commit(host, Step::SetRivals(step)).await?;
    }
    let ended = if named.is_empty() { "its old source".to_owned() } else { named.join(",") };
    let rest = match watched_urls(&Own::of(host)).join(",") {
        rest if rest.is_empty() => ", and will not fence it".to_owned(),
        rest => format!(". It still watches {rest}, and fences an earlier primary there"),
    };
    let may_return = !ends_source && !dropped.is_empty();
    let caveat = if may_return { " A member adds the URLs in its --follow again." } else { "" };
    let claim = if own.ancestry.id() == 0 {
        ""
    } else {
        "\nIts claim stands, so a replaced cluster that reaches it still steps down. To end a rehearsal, \
         run `raft-kv follow withdraw`."
    };
    Ok(format!("This cluster no longer watches {ended}{rest}.{caveat}{claim}"))
}

fn watched_urls(own: &Own) -> Vec<String> {
    let urls = own.watched().into_iter().flat_map(|it| it.urls);
    Vec::from_iter(BTreeSet::from_iter(urls))
}

/// Returns the command that ends the watching of a rival.
pub(crate) fn stop_command(following: &Following, rival: &Rival) -> String {
    if is_old_source(following, rival) {
        return "`raft-kv follow stop`".to_owned();
    }
    let urls = own_urls(&following.rivals, rival).join(",");
    format!("`raft-kv follow stop {}`", quoting::shell_word(urls))
}

/// Returns the URLs that the command `follow stop` needs to end the watching of a listed rival.
fn own_urls<'a>(listed: &'a [Rival], rival: &Rival) -> Vec<&'a str> {
    let is_same =
        |it: &Rival| it == rival || Expected::of(it.cluster) == Expected::Cluster(rival.cluster);
    let (same, others): (Vec<&Rival>, Vec<&Rival>) = listed.iter().partition(|it| is_same(it));
    // A stale `--follow` gives a rival the URLs of an earlier one, which must stay watched.
    let is_shared = |url: &&str| others.iter().flat_map(|it| &it.urls).any(|it| it == url);
    let urls = same.iter().flat_map(|it| &it.urls).map(String::as_str);
    let (shared, own): (Vec<&str>, Vec<&str>) = urls.partition(is_shared);
    if own.is_empty() { shared } else { own }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_names_all_urls_of_a_cluster_and_none_of_another() {
        let rival = |(cluster, urls): (u64, &str)| Rival {
            cluster,
            urls: urls.chars().map(String::from).collect(),
            common_revision: 0,
        };
        let listed = [(1, "a"), (2, "ab"), (3, "c"), (3, "d"), (0, "e"), (0, "f")].map(rival);
        let advised = listed.each_ref().map(|it| own_urls(&listed, it).concat());
        assert_eq!(advised, ["a", "b", "cd", "cd", "e", "f"]);
    }
}
