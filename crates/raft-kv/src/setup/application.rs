//! The command `setup app`.

use std::time::Duration;

use raft_kv_client::{Client, Error, Permission, PermissionType, prefix_range};

use super::bundle;
use super::cluster_directory::{ClusterDirectory, Renewal, folder_of};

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
    /// Accept a prefix that overlaps another role's keys, or a user or role with other rights
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    directory: ClusterDirectory,
}

/// The roles of a user and the permissions of the role of the same name, if they exist.
struct Rights {
    roles: Option<Vec<String>>,
    permissions: Option<Vec<Permission>>,
}

/// Creates the user, and only then writes its certificate. Returns a report.
pub fn run(options: &Options) -> Result<String, String> {
    let Options { name, directory, .. } = options;
    if name == "root" {
        return Err("root is the administrator; choose another name".to_owned());
    }
    let prefix = options.prefix.clone().unwrap_or_else(|| format!("/{name}/"));
    let plan = directory.plan()?;
    let files = directory.client_files(&plan, name, Renewal::Never)?;
    let (ca, root) = (directory.ca()?, directory.client_pair("root", Renewal::Never)?);
    let has_other_rights = crate::backup::block_on(async {
        let client = bundle::client(&plan.endpoints(), &ca, &root, TIMEOUT)?;
        create_user(&client, options, &prefix).await
    })?;
    if has_other_rights {
        cli::print_error(format_args!(
            "Warning: {name} keeps its other rights, including any earlier prefix. List them with \
             `raft-kv user get {name} --detail`, and remove them with `role revoke-permission` or \
             `user revoke-role`."
        ));
    }
    Ok(format!(
        "{}\nThe user {name} may read and write the keys that begin with {prefix}\n\
         Give the application the folder {}.\n",
        directory.report(&directory.write(files)?),
        directory.dir.join(folder_of(name)).display()
    ))
}

/// Returns whether the user has rights beside the prefix.
async fn create_user(client: &Client, options: &Options, prefix: &str) -> Result<bool, String> {
    let name = &options.name;
    let failed = |error: Error| {
        format!("cannot create the user {name}: {error}; check that the cluster runs, and retry")
    };
    if !client.auth_status().await.map_err(failed)?.enabled {
        return Err("authentication has been disabled, so the certificate would have all rights; \
                    run `raft-kv auth enable` first"
            .to_owned());
    }
    let (key, range_end) = prefix_range(prefix.to_owned().into());
    let wanted = Permission { perm_type: PermissionType::Readwrite.into(), key, range_end };
    let rights = Rights::read(client, name).await.map_err(failed)?;
    let has_others = rights.roles.iter().flatten().any(|role| role != name)
        || rights.permissions.iter().flatten().any(|permission| *permission != wanted);
    if has_others && !options.force {
        return Err(format!(
            "the user or role {name} exists with other rights, which the certificate would have \
             too; choose another name, or add --force"
        ));
    }
    let is_granted = rights.permissions.iter().flatten().any(|permission| *permission == wanted);
    if !is_granted && !options.force {
        for role in client.role_list().await.map_err(failed)?.roles {
            let granted = client.role_get(&role).await.map_err(failed)?.perm;
            if role != "root" && granted.iter().any(|it| overlaps(it, &wanted)) {
                return Err(format!(
                    "the prefix {prefix:?} overlaps the keys of the role {role}; choose another \
                     --prefix, or add --force to share them"
                ));
            }
        }
    }
    rights.complete(client, name, wanted).await.map(|()| has_others).map_err(failed)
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
        let mut rights = Rights { roles: None, permissions: None };
        if client.user_list().await?.users.iter().any(|user| user == name) {
            rights.roles = Some(client.user_get(name).await?.roles);
        }
        if client.role_list().await?.roles.iter().any(|role| role == name) {
            rights.permissions = Some(client.role_get(name).await?.perm);
        }
        Ok(rights)
    }

    /// Makes the changes that an earlier run has not made.
    async fn complete(self, client: &Client, name: &str, wanted: Permission) -> Result<(), Error> {
        if self.permissions.is_none() {
            client.role_add(name).await?;
        }
        if !self.permissions.unwrap_or_default().contains(&wanted) {
            client.role_grant_permission(name, wanted).await?;
        }
        if self.roles.is_none() {
            client.user_add(name, None).await?;
        }
        if !self.roles.iter().flatten().any(|role| role == name) {
            client.user_grant_role(name, name).await?;
        }
        Ok(())
    }
}
