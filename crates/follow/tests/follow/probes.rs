//! A member's probes of its source, and its peers' reports about theirs, as the server makes them.

use crate::cluster::MEMBERS;
use crate::host::SimHost;
use crate::world::ms;
use follow::{Contact, Error, Host as _, Kind, Member as _, Source};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const PROBE_PAUSE: Duration = Duration::from_secs(1);
/// The time for which all probes fail before a member reports that it lacks its source.
const LOST_TIME: Duration = Duration::from_secs(3);

#[derive(Default)]
pub struct Probes {
    /// The times and the source's revisions that the store may not have reached, and the last one.
    pending: VecDeque<(Instant, i64)>,
    last: Option<(Instant, i64)>,
    /// The last failure, and the time of the first one since a success.
    failure: Option<(Error, Instant)>,
    fences: Vec<u64>,
}

impl SimHost {
    /// Probes the source, or the cluster's successor, whenever there is one.
    pub async fn probe_source(self) {
        let own = self.own();
        for attempt in self.member as u64.. {
            if !self.probes_source() {
                own.probes.take();
            }
            own.until(|| self.probes_source()).await;
            let Err(error) = self.probe(attempt).await else { continue };
            let pause = PROBE_PAUSE / 5 * if error.is_denial() { 10 } else { 1 };
            let since = own.probes.borrow_mut().failure.take().map(|(_, since)| since);
            own.probes.borrow_mut().failure = Some((error, since.unwrap_or_else(Instant::now)));
            sleep(if since.is_some() { pause } else { ms(1) }).await;
        }
    }

    pub fn probed_contact(&self) -> Contact {
        let (cluster, state, probes) = (self.cluster(), self.state(), self.own().probes.borrow());
        let is_pending = |(_, revision): &&(Instant, i64)| !state.has_reached(*revision);
        let failure = probes.failure.as_ref().map(|(error, _)| error.clone());
        let silent = probes.last.as_ref().filter(|_| failure.is_some());
        let oldest = probes.pending.iter().find(is_pending).or(silent);
        let has_foreign_fence = probes.fences.iter().any(|id| !state.following().is_own_fence(*id));
        let lacks_source = |member| SimHost::at(&self.world, self.side, member).lacks_source();
        let is_peer = |member: &usize| {
            *member != self.member
                && self.own().is_connected()
                && cluster.members[*member].is_connected()
        };
        let has_quorum = cluster.has_quorum_with(self.member);
        Contact {
            source_revision: probes.last.map_or(0, |(_, revision)| revision),
            lag: oldest.map(|(at, _)| at.elapsed()).unwrap_or_default(),
            is_source_fenced: has_foreign_fence && failure.is_none(),
            source_kind: probes.last.filter(|_| failure.is_none()).map(|_| Kind::RaftKv),
            failure,
            source_client_urls: Vec::new(),
            has_open_member_list: false,
            silence_of_standbys: Default::default(),
            of_rivals: Vec::new(),
            has_quorum,
            leader_lacks_source: has_quorum && cluster.leader().is_some_and(lacks_source),
            peer_with_source: (0..MEMBERS)
                .filter(is_peer)
                .find(|it| !lacks_source(*it))
                .map(|it| it.to_string()),
        }
    }

    /// Returns once the source is no longer needed.
    async fn probe(&self, attempt: u64) -> Result<(), Error> {
        let source = Source::any(self, attempt).await?;
        while self.probes_source() {
            source.require(self.state().following().counterpart())?;
            self.own().probes.borrow_mut().fences = source.followers_fences().await?;
            let probe = (Instant::now(), source.revision().await?);
            self.note_probe(probe);
            sleep(PROBE_PAUSE).await;
        }
        Ok(())
    }

    fn note_probe(&self, probe: (Instant, i64)) {
        let (state, mut probes) = (self.state(), self.own().probes.borrow_mut());
        probes
            .pending
            .retain(|(_, revision)| !state.has_reached(*revision) && *revision <= probe.1);
        probes.pending.push_back(probe);
        (probes.last, probes.failure) = (Some(probe), None);
    }

    fn probes_source(&self) -> bool {
        let state = self.own().published.borrow();
        let following = state.following();
        !following.is_stopped && (self.needs_source() || following.successor().is_some())
    }

    fn lacks_source(&self) -> bool {
        let (state, probes) = (self.own().published.borrow(), self.own().probes.borrow());
        let has_urls = !self.urls().is_empty() || state.following().has_urls();
        let is_lost =
            probes.failure.as_ref().is_some_and(|(_, since)| since.elapsed() >= LOST_TIME);
        state.following().is_stopped || self.probes_source() && (!has_urls || is_lost)
    }
}
