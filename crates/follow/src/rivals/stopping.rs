//! `follow stop` at a primary, which ends the watching of rivals.

use super::{GONE, is_old_source, old_source, set, watched};
use crate::error::Error;
use crate::host::{Host, commit};
use replica::Following;
use std::collections::BTreeSet;
use wire::checkpoint::Rival;
use wire::log::SetRivals;
use wire::log::follow_change::Step;

/// Ends the watching of these URLs, and describes the result. Without URLs that is the old source, or
/// else all rivals. A rival's other URLs stay, because a named one may belong to another cluster.
pub(crate) async fn forget(host: &impl Host, named: &[String]) -> Result<String, Error> {
    let following = &host.state().cluster.following;
    let all = watched_urls(host, following);
    if let Some(url) = named.iter().find(|url| !all.contains(url)) {
        return Err(Error::Obstacle(format!(
            "this cluster does not watch {url}; see `raft-kv follow status`"
        )));
    }
    let of_source = old_source(host, following).unwrap_or_default().urls;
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
    let rest = match watched_urls(host, host.state().following()).join(",") {
        rest if rest.is_empty() => ", and will not fence it".to_owned(),
        rest => format!(". It still watches {rest}, and fences an earlier primary there"),
    };
    let may_return = !ends_source && !dropped.is_empty();
    let caveat = if may_return { " A member adds the URLs in its --follow again." } else { "" };
    Ok(format!("This cluster no longer watches {ended}{rest}.{caveat}"))
}

fn watched_urls(host: &impl Host, following: &Following) -> Vec<String> {
    let urls = watched(host, following).into_iter().flat_map(|it| it.urls);
    Vec::from_iter(BTreeSet::from_iter(urls))
}

/// Returns the command that ends the watching of a rival.
pub(crate) fn stop_command(following: &Following, rival: &Rival) -> String {
    if is_old_source(following, rival) {
        return "`raft-kv follow stop`".to_owned();
    }
    format!("`raft-kv follow stop {}`", own_urls(&following.rivals, rival).join(","))
}

/// Returns the URLs that the command `follow stop` needs to end the watching of a listed rival.
fn own_urls<'a>(listed: &'a [Rival], rival: &Rival) -> Vec<&'a str> {
    let is_same =
        |it: &Rival| it == rival || it.cluster == rival.cluster && ![0, GONE].contains(&it.cluster);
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
