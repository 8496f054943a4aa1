//! A standby learns the members and the limits of its primary.

use super::{FAIL_OVER, pair};
use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind};
use crate::support::command::assert_prints;
use crate::support::members::{run, succeeds, votes, with_key};
use crate::support::store::until;

/// Replaces the only member of a cluster with one at another port, once the `other` cluster knows it.
async fn replace_member(cluster: &mut Cluster, other: &Cluster) {
    // A removed member stays in the list, so that each new one gets another name.
    let (old, new) = (cluster.members.len() - 1, cluster.members.len());
    cluster.add().start();
    votes(cluster, new).await;
    let url = format!("\"http://{}\"", cluster.members[new].endpoint());
    let is_known = async || run(other, "follow status -w json").is_ok_and(|it| it.contains(&url));
    until("the new member is known", is_known).await;
    succeeds(cluster, &format!("member remove {}", cluster.members[old].name));
    cluster.members[old].kill();
}

async fn until_copied(primary: &Cluster, standby: &Cluster, value: &str) {
    succeeds(primary, &format!("put key {value}"));
    let is_copied =
        async || run(standby, "get key --consistency=s").is_ok_and(|it| it.contains(value));
    until("the put is copied", is_copied).await;
}

#[test]
fn pair_works_in_both_directions_after_all_members_of_one_cluster_are_replaced() {
    block_on(async {
        let mut first = with_key(1).await;
        let flag = format!("--follow=http://{}", first.members[0].endpoint());
        let mut second = Cluster::start(Kind::RaftKv, 3, &[&flag]).await;
        replace_member(&mut first, &second).await;

        let leader = second.leader().await;
        second.members.iter_mut().for_each(|it| it.kill());
        second.members.remove(leader);
        second.members.iter_mut().for_each(|it| it.start());
        until_copied(&first, &second, "restarted").await;

        succeeds(&second, "follow detach --yes");
        succeeds(&second, "follow restart --yes");
        until_copied(&first, &second, "rehearsed").await;

        succeeds(&second, "follow promote --yes");
        until_copied(&second, &first, "switched").await;
        replace_member(&mut first, &second).await;

        // Only the second cluster can find the other, because the first has stopped watching.
        second.members.iter_mut().for_each(|it| it.kill());
        succeeds(&first, FAIL_OVER);
        succeeds(&first, "follow stop");
        second.members.iter_mut().for_each(|it| it.start());
        let is_fenced =
            async || run(&second, "put key late").is_err_and(|it| it.contains("fenced"));
        until("the older primary steps down", is_fenced).await;
    });
}

#[test]
fn status_and_failover_name_the_limits_that_the_primary_has_raised() {
    block_on(async {
        let (mut primary, mut standby) = pair(1, 1).await;
        standby.succeeds("status").await;
        primary.kill();
        primary.cluster.members[0].set_flag("max-request-bytes", "8000000");
        primary.cluster.members[0].set_flag("max-txn-ops", "1024");
        primary.start();
        let flags = ["--max-txn-ops=1024", "--max-request-bytes=8000000"];
        until("the status names both limits", async || {
            let output = standby.run("status").await;
            let text = String::from_utf8_lossy(&output.stdout);
            !output.status.success() && flags.iter().all(|it| text.contains(it))
        })
        .await;
        let flags = flags.join(" and ");
        assert!(standby.succeeds("follow promote --dry-run").await.contains(&flags));

        primary.kill();
        standby.kill();
        standby.start();
        standby.succeeds("follow detach --yes").await;
        assert_prints(
            &standby.run("follow promote --source-lost --dry-run").await,
            true,
            &[&flags],
        );
        assert!(standby.succeeds(FAIL_OVER).await.contains(&flags));
        standby.succeeds("status").await;
    });
}

#[test]
fn restart_without_urls_refuses_to_choose_between_a_changed_flag_and_the_learned_members() {
    block_on(async {
        let (mut first, other) = (with_key(1).await, with_key(1).await);
        let flag = format!("--follow=http://{}", first.members[0].endpoint());
        let mut standby = Cluster::start(Kind::RaftKv, 1, &[&flag]).await;
        replace_member(&mut first, &standby).await;
        let url = format!("http://{}", other.members[0].endpoint());
        standby.members[0].kill();
        standby.members[0].set_flag("follow", &url);
        standby.members[0].start();
        until_copied(&first, &standby, "first").await;
        let refusal = run(&standby, "follow restart --yes").unwrap_err();
        assert!(refusal.contains("still responds"), "{refusal}");
        succeeds(&standby, &format!("follow restart --yes {url}"));
        until_copied(&other, &standby, "other").await;
    });
}
