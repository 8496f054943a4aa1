//! A cluster of the previous release and one of this build follow and replace each other.

use replica::FeatureLevel;

use super::{OLD_LEVEL, logged_level, previous_release, upgrade};
use crate::support::cluster::Kind;
use crate::support::run_alone;
use crate::support::site::{Site, put};
use crate::support::store::until;

#[test]
#[ignore = "needs the binary of the previous release"]
fn pair_of_both_builds_switches_over_and_fails_over_in_both_directions() {
    run_alone(async {
        let mut old = Site::source(Kind::RaftKv, 1, Some(&previous_release())).await;
        let mut new = old.start_follower(1, &[]).await;
        old.kill();
        old.point_at(&new);
        old.cluster.members[0].remove_flag("follow");
        old.start();
        for (standby, primary) in [(&new, &old), (&old, &new), (&new, &old)] {
            standby.succeeds("follow promote --yes").await;
            primary.until_state("following").await;
            put(&standby.bob(), "key-a", "switched").await;
            if std::ptr::eq(primary, &new) {
                new.succeeds("follow relay off").await;
                let plan = new.succeeds("follow detach --dry-run").await;
                assert!(!plan.contains("fences this copy"), "{plan}");
            }
        }
        // A primary that has run `follow stop` finds no successor when it returns in the next round.
        for stops in [true, false, false, true] {
            // The names stand for the roles from here on.
            new.kill();
            old.succeeds("follow promote --source-lost --yes").await;
            if stops {
                // Only the returning primary can then find the other.
                old.succeeds("follow stop").await;
            }
            new.start();
            new.until_state("fenced").await;
            new.succeeds("follow restart --yes").await;
            new.succeeds("follow verify").await;
            std::mem::swap(&mut old, &mut new);
        }
    });
}

#[test]
#[ignore = "needs the binary of the previous release"]
fn members_of_both_builds_agree_on_each_step_of_a_held_standby() {
    run_alone(async {
        let mut source = Site::source(Kind::RaftKv, 1, None).await;
        let mut mixed = source.follower(3, &[]);
        mixed.cluster.members[0].program = Some(previous_release());
        mixed.start();
        mixed.until_state("following").await;
        source.kill();
        source.point_at(&mixed);
        source.cluster.members[0].remove_flag("follow");
        source.start();
        for (site, command) in [
            (&mixed, "follow verify"),
            (&mixed, "follow promote --yes"),
            (&mixed, "follow fence --yes"),
            (&mixed, "follow unfence --yes"),
            (&source, "follow promote --yes"),
        ] {
            site.succeeds(command).await;
            // Members compare the digests of their checkpoints.
            mixed.succeeds("defrag").await;
        }
        until("it follows again", async || mixed.run("follow status").await.status.success()).await;
        assert!(mixed.cluster.members.iter().all(|member| logged_level(member) == OLD_LEVEL));
        upgrade(&mut mixed.cluster.members[0]).await;
        for member in &mixed.cluster.members {
            until("the level rises", async || logged_level(member) == FeatureLevel::LATEST).await;
        }
        put(&source.bob(), "key-a", "raised").await;
        until("the copy is equal", async || mixed.run("follow verify").await.status.success())
            .await;
        for member in &mixed.cluster.members {
            assert!(!member.log().contains(" ERROR "), "{}", member.log());
        }
    });
}
