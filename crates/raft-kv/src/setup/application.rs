//! The command `setup app`.

use std::collections::BTreeMap;
use std::time::Duration;

use raft_kv_client::{Client, Error, Permission, PermissionType, prefix_range};

use super::cluster_directory::{ClusterDirectory, Renewal, folder_of};
use super::issued::Owner;
use super::plan::Plan;
use super::programs::Program;
use super::revocation::send_revocations;
use super::{bundle, issued};

/// Long enough for the first election of a cluster that has just been installed.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The arguments of `setup app`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Name of the application's user and role
    name: String,
    /// Prefix of the keys that it may read and write [default: /NAME/]
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    prefix: Option<String>,
    /// Program that uses the folder, which then has settings for it
    #[arg(long = "for", value_name = "PROGRAM")]
    program: Option<Program>,
    /// Accept a prefix that overlaps another role's keys, or a user or role with other rights
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    directory: ClusterDirectory,
}

/// The roles of a user, if that exists, and the permissions of all roles but `root`.
#[derive(Default)]
struct Rights {
    roles: Option<Vec<String>>,
    permissions: BTreeMap<String, Vec<Permission>>,
}

/// The rights that an application gets.
#[derive(Debug, PartialEq)]
enum Grant {
    Nothing,
    /// A role of its own, with this permission.
    Prefix(Permission),
    Root,
}

/// Creates the user, and only then writes its certificate. Returns a report.
pub fn run(options: &Options) -> Result<String, String> {
    let Options { name, directory, program, .. } = options;
    if name == "root" {
        return Err("root is the administrator; choose another name".to_owned());
    }
    let usual = || program.map_or_else(|| format!("/{name}/"), |it| it.prefix().to_owned());
    let prefix = options.prefix.clone().unwrap_or_else(usual);
    let (grant, right) = match program {
        Some(Program::Prometheus) if options.prefix.is_some() => {
            return Err("Prometheus reads no keys; omit --prefix".to_owned());
        }
        Some(Program::Prometheus) => {
            (Grant::Nothing, "may read the metrics, and no key".to_owned())
        }
        Some(Program::Kubernetes) => {
            (Grant::Root, "has the role root, because only that may compact".to_owned())
        }
        Some(Program::Patroni) | None => (
            Grant::of_prefix(&prefix),
            format!("may read and write the keys that begin with {prefix}"),
        ),
    };
    let plan = directory.plan()?;
    let mut files = directory.client_files(&plan, name, Renewal::Never)?;
    if let Some(file) = program.map(|it| it.file(&plan, name, &prefix)) {
        files.retain(|it| it.0 != file.0);
        files.push(file);
    }
    crate::backup::block_on(async {
        create_user(&administrator(directory, &plan)?, options, &grant).await
    })?;
    let folder = directory.dir.join(folder_of(name));
    let next = match program.map(Program::places) {
        None => format!("Give the application the folder {}.", folder.display()),
        Some((file, place)) => {
            format!(
                "Copy the folder {} into {place}, and use the settings in its {file}.",
                folder.display()
            )
        }
    };
    Ok(format!("{}\nThe user {name} {right}\n{next}\n", directory.report(&directory.issue(files)?)))
}

/// Creates a client with the administrator's certificate. Needs a runtime.
fn administrator(directory: &ClusterDirectory, plan: &Plan) -> Result<Client, String> {
    let (ca, root) = (directory.ca()?, directory.client_pair("root", Renewal::Never)?);
    bundle::client(&plan.endpoints(), &ca, &root, TIMEOUT)
}

async fn create_user(client: &Client, options: &Options, grant: &Grant) -> Result<(), String> {
    let Options { name, directory, .. } = options;
    let failed = |error: Error| {
        format!(
            "cannot create the user {name}: {error}. Check that the cluster runs and follows no \
             other; after a failover, set --dir to the new primary's directory"
        )
    };
    if !client.auth_status().await.map_err(failed)?.enabled {
        return Err("authentication has been disabled, so the certificate would have all rights; \
                    run `raft-kv auth enable` first"
            .to_owned());
    }
    let rights = Rights::read(client, name).await.map_err(failed)?;
    let has_others = rights.check(name, grant, options.force)?;
    if rights.roles.is_none() {
        require_earlier_keys_refused(directory, name).await?;
    }
    rights.complete(client, name, grant).await.map_err(failed)?;
    if has_others {
        cli::print_error(format_args!(
            "Warning: {name} keeps its other rights, including any earlier prefix. List them with \
             `raft-kv user get {name} --detail`, and remove them with `role revoke-permission` or \
             `user revoke-role`."
        ));
    }
    Ok(())
}

/// Fails if a new user would give its rights to revoked certificates that a member still accepts. Warns
/// of those that were never revoked.
async fn require_earlier_keys_refused(
    directory: &ClusterDirectory,
    name: &str,
) -> Result<(), String> {
    let ((_, lists), owner) = (directory.revocations()?, Owner::Client(name.to_owned()));
    let earlier = issued::all(directory)?.into_iter().filter(|it| it.0 == owner);
    let (revoked, valid): (Vec<_>, Vec<_>) = earlier.partition(|it| lists.has(&it.1));
    let family = if revoked.is_empty() { Vec::new() } else { directory.family()? };
    for (plan, directory) in family {
        let sent = send_revocations(&administrator(&directory, &plan)?, &directory).await;
        sent.map_err(|why| {
            format!("{name} had certificates before, and {why}, or choose another name")
        })?;
    }
    if let Some(gap) = issued::of_lost_ca(directory)? {
        cli::print_error(format_args!(
            "Warning: any earlier certificate of {name} has these rights too; {gap}."
        ));
    }
    if !valid.is_empty() {
        cli::print_error(format_args!(
            "Warning: the earlier certificates of {name} have these rights too. If a key has leaked, \
             run `raft-kv setup revoke {name}`."
        ));
    }
    Ok(())
}

impl Grant {
    fn of_prefix(prefix: &str) -> Grant {
        let (key, range_end) = prefix_range(prefix.to_owned().into());
        Grant::Prefix(Permission { perm_type: PermissionType::Readwrite.into(), key, range_end })
    }

    /// Returns the role that the user with this name gets.
    fn role<'a>(&self, name: &'a str) -> Option<&'a str> {
        match self {
            Grant::Nothing => None,
            Grant::Prefix(_) => Some(name),
            Grant::Root => Some("root"),
        }
    }
}

fn overlaps(first: &Permission, second: &Permission) -> bool {
    let has_start = |range: &Permission, other: &Permission| match &range.range_end[..] {
        [] => range.key == other.key,
        [0] => range.key <= other.key,
        _ => range.key <= other.key && other.key < range.range_end,
    };
    has_start(first, second) || has_start(second, first)
}

impl Rights {
    async fn read(client: &Client, name: &str) -> Result<Rights, Error> {
        let mut rights = Rights::default();
        if client.user_list().await?.users.iter().any(|user| user == name) {
            rights.roles = Some(client.user_get(name).await?.roles);
        }
        for role in client.role_list().await?.roles.into_iter().filter(|it| it != "root") {
            let permissions = client.role_get(&role).await?.perm;
            rights.permissions.insert(role, permissions);
        }
        Ok(rights)
    }

    /// Decides whether a user may get these rights. Returns whether it has others too.
    fn check(&self, name: &str, grant: &Grant, is_forced: bool) -> Result<bool, String> {
        let (role, mut roles) = (grant.role(name), self.roles.iter().flatten());
        let own = self
            .permissions
            .get(name)
            .filter(|_| role == Some(name))
            .map_or(&[][..], Vec::as_slice);
        let is_wanted = |it: &Permission| matches!(grant, Grant::Prefix(wanted) if wanted == it);
        let has_others =
            roles.clone().any(|it| Some(it.as_str()) != role) || !own.iter().all(is_wanted);
        let is_shared = |it: &Permission| match grant {
            Grant::Nothing => false,
            Grant::Prefix(wanted) => overlaps(it, wanted),
            Grant::Root => true,
        };
        let is_granted = own.iter().any(is_wanted) || roles.any(|it| it == "root");
        let shared =
            self.permissions.iter().find(|(_, all)| !is_granted && all.iter().any(is_shared));
        match (shared, grant) {
            _ if is_forced => Ok(has_others),
            _ if has_others => Err(format!(
                "the user or role {name} exists with other rights, which the certificate would have \
                 too; choose another name, or add --force"
            )),
            (None, _) => Ok(false),
            (Some((role, _)), Grant::Root) => Err(format!(
                "an API server needs the role root, so it could use the keys of the role {role} too; \
                 give it a cluster of its own, or add --force"
            )),
            (Some((role, _)), _) => Err(format!(
                "the prefix overlaps the keys of the role {role}; choose another --prefix, or add \
                 --force to share them"
            )),
        }
    }

    /// Makes the changes that an earlier run has not made.
    async fn complete(&self, client: &Client, name: &str, grant: &Grant) -> Result<(), Error> {
        if let Grant::Prefix(wanted) = grant {
            let present = self.permissions.get(name);
            if present.is_none() {
                client.role_add(name).await?;
            }
            if !present.is_some_and(|it| it.contains(wanted)) {
                client.role_grant_permission(name, wanted.clone()).await?;
            }
        }
        if self.roles.is_none() {
            client.user_add(name, None).await?;
        }
        if let Some(role) = grant.role(name)
            && !self.roles.iter().flatten().any(|it| it == role)
        {
            client.user_grant_role(name, role).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_keys_and_open_ranges_overlap_only_the_keys_that_they_have() {
        let range = |key: &'static str, end: &'static str| Permission {
            key: key.into(),
            range_end: end.into(),
            ..Permission::default()
        };
        for (one, other, expected) in [
            (range("b", ""), range("b", ""), true),
            (range("b", ""), range("c", "d"), false),
            (range("b", "\0"), range("c", "d"), true),
            (range("d", "\0"), range("c", "d"), false),
        ] {
            assert_eq!([overlaps(&one, &other), overlaps(&other, &one)], [expected; 2], "{one:?}");
        }
    }

    #[test]
    fn rights_beyond_the_request_and_shared_keys_need_force() {
        let (own, other) = (Grant::of_prefix("/shop/"), Grant::of_prefix("/cart/"));
        let inside = Grant::of_prefix("/cart/items/");
        for (roles, prefixes, grant, expected) in [
            (None, "", &own, Ok(())),
            (None, "cart=/cart/", &own, Ok(())),
            (None, "cart=/cart/", &inside, Err("overlaps")),
            (None, "cart=/cart/", &Grant::Nothing, Ok(())),
            (None, "", &Grant::Root, Ok(())),
            (None, "cart=/cart/", &Grant::Root, Err("cluster of its own")),
            (Some("root"), "cart=/cart/", &Grant::Root, Ok(())),
            (Some("root"), "", &own, Err("other rights")),
            (Some("shop"), "shop=/shop/ cart=/", &own, Ok(())),
            (Some("shop"), "shop=/shop/", &other, Err("other rights")),
            (Some("shop"), "shop=/shop/", &Grant::Nothing, Err("other rights")),
        ] {
            let mut rights =
                Rights { roles: roles.map(|it| vec![it.to_owned()]), ..Rights::default() };
            for (role, prefix) in prefixes.split(' ').filter_map(|it| it.split_once('=')) {
                let Grant::Prefix(permission) = Grant::of_prefix(prefix) else { unreachable!() };
                rights.permissions.insert(role.to_owned(), vec![permission]);
            }
            let decided = rights.check("shop", grant, false);
            let is_expected = match (&decided, expected) {
                (Ok(has_others), Ok(())) => !has_others,
                (Err(error), Err(part)) => error.contains(part),
                _ => false,
            };
            assert!(is_expected, "{roles:?}, {prefixes}, {grant:?}: {decided:?}");
            assert_eq!(rights.check("shop", grant, true), Ok(expected == Err("other rights")));
        }
    }
}
