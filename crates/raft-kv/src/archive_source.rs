//! Opens the archive that a command names, chooses a history, and loads a state from it.

use archive::{Archive, Catalog, History, Keys, Loaded, Location, Point, Query, Range, cluster_of};
use cli::{Moment, Progress};
use replica::{Dataset, Member};
use std::ffi::OsString;
use std::io;
use std::path::Path;
use std::time::UNIX_EPOCH;
use store::Revision;

/// The flags that name an archive.
#[derive(Debug, clap::Args)]
pub struct ArchiveFlags {
    /// Archive to read: file:///path or s3://bucket/prefix [default: $ETCD_BACKUP_URL or $RAFTKV_BACKUP_URL]
    #[arg(long, value_name = "URL", env = "ETCD_BACKUP_URL", hide_env = true)]
    backup_url: Option<String>,
    /// File with the keys of an encrypted archive [default: $ETCD_BACKUP_KEY_FILE or $RAFTKV_BACKUP_KEY_FILE]
    #[arg(long, value_name = "FILE", env = "ETCD_BACKUP_KEY_FILE", hide_env = true)]
    backup_key_file: Option<OsString>,
}

/// The flags that name a state in an archive.
#[derive(Debug, clap::Args)]
pub struct StateFlags {
    #[command(flatten)]
    pub archive: ArchiveFlags,
    /// Archive history to read, as `backup list` names it; needed if several had begun by the
    /// chosen time
    #[arg(long, value_name = "NAME")]
    history: Option<String>,
    /// Use the state at a time, such as `14:03`, `yesterday 23:50`, `10 minutes ago` or RFC 3339
    #[arg(long, value_name = "TIME", value_parser = cli::parse_time)]
    to_time: Option<u64>,
    /// Use the last state that has this revision
    #[arg(long, value_name = "REVISION", conflicts_with = "to_time",
        value_parser = clap::value_parser!(i64).range(1..))]
    to_revision: Option<i64>,
    /// Read an archive history to which two copies of a cluster have written; the state may be
    /// that of either copy
    #[arg(long)]
    after_fork: bool,
}

/// An archive, with its URL for messages.
pub struct Source {
    archive: Archive,
    location: Location,
    has_key: bool,
}

/// A history of an archive.
pub struct Listed {
    pub name: String,
    pub catalog: Catalog,
    /// The identity and the members in its newest base. They are unknown without its key.
    pub identity: u64,
    pub members: Vec<Member>,
}

impl ArchiveFlags {
    /// Names an archive that is only listed, which needs no key.
    pub fn of(url: String) -> ArchiveFlags {
        ArchiveFlags { backup_url: Some(url), backup_key_file: None }
    }

    pub fn open(&self) -> Result<Source, String> {
        let url =
            self.url().ok_or("no archive is named; give --backup-url, or set ETCD_BACKUP_URL")?;
        let key_file = cli::or_variable(self.backup_key_file.as_ref(), cli::BACKUP_KEY_FILE);
        Source::open(&url.to_string_lossy(), key_file.as_deref().map(Path::new))
    }

    /// Returns the highest revision in the archive; 0 if none is named.
    ///
    /// # Errors
    /// When it cannot be listed at once, because a restore from a file must not wait for it. Also
    /// when it is empty although it `was_used`.
    pub async fn highest_revision(&self, was_used: bool) -> Result<i64, String> {
        let Some(url) = self.url() else { return Ok(0) };
        let location = parse_location(&url.to_string_lossy())?;
        let highest = Archive::highest_revision_at(location.clone(), was_used, warn_of_retry).await;
        highest.map_err(|error| format!("{location}: {error}"))
    }

    fn url(&self) -> Option<OsString> {
        cli::or_variable(self.backup_url.as_ref(), cli::BACKUP_URL)
    }
}

impl StateFlags {
    pub async fn load(&self, source: &Source) -> Result<Loaded, String> {
        let revision = self.to_revision.map(|revision| Point::Revision(Revision(revision)));
        let point = self.to_time.map(Point::Time).or(revision).unwrap_or(Point::Latest);
        source.load(self.history.as_deref(), point, self.after_fork).await.map_err(|error| {
            match self.to_revision.and_then(|it| Moment::Revision(it).unix_time_hint()) {
                Some(hint) => format!("{error}. {hint}"),
                None => error,
            }
        })
    }
}

impl Source {
    pub fn open(url: &str, key_file: Option<&Path>) -> Result<Source, String> {
        let location = parse_location(url)?;
        let keys = key_file.map(Keys::read).transpose()?.unwrap_or_default();
        let archive = Archive::open(&location)
            .map_err(|error| format!("cannot open the archive: {error}; check --backup-url, and that you may read the archive"))?
            .with_keys(keys)
            .with_retries(warn_of_retry);
        Ok(Source { archive, location, has_key: key_file.is_some() })
    }

    /// Lets the states that are loaded keep their long values in this directory.
    pub fn with_scratch(self, directory: &Path) -> Source {
        Source { archive: self.archive.with_cache(server::scratch_cache(directory)), ..self }
    }

    /// Returns all histories with their contents, oldest first.
    pub async fn catalogs(&self) -> Result<Vec<Listed>, String> {
        let mut catalogs = Vec::new();
        for history in self.all().await? {
            let catalog = self.located(history.catalog(&mut show_progress()).await)?;
            let (ancestry, members) = history.authors().await.unwrap_or_default();
            catalogs.push(Listed {
                name: history.name().to_owned(),
                catalog,
                identity: ancestry.id(),
                members,
            });
        }
        Ok(catalogs)
    }

    /// Returns the history with this name, or else all that have a base. There is at least one.
    pub async fn histories(&self, name: Option<&str>) -> Result<Vec<History>, String> {
        let mut all = self.all().await?;
        if all.is_empty() {
            return Err(self.no_history());
        }
        all.retain(|found| name.is_none_or(|name| name == found.name()));
        if let (Some(name), []) = (name, &all[..]) {
            return Err(self.choice(&format!("the archive has no history {name:?}")).await);
        }
        let mut usable = Vec::new();
        for history in &all {
            match self.located(history.has_base().await)? {
                true => usable.push(history.clone()),
                false => cli::print_error(format_args!(
                    "Warning: the history {} has no base yet.",
                    history.name()
                )),
            }
        }
        Ok(if usable.is_empty() { all } else { usable })
    }

    /// Returns the highest revision of any history.
    pub async fn highest_revision(&self) -> Result<i64, String> {
        self.located(self.archive.highest_revision().await)
    }

    /// Returns whether a state lacks authentication, although its cluster has it in the newest state of
    /// the archive that can be read.
    pub async fn has_added_auth(&self, Dataset { auth, ancestry, .. }: &Dataset) -> bool {
        if auth.is_enabled() {
            return false;
        }
        for history in self.all().await.unwrap_or_default().iter().rev() {
            let Some((later, _)) = history.authors().await else { continue };
            if ancestry.id() == 0 || later.id() == 0 || later.includes(ancestry.id(), 0) {
                // A corrupt end may hide the change.
                return history
                    .ends_with_auth()
                    .await
                    .unwrap_or(auth.user_names().next().is_some());
            }
        }
        false
    }

    pub fn no_history(&self) -> String {
        format!("{} has no history; check that it is the members' --backup-url", self.location)
    }

    /// Recomputes a state of the named or only history, and reports it on standard error.
    pub async fn load(
        &self,
        name: Option<&str>,
        point: Point,
        is_after_fork: bool,
    ) -> Result<Loaded, String> {
        let histories = self.histories(name).await?;
        let history = &histories[0];
        for later in &histories[1..] {
            if !self.is_restored_after(later, history, point).await? {
                return Err(self.choice("the archive has several histories").await);
            }
        }
        let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let loaded = history.load(Query { point, now, is_after_fork }, &mut show_progress()).await;
        let mut loaded = loaded.map_err(|error| match error.kind() {
            io::ErrorKind::InvalidInput => format!("{error}; `raft-kv backup list` shows the ranges of each history, and --history chooses one"),
            io::ErrorKind::InvalidData | io::ErrorKind::NotFound => format!("{error}; `raft-kv backup verify` shows the revisions that need the object"),
            _ => error.to_string(),
        })?;
        loaded.dataset.needs_backup_key = self.has_key;
        // The restored cluster may have run without a backup at that time.
        if loaded.is_open && histories.len() > 1 {
            return Err(self.choice("the archive has several histories").await);
        }
        self.warn_if_left(history).await;
        if let Some(first) = loaded.lost.first() {
            let count = loaded.lost.len();
            cli::print_error(format_args!(
                "Warning: the cluster had lost {count} values of this state; {first}."
            ));
        }
        for warning in &loaded.warnings {
            cli::print_error(format_args!("Warning: {warning}."));
        }
        let (revision, name) = (loaded.dataset.store.revision(), history.name());
        cli::print_error(format_args!("Read revision {revision} of the history {name}."));
        if point == Point::Latest {
            cli::print_error(format_args!(
                "The archive ends at {}.",
                archive::format_time(loaded.second)
            ));
        }
        Ok(loaded)
    }

    /// Returns whether a history is that of the first one's cluster after a later restore. A history
    /// that merely ends before a time is not ruled out, because its cluster may have been quiet.
    async fn is_restored_after(
        &self,
        later: &History,
        first: &History,
        point: Point,
    ) -> Result<bool, String> {
        Ok(matches!(point, Point::Time(second) if later.began_after(second))
            && descends_from(later, first).await
            && !self.located(later.replaces_another().await)?)
    }

    /// Warns if a copy may have continued a history without a recorded fork.
    async fn warn_if_left(&self, history: &History) {
        for other in self.all().await.unwrap_or_default() {
            if other.name() > history.name()
                && other.replaces_another().await.unwrap_or(false)
                && descends_from(&other, history).await
            {
                cli::print_error(format_args!(
                    "Warning: a cluster with the same id could not continue its history, and began {}. \
                     If a copy of the cluster has run, either history may have the copy's writes.",
                    other.name()
                ));
            }
        }
    }

    async fn all(&self) -> Result<Vec<History>, String> {
        let names = self.located(self.archive.histories().await)?;
        Ok(names.iter().map(|name| self.archive.history(name)).collect())
    }

    fn located<T>(&self, result: io::Result<T>) -> Result<T, String> {
        result.map_err(|error| format!("{}: {error}", self.location))
    }

    /// Returns an error that lists the values of `--history`.
    async fn choice(&self, cause: &str) -> String {
        let listed = self.catalogs().await.map_or_else(|error| error, |all| as_text(&all));
        format!("{cause}; choose one with --history:\n{}", listed.trim_end())
    }
}

fn parse_location(url: &str) -> Result<Location, String> {
    Location::parse(url).map_err(|why| format!("invalid --backup-url: {why}"))
}

fn warn_of_retry(error: &io::Error) {
    cli::print_error(format_args!("Warning: {error}; retrying for up to 5 minutes."));
}

/// Returns whether a history's data comes from an earlier one. Without identities, equal cluster ids count.
async fn descends_from(later: &History, earlier: &History) -> bool {
    match (later.authors().await, earlier.authors().await) {
        (Some((later, _)), Some((earlier, _))) if later.has_ancestors() && earlier.id() != 0 => {
            later.includes(earlier.id(), 0) || later.includes(earlier.founding(), 0)
        }
        _ => cluster_of(later.name()) == cluster_of(earlier.name()),
    }
}

/// Returns a function that shows the steps of loading or verifying a history.
pub fn show_progress() -> impl FnMut(&'static str, u64, u64) {
    let mut progress = Progress::without_size("");
    move |step, done, total| {
        progress.rename(step);
        progress.set(done, total);
    }
}

/// Returns a line for each history, followed by lines for its members, its ranges and its gaps.
pub fn as_text(catalogs: &[Listed]) -> String {
    let mut lines = Vec::new();
    for Listed { name, catalog: catalog @ Catalog { ranges, gaps, bytes, .. }, members, .. } in
        catalogs
    {
        let size = cli::format_size(i64::try_from(*bytes).unwrap_or(i64::MAX));
        lines.push(format!("history {name}, {size}\n"));
        let members = Vec::from_iter(
            members.iter().map(|it| format!("{} ({})", it.name, it.peer_urls.join(","))),
        );
        if !members.is_empty() {
            lines.push(format!("  written by {}\n", quoting::one_line(&members.join(", "))));
        }
        if catalog.lacks_beginning() {
            lines.push(
                "  the cluster's earlier states are in another history, or are lost\n".to_owned(),
            );
        }
        if ranges.is_empty() {
            lines.push("  nothing can be restored, because no base is complete\n".to_owned());
        }
        for Range { first, last } in ranges {
            lines.push(format!("  {first} to {last}\n"));
            let following = gaps.iter().filter(|gap| gap.after == *last);
            lines.extend(following.map(|gap| format!("  {gap}\n")));
        }
    }
    lines.concat()
}
