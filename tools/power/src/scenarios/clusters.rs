//! Scenarios with several members, of which each has its own disk.

use super::{Check, check};
use crate::history::{History, Load};
use crate::member::{Member, address, connect, founders};
use crate::shell::{Result, require, run, until};
use crate::site::{Promise, Site};
use raft_kv_client::Options;
use std::time::Duration;

const MIXED: Load = Load { prefix: "a", clients: 4, puts: 12, keys: 8, lens: &[50, 4000, 90_000] };
/// The cuts of one run of [`one_of_three`].
const SINGLE_CUTS: usize = 10;

/// A member joins, receives a checkpoint and the log, and becomes a voter.
pub fn join(site: &mut Site<'_>) -> Result<Option<Check>> {
    let flag = format!("--join={}", address(0));
    site.begin()?;
    let (history, founder) = (History::default(), Member::on_disk(site, 0, "")?.serving(site)?);
    history.write(site, &founder.client, MIXED)?;
    founder.run("defrag")?;
    site.skip_cuts();
    let (term, joiner) = (term(site, &founder)?, Member::on_disk(site, 1, &flag)?);
    history.write(site, &founder.client, Load::SMALL)?;
    founder.run("member wait m1")?;
    history.write(site, &joiner.client, Load::SMALL)?;
    run("ls disk1/data/member/*.checkpoint")?;
    unless_elected(site, (&founder, term), move |site| {
        let (founder, joiner) = (Member::on_disk(site, 0, "")?, Member::on_disk(site, 1, &flag)?);
        history.verify(site, &[founder.serving(site)?, joiner.serving(site)?])
    })
}

/// One member loses power while the others continue, and then returns. It may be the leader.
pub fn one_of_three(site: &mut Site<'_>) -> Result<Option<Check>> {
    site.begin()?;
    let (history, mut members) = (History::default(), start_all(site, 3)?);
    let client = connect(site, &[0, 1, 2], Options::default())?;
    for _ in 0..SINGLE_CUTS {
        let (nth, flushes) = (site.random.below(3) as usize, site.random.below(60));
        site.arm(nth, flushes, members[nth].id());
        until("the power fails", || {
            history.write(site, &client, MIXED)?;
            if site.random.one_in(2) {
                // These fail if their member does.
                let _ = members[(nth + 1) % 3].run("compaction now");
                let defrag = members[nth].client.defragment();
                let limited = async { tokio::time::timeout(Duration::from_secs(1), defrag).await };
                let _ = site.rig.runtime.block_on(limited);
            }
            Ok(site.has_failed(nth))
        })?;
        drop(members.remove(nth));
        history.write(site, &client, Load::SMALL)?;
        site.restore_power(nth)?;
        members.insert(nth, Member::on_disk(site, nth, &founders(3))?.serving(site)?);
        history.compare(site, &members[nth], Promise::Revision)?;
    }
    Ok(None)
}

/// All members lose power at once.
pub fn all_three(site: &mut Site<'_>) -> Result<Option<Check>> {
    site.begin()?;
    let (history, members) = (History::default(), start_all(site, 3)?);
    let term = term(site, &members[0])?;
    for member in &members {
        history.write(site, &member.client, MIXED)?;
        member.run("defrag")?;
    }
    unless_elected(site, (&members[0], term), move |site| {
        history.verify(site, &start_all(site, 3)?)
    })
}

/// Root runs `recover` on the directory of the service, and repeats it after an interruption.
pub fn recover(site: &mut Site<'_>) -> Result<Option<Check>> {
    let recover = |site: &Site<'_>| {
        run("raft-kv recover disk0/data --new-cluster").map(|_| site.promise(Promise::Commands, 1))
    };
    let history = lose_quorum(site)?;
    recover(site)?;
    check(move |site| {
        if site.promised(Promise::Commands) == 0 {
            recover(site)?;
        }
        history.verify(site, &[Member::on_disk(site, 0, &founders(2))?.serving(site)?])
    })
}

/// The survivor starts with `--force-new-cluster`, which stays in its flags.
pub fn force_new_cluster(site: &mut Site<'_>) -> Result<Option<Check>> {
    let start = |site: &Site<'_>| {
        Member::on_disk(site, 0, &format!("{} --force-new-cluster", founders(2)))?.serving(site)
    };
    let history = lose_quorum(site)?;
    let member = start(site)?;
    history.write(site, &member.client, Load { puts: 2, ..Load::SMALL })?;
    check(move |site| history.verify(site, &[start(site)?]))
}

/// Writes to a cluster of two, so that each member has every write, and then kills both.
fn lose_quorum(site: &mut Site<'_>) -> Result<History> {
    site.begin()?;
    let (history, other) = (History::default(), Member::at(site, 1, "scratch/m1", &founders(2))?);
    let survivor = Member::on_disk(site, 0, &founders(2))?.serving(site)?;
    history.write(site, &survivor.client, MIXED)?;
    survivor.run("defrag")?;
    history.write(site, &survivor.client, Load::SMALL)?;
    drop((survivor, other));
    site.skip_cuts();
    Ok(history)
}

fn start_all(site: &Site<'_>, count: usize) -> Result<Vec<Member>> {
    let members = (0..count).map(|nth| Member::on_disk(site, nth, &founders(count)));
    members.collect::<Result<Vec<_>>>()?.into_iter().map(|member| member.serving(site)).collect()
}

fn term(site: &Site<'_>, member: &Member) -> Result<u64> {
    let status = site.rig.runtime.block_on(member.client.status()).map_err(|it| it.to_string())?;
    require(status.leader != 0, "the cluster has no leader").map(|()| status.raft_term)
}

/// Discards a recording with an election. A cut before that could commit an entry that the
/// recorded leader has replaced, which is correct, but is not in the history.
fn unless_elected(
    site: &Site<'_>,
    (member, first_term): (&Member, u64),
    verify: impl Fn(&Site<'_>) -> Result + 'static,
) -> Result<Option<Check>> {
    if term(site, member) == Ok(first_term) { check(verify) } else { Ok(None) }
}
