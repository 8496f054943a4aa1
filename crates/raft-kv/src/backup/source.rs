//! Opens the archive that a command names, chooses a history, and loads a state from it.

use super::list;
use archive::{Archive, Catalog, History, Loaded, Location, Point, format_time};
use cli::Progress;
use replica::Dataset;

/// The flag that names an archive.
#[derive(Debug, clap::Args)]
pub struct ArchiveUrl {
    /// Archive to read: file:///path or s3://bucket/prefix [default: $ETCD_BACKUP_URL]
    #[arg(long, value_name = "URL", env = "ETCD_BACKUP_URL", hide_env = true)]
    backup_url: Option<String>,
}

impl ArchiveUrl {
    pub(super) fn open(&self) -> Result<Source, String> {
        let url = self.backup_url.as_deref().filter(|url| !url.is_empty());
        Source::open(url.ok_or("no archive is named; give --backup-url, or set ETCD_BACKUP_URL")?)
    }
}

/// An archive, with its URL for messages.
pub(super) struct Source {
    archive: Archive,
    location: Location,
}

impl Source {
    pub(super) fn open(url: &str) -> Result<Source, String> {
        let location =
            Location::parse(url).map_err(|why| format!("invalid --backup-url: {why}"))?;
        let archive = Archive::open(&location)
            .map_err(|error| format!("cannot open the archive: {error}; check --backup-url"))?;
        Ok(Source { archive, location })
    }

    /// Returns all histories with their contents, oldest first.
    pub(super) async fn catalogs(&self) -> Result<Vec<(String, Catalog)>, String> {
        let mut catalogs = Vec::new();
        for name in self.names().await? {
            let catalog = self.archive.history(&name).catalog().await;
            catalogs.push((name, catalog.map_err(|error| format!("{}: {error}", self.location))?));
        }
        Ok(catalogs)
    }

    /// Returns the history with this name, or else all that have a base. There is at least one.
    pub(super) async fn histories(&self, name: Option<&str>) -> Result<Vec<History>, String> {
        let mut names = self.names().await?;
        if names.is_empty() {
            return Err(self.no_history());
        }
        names.retain(|found| name.is_none_or(|name| name == found));
        if let (Some(name), []) = (name, &names[..]) {
            return Err(self.choice(&format!("the archive has no history {name:?}")).await);
        }
        let all: Vec<History> = names.iter().map(|name| self.archive.history(name)).collect();
        let mut usable = Vec::new();
        for history in &all {
            match history.has_base().await.map_err(|error| format!("{}: {error}", self.location))? {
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
    pub(super) async fn highest_revision(&self) -> Result<i64, String> {
        let catalogs = self.catalogs().await?;
        let ends = catalogs.iter().filter_map(|(_, catalog)| catalog.ranges.last());
        Ok(ends.map(|range| range.last.revision.0).max().unwrap_or(0))
    }

    pub(super) fn no_history(&self) -> String {
        format!("{} has no history; check that it is the members' --backup-url", self.location)
    }

    /// Recomputes a state of the named or only history, and reports it on standard error.
    pub(super) async fn load(&self, name: Option<&str>, point: Point) -> Result<Dataset, String> {
        let [history] = &self.histories(name).await?[..] else {
            return Err(self.choice("the archive has several histories").await);
        };
        let loaded = history.load(point, &mut show_progress()).await;
        let Loaded { dataset, range, is_newest, warnings } = loaded.map_err(|error| {
            format!("{error}; `raft-kv backup list` shows the ranges of each history, and --history chooses one")
        })?;
        for warning in warnings {
            cli::print_error(format_args!("Warning: {warning}; an older base was used instead."));
        }
        let (revision, name) = (dataset.store.revision(), history.name());
        cli::print_error(format_args!("Read revision {revision} of the history {name}."));
        match point {
            Point::Time(second) if is_newest && second > range.last.second => {
                cli::print_error(format_args!(
                    "Warning: the archive ends at {}, before the requested time {}. If the cluster \
                     had writes in between, they are missing.",
                    range.last,
                    format_time(second)
                ));
            }
            Point::Latest => cli::print_error(format_args!(
                "The archive ends at {}.",
                format_time(range.last.second)
            )),
            Point::Time(_) | Point::Revision(_) => {}
        }
        Ok(dataset)
    }

    async fn names(&self) -> Result<Vec<String>, String> {
        self.archive.histories().await.map_err(|error| format!("{}: {error}", self.location))
    }

    /// Returns an error that lists the values of `--history`.
    async fn choice(&self, cause: &str) -> String {
        let listed = self.catalogs().await.map_or_else(|error| error, |all| list::as_text(&all));
        format!("{cause}; choose one with --history:\n{}", listed.trim_end())
    }
}

/// Returns a function that shows the steps of loading or verifying a history.
pub(super) fn show_progress() -> impl FnMut(&'static str, u64, u64) {
    let mut progress = Progress::without_size("");
    move |step, done, total| {
        progress.rename(step);
        progress.set(done, total);
    }
}
