//! The addresses at which members are reached.

use crate::base::cluster::peer_urls;
use crate::base::urls::Url;
use crate::net::dialer::Dialer;
use raft::NodeId;
use replica::Member;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Maximum number of hints for one member. The oldest are dropped first.
const HINTS_MAX: usize = 8;

/// The only source of the addresses of members: for dialling, status and recovery checks.
///
/// The member list is authoritative. Hints cover the time in which it is outdated, because a member
/// that moved needs a quorum to publish its URLs. A wrong hint is harmless, since every caller
/// checks the id of the member that responds. Clones share their hints.
#[derive(Clone, Debug, Default)]
pub struct PeerAddresses {
    /// Opens connections to these addresses.
    pub(crate) dialer: Dialer,
    /// Locked briefly by any thread, never across an await.
    hints: Arc<Mutex<BTreeMap<NodeId, Vec<Url>>>>,
}

impl PeerAddresses {
    /// Returns the URLs at which a member may be reached: those in the list, then the hints.
    pub fn of(&self, member: &Member) -> Vec<Url> {
        let mut urls = peer_urls(member);
        // An outdated hint must not let a stranger stand in for a member that has moved to TLS.
        let needs_tls = !urls.is_empty() && urls.iter().all(Url::is_tls);
        for hint in self.lock().get(&member.id).into_iter().flatten() {
            if !urls.contains(hint) && (hint.is_tls() || !needs_tls) {
                urls.push(hint.clone());
            }
        }
        urls
    }

    /// Records that a member may be at these URLs.
    pub fn hint(&self, member: NodeId, urls: impl IntoIterator<Item = Url>) {
        let mut all = self.lock();
        let hints = all.entry(member).or_default();
        for url in urls {
            hints.retain(|hint| *hint != url);
            hints.push(url);
        }
        hints.drain(..hints.len().saturating_sub(HINTS_MAX));
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Vec<Url>>> {
        self.hints.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::cluster::voter;
    use crate::base::identity::Id;

    fn urls(ports: impl IntoIterator<Item = usize>) -> Vec<Url> {
        ports.into_iter().map(|port| Url::parse(&format!("http://h:{port}")).unwrap()).collect()
    }

    #[test]
    fn plain_hints_are_dropped_for_a_member_that_is_listed_with_tls() {
        let secure = Url::parse_list("https://h:1,https://h:2").unwrap();
        let (addresses, member) = (PeerAddresses::default(), voter(Id(1), "a", &secure[..1]));
        addresses.hint(member.id, urls([1]).into_iter().chain(secure.clone()));
        assert_eq!(addresses.of(&member), secure);
    }

    #[test]
    fn listed_urls_precede_the_newest_hints_without_duplicates() {
        let (addresses, member) = (PeerAddresses::default(), voter(Id(1), "a", &urls([1])));
        addresses.hint(member.id, urls([2, 1, 2]));
        addresses.hint(NodeId(2), urls([3]));
        assert_eq!(addresses.of(&member), urls([1, 2]));
        addresses.hint(member.id, urls(10..10 + HINTS_MAX));
        assert_eq!(addresses.of(&member)[1..], urls(10..10 + HINTS_MAX));
    }
}
