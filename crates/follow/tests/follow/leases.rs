//! Grants the id of a lease again between two polls of the follower.

use crate::source::RELEASES;
use crate::world::{Reached, run};
use store::{Command, LeaseGrant, LeaseId, LeaseRevoke};

/// More leases than one poll refreshes.
const LEASES: i64 = 150;

#[test]
fn lease_that_is_granted_again_gets_its_new_ttl() {
    run(1, RELEASES[0], &mut Reached::default(), async |world| {
        let grant = |id, ttl| world.command_source(Command::LeaseGrant(LeaseGrant { id, ttl }));
        let ids = (-LEASES / 2..=LEASES / 2).filter(|id| *id != 0).map(LeaseId);
        ids.clone().for_each(|id| grant(id, 3));
        world.start_follower();
        world.until_current().await;
        // The second round needs the refresh to return to the first page.
        for ttl in [600, 20] {
            for id in ids.clone() {
                world.command_source(Command::LeaseRevoke(LeaseRevoke { id }));
                grant(id, ttl);
            }
            let is_refreshed = || {
                let own = world.follower().committed.borrow();
                ids.clone().all(|id| own.store.lease(id).is_some_and(|it| it.ttl == ttl))
            };
            world.eventually("all leases have the new TTL", is_refreshed).await;
        }
    });
}
