//! Scenarios of commands. Their results appear whole or not at all, and are durable at exit 0.

use super::{Check, check};
use crate::history::{History, Load};
use crate::member::{Member, address, connect, identity};
use crate::shell::{AS_SERVICE, HOME, Result, require, run};
use crate::site::{Promise, Site};
use raft_kv_client::{Options, Tls};

const INSTALL: &str = "setup install disk0/admin/m0.bundle --root disk0/root";
const FOLDER: &str = "disk0/root/etc/raft-kv/member";

/// Root restores a snapshot for the service.
pub fn snapshot_restore(site: &mut Site<'_>) -> Result<Option<Check>> {
    restore(site, "snapshot restore source/snapshot --bump-revision=0")
}

/// Root restores an archive for the service.
pub fn backup_restore(site: &mut Site<'_>) -> Result<Option<Check>> {
    restore(
        site,
        &format!("backup restore --backup-url=file://{HOME}/source/archive --bump-revision=0"),
    )
}

/// Commands create and replace single files, and add keys with their certificates to a directory.
pub fn files(site: &mut Site<'_>) -> Result<Option<Check>> {
    let list = || {
        run("cd disk0; for file in key snapshot export new/certs/*.crt new/certs/*.key; do
            [ ! -e $file ] || echo $(stat -L -c '%a %u' $file) $(sha256sum $file)
        done")
    };
    let (history, member) = start_source(site)?;
    site.begin()?;
    let endpoint = format!("--endpoints={}", address(1));
    let mut states = vec![list()?];
    for words in [
        "backup keygen disk0/key",
        &format!("{endpoint} snapshot save disk0/snapshot"),
        &format!("{endpoint} export a --output disk0/export"),
        &format!("backup export disk0/snapshot --backup-url=file://{HOME}/source/archive"),
        &format!("{endpoint} snapshot save disk0/snapshot"),
        "cert --dir disk0/new/certs --member m0",
        "cert --dir disk0/new/certs --member m1 --client alice",
    ] {
        history.write(site, &member.client, Load { puts: 1, ..Load::SMALL })?;
        command(site, words, states.len() as i64)?;
        states.push(list()?);
    }
    check(move |site| {
        let (found, promised) = (list()?, site.promised(Promise::Commands) as usize);
        let why = format!("after {promised} commands, the files are:\n{found}");
        require(states[promised..].contains(&found), why)
    })
}

/// `setup cluster` and `setup install --new`, which are repeated after an interruption.
pub fn setup(site: &mut Site<'_>) -> Result<Option<Check>> {
    site.begin()?;
    install(site)?;
    check(|site| {
        install(site)?;
        History::default().verify(site, &[start_installed(site)?])
    })
}

/// New certificates replace those of the administrator and of a member, which needs no operator.
pub fn renewal(site: &mut Site<'_>) -> Result<Option<Check>> {
    let certificate = || run(&format!("cat {FOLDER}/member.crt"));
    site.begin()?;
    install(site)?;
    let (history, member) = (History::default(), start_installed(site)?);
    history.write(site, &member.client, Load::SMALL)?;
    member.stop()?;
    site.skip_cuts();
    command(site, "setup renew --force --dir disk0/admin", 3)?;
    command(site, &format!("{INSTALL} --force"), 4)?;
    let renewed = certificate()?;
    check(move |site| {
        let is_kept = site.promised(Promise::Commands) < 4 || certificate()? == renewed;
        require(is_kept, "the installed certificate is the old one")?;
        history.verify(site, &[start_installed(site)?])?;
        // Repeating the command must clean up.
        run(&format!("{AS_SERVICE} raft-kv {INSTALL} --force"))?;
        require(run(&format!("find {FOLDER} -mindepth 1 ! -type f"))?.is_empty(), "links are left")
    })
}

fn restore(site: &mut Site<'_>, words: &str) -> Result<Option<Check>> {
    let (history, source) = start_source(site)?;
    source.run("snapshot save source/snapshot")?;
    source.stop()?;
    // An existing folder may be a mount point, so its files are published in another way.
    run(if site.random.one_in(2) { "mkdir disk0/data" } else { "mkdir -p disk0/data/member" })?;
    site.begin()?;
    let script = format!("raft-kv {words} {}", identity(0, "disk0/data"));
    let restore = move |site: &Site<'_>| run(&script).map(|_| site.promise(Promise::Commands, 1));
    restore(site)?;
    check(move |site| {
        // A directory without a trace of the restore would rightly found an empty cluster.
        if !run("find disk0/data -mindepth 1 ! -name member ! -name LOCK")?.is_empty() {
            let mut member = Member::on_disk(site, 0, "")?;
            let Some(status) = member.serves_or_exits(site)? else {
                return history.verify(site, &[member]);
            };
            require(status.code() == Some(1), format!("the member has ended with {status}"))?;
            run("grep -q 'is running or was interrupted' scratch/m0.log")?;
            require(run("raft-kv doctor disk0/data").is_err(), "doctor calls the files intact")?;
        }
        require(site.promised(Promise::Commands) == 0, "the restore has not lasted")?;
        restore(site)?;
        history.verify(site, &[Member::on_disk(site, 0, "")?.serving(site)?])
    })
}

/// Starts a member with data and an archive in `source`, which has no power cut.
fn start_source(site: &mut Site<'_>) -> Result<(History, Member)> {
    run("rm -rf source; mkdir -m 777 source")?;
    let url = format!("--backup-url=file://{HOME}/source/archive --backup-unencrypted");
    let (history, member) = (History::default(), Member::at(site, 1, "source/data", &url)?);
    let member = member.serving(site)?;
    history.write(site, &member.client, Load { lens: &[50, 40_000], ..Load::SMALL })?;
    member.run("backup now")?;
    Ok((history, member))
}

/// Runs those commands of an installation that have not exited with 0.
fn install(site: &Site<'_>) -> Result {
    let cluster = format!("setup cluster m0={} --no-backup --dir disk0/admin", address(0));
    let steps = (1..).zip([cluster, format!("{INSTALL} --new")]);
    let done = site.promised(Promise::Commands) as usize;
    steps.skip(done).try_for_each(|(nth, words)| command(site, &words, nth))
}

/// Starts the installed member, with a client that has the administrator's certificate.
fn start_installed(site: &Site<'_>) -> Result<Member> {
    let read = |name: &str| run(&format!("cat disk0/admin/admin/{name}"));
    let tls =
        Tls::new().ca_pem(read("ca.crt")?).identity_pem(read("client.crt")?, read("client.key")?);
    let client = connect(site, &[0], Options::default().tls(tls))?;
    let script = format!("set -a; . {FOLDER}/member.env; . {FOLDER}/join.env");
    Member::spawn(0, (&script, ""), client)?.serving(site)
}

fn command(site: &Site<'_>, words: &str, number: i64) -> Result {
    run(&format!("{AS_SERVICE} raft-kv {words}")).map(|_| site.promise(Promise::Commands, number))
}
