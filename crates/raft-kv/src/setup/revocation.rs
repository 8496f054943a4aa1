//! The command `setup revoke`.

use std::fs;

use raft_kv_client::{Client, Error};

use super::application::administrator;
use super::cluster_directory::{ClusterDirectory, Renewal, folder_of};
use super::files::{cannot_write, with_sections_of};
use super::issued::{self, Issued};
use super::plan::Plan;
use super::settings::REVOKED;
use crate::cert::revocation_list;

/// The arguments of `setup revoke`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
An application loses its user and all its certificates, and so does a replaced member. A present
member and root keep the certificate in the directory, so run `setup renew --force` first to replace it.")]
pub struct Options {
    /// Application, member or root; write client-NAME or member-NAME if both have the name
    name: String,
    /// Keep the application's user and latest certificate, and revoke only the earlier ones
    #[arg(long)]
    keep_latest: bool,
    #[command(flatten)]
    directory: ClusterDirectory,
}

/// The effect of a revocation.
#[derive(Debug, PartialEq)]
struct Effect {
    /// As in [`Issued`].
    owner: String,
    /// Whether the owner loses its files in the directory, and an application its user.
    is_removed: bool,
    serials: Vec<Vec<u8>>,
}

/// Changes the directories of a pair, and then the running cluster. Returns a report.
pub fn run(options: &Options) -> Result<String, String> {
    let pair = options.directory.family()?;
    let (mut all, mut present) = (Issued::new(), Issued::new());
    for (nth, (_, directory)) in pair.iter().enumerate() {
        // The clusters share their users, but two members may have one name.
        let counts = |(owner, _): &(String, Vec<u8>)| nth == 0 || owner.starts_with("client-");
        all.extend(issued::all(directory)?.into_iter().filter(counts));
        present.extend(issued::present(directory)?.into_iter().filter(counts));
    }
    let mut gap = None;
    for (plan, directory) in &pair {
        directory.check(plan).map_err(|why| format!("nothing was revoked, because {why}"))?;
        gap = gap.or(issued::of_lost_ca(directory)?);
    }
    let effect = decide(options, &pair[0].0, &all, &present).map_err(|why| {
        gap.map_or(why.clone(), |gap| {
            format!("{why}. The {gap}. `raft-kv user delete` ends a user's access to keys")
        })
    })?;
    let mut report = String::new();
    for (nth, (plan, directory)) in pair.iter().enumerate() {
        report += &apply(&effect, directory, plan, nth == 0)?;
    }
    let name = &options.name;
    report += &format!("\nRevoked certificates of {name}: {}.", effect.serials.len());
    match (effect.owner.strip_prefix("client-"), effect.is_removed) {
        (Some(user), true) => {
            delete_user(&pair, user)?;
            report += " Its user is deleted, so it has no access to any key.";
        }
        (None, false) => {
            report += " It keeps its latest one, because cluster.json lists it.\nIf it was removed, drop \
                       it with `raft-kv setup cluster --force`, and repeat this command.";
        }
        (Some(_), false) => report += " It keeps its latest one.",
        (None, true) => {}
    }
    report += "\nInstall all bundles with `raft-kv setup install --force BUNDLE`. The members then \
               refuse these\ncertificates, also on open connections. `raft-kv status` fails until then.\n";
    let Some(gap) = gap else { return Ok(report) };
    crate::backup::print(report)?;
    Err(format!("{name} may have further certificates: {gap}"))
}

fn decide(
    options: &Options,
    plan: &Plan,
    all: &Issued,
    present: &Issued,
) -> Result<Effect, String> {
    let name = &options.name;
    let known = |owner: &String| all.iter().any(|it| it.0 == *owner);
    let mut owners = Vec::from_iter(
        ["client", "member"].map(|it| format!("{it}-{name}")).into_iter().filter(known),
    );
    if owners.is_empty() {
        owners.extend(Some(name.clone()).filter(known));
    }
    let owner = match &owners[..] {
        [owner] => owner.clone(),
        [] => {
            return Err(format!(
                "the directory knows no certificate of {name}; check the name and --dir"
            ));
        }
        _ => {
            return Err(format!(
                "{name} is an application and a member; write {}",
                owners.join(" or ")
            ));
        }
    };
    let is_removed = match owner.strip_prefix("member-") {
        Some(name) => plan.members.iter().all(|it| it.name != name),
        None => owner != "client-root" && !options.keep_latest,
    };
    let revoked = all.iter().filter(|it| it.0 == owner && (is_removed || !present.contains(it)));
    let serials = Vec::from_iter(revoked.map(|it| it.1.clone()));
    if serials.is_empty() {
        return Err(format!(
            "{name} has only the certificate that is in use. Replace a lost member with `raft-kv \
             setup member --replace` first, or a leaked key with `raft-kv setup renew --force`"
        ));
    }
    Ok(Effect { owner, is_removed, serials })
}

/// Changes one directory. A repeated command completes an interrupted one.
fn apply(
    effect: &Effect,
    directory: &ClusterDirectory,
    plan: &Plan,
    is_own: bool,
) -> Result<String, String> {
    issued::record(directory)?;
    let (text, lists) = directory.revocations()?;
    let new = Vec::from_iter(effect.serials.iter().filter(|it| !lists.has(it)).cloned());
    if effect.is_removed {
        let (removed, path) = match effect.owner.split_once('-') {
            Some(("client", user)) => {
                let path = directory.dir.join(folder_of(user));
                (path.exists().then(|| fs::remove_dir_all(&path)), path)
            }
            other => {
                let path = directory.dir.join(format!("{}.bundle", other.unwrap_or_default().1));
                ((is_own && path.exists()).then(|| fs::remove_file(&path)), path)
            }
        };
        removed.transpose().map_err(|error| cannot_write(&path, &error))?;
    }
    if !new.is_empty() {
        directory
            .write(vec![(REVOKED.into(), with_sections_of(&text, &revocation_list(&new)?))])?;
    }
    directory.update(plan, Renewal::Never)
}

/// Deletes a user at each cluster that accepts the change, because one may be a detached copy.
fn delete_user(pair: &[(Plan, ClusterDirectory)], user: &str) -> Result<(), String> {
    let mut errors = Vec::new();
    for (plan, directory) in pair {
        let deleted = crate::backup::block_on(async {
            delete_with_role(&administrator(directory, plan)?, user)
                .await
                .map_err(|it| it.to_string())
        });
        errors.extend(deleted.err());
    }
    if errors.len() < pair.len() {
        return Ok(());
    }
    Err(format!(
        "the bundles have the revocation, but the user {user} could not be deleted: {}. Install the \
         bundles, and repeat this command once the cluster accepts writes",
        errors.join("; ")
    ))
}

/// Also deletes the role of the same name, unless another user has it.
async fn delete_with_role(client: &Client, name: &str) -> Result<(), Error> {
    let mut is_shared = false;
    for user in client.user_list().await?.users {
        if user == name {
            client.user_delete(name).await?;
        } else {
            is_shared |= client.user_get(&user).await?.roles.iter().any(|it| it == name);
        }
    }
    if !is_shared && client.role_list().await?.roles.iter().any(|it| it == name) {
        client.role_delete(name).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::setup::plan::Member;

    #[test]
    fn only_removed_owners_lose_their_latest_certificate() {
        let issued = |text: &str| -> Issued {
            let entry =
                |it: &str| it.split_once(':').map(|(owner, n)| (owner.to_owned(), n.into()));
            text.split(' ').filter_map(entry).collect()
        };
        let present =
            "client-root:1 client-shop:2 member-m1:3 member-m2:4 member-lost:5 client-m2:6";
        let all = issued(&format!("{present} client-root:7 client-shop:8 member-m1:9"));
        let members = ["m1=a", "m2=b"].map(|it| Member::parse(it).unwrap());
        let plan = Plan::new(members.into(), None, String::new()).unwrap();
        for (name, keep_latest, expected) in [
            ("shop", false, Ok((true, "28"))),
            ("shop", true, Ok((false, "8"))),
            ("root", false, Ok((false, "7"))),
            ("m1", false, Ok((false, "9"))),
            ("lost", false, Ok((true, "5"))),
            ("client-m2", false, Ok((true, "6"))),
            ("member-m2", false, Err("in use")),
            ("m2", false, Err("client-m2 or member-m2")),
            ("typo", false, Err("no certificate")),
        ] {
            let directory = ClusterDirectory { dir: "unused".into() };
            let options = Options { name: name.to_owned(), keep_latest, directory };
            match (decide(&options, &plan, &all, &issued(present)), expected) {
                (Ok(it), Ok((is_removed, serials))) => {
                    assert_eq!(
                        (it.is_removed, it.serials.concat()),
                        (is_removed, serials.into()),
                        "{name}"
                    );
                }
                (Err(error), Err(part)) => assert!(error.contains(part), "{error}"),
                (decided, _) => panic!("{name}: {decided:?}"),
            }
        }
    }
}
