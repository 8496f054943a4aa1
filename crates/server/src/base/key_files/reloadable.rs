//! A value that is built from a set of files, and replaced only by one that is valid as a whole.

use crate::base::key_files::reloader::Watched;
use crate::base::limits::KEY_FILE_BYTES_MAX;
use crate::base::logging::warnings::warn_rate_limited;
use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::watch;
use tracing::info;

/// The settings from which, together with the contents of their files, a value is built.
pub trait FromFiles: Send + Sync + 'static {
    /// The value.
    type Value: Send + Sync;

    /// Names the files in the log, such as `TLS files`.
    const WHAT: &str;

    /// Lists the files, each with the flag that names it.
    fn paths(&self) -> Vec<(String, PathBuf)>;

    /// Builds the value. `current` is the one in use, unless the member is starting.
    ///
    /// # Errors
    /// The file that cannot be used, and why.
    fn build(&self, files: &Files, current: Option<&Self::Value>) -> Result<Self::Value, String>;

    /// Lists the flags whose new files are also used alone, while the whole set is refused.
    fn separable(&self) -> Vec<&'static str> {
        Vec::new()
    }

    /// Logs what is about to go wrong with the value in use. Called periodically.
    fn warn(&self, _current: &Self::Value) {}
}

/// The contents of a set of files at one moment, by flag.
#[derive(Clone, PartialEq, Eq)]
pub struct Files(BTreeMap<String, (PathBuf, Vec<u8>)>);

impl Files {
    fn read(paths: Vec<(String, PathBuf)>) -> Result<Files, String> {
        let read = |(flag, path): (String, PathBuf)| match read_bounded(&path) {
            Ok(bytes) => Ok((flag, (path, bytes))),
            Err(error) => Err(format!("--{flag} {path:?}: cannot read the file: {error}")),
        };
        paths.into_iter().map(read).collect::<Result<_, _>>().map(Files)
    }

    /// Returns the contents of a flag's file, if the flag was given.
    pub fn bytes(&self, flag: &str) -> Option<&[u8]> {
        self.0.get(flag).map(|(_, bytes)| &bytes[..])
    }

    /// Parses the file of a flag, if the flag was given.
    ///
    /// # Errors
    /// The parser's, with the flag and the path before it.
    pub fn parse<T>(
        &self,
        flag: &str,
        parse: impl FnOnce(&[u8]) -> Result<T, String>,
    ) -> Result<Option<T>, String> {
        self.bytes(flag).map(|bytes| parse(bytes).map_err(|why| self.blame(flag, &why))).transpose()
    }

    /// Returns a message about the file of a flag.
    pub fn blame(&self, flag: &str, why: &str) -> String {
        match self.0.get(flag) {
            Some((path, _)) => format!("--{flag} {path:?}: {why}"),
            None => format!("--{flag}: {why}"),
        }
    }
}

fn read_bounded(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(KEY_FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > KEY_FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it is larger than {KEY_FILE_BYTES_MAX} bytes")));
    }
    Ok(bytes)
}

/// The current value of a set of files.
pub struct Reloadable<S: FromFiles> {
    /// The settings.
    pub settings: S,
    current: watch::Sender<Arc<S::Value>>,
    /// The files of the current value, and those of the last look. Locked by the reloader alone.
    files: Mutex<(Files, Files)>,
}

impl<S: FromFiles> Reloadable<S> {
    /// Reads the files for the first time.
    ///
    /// # Errors
    /// The file that cannot be used, and why.
    pub fn load(settings: S) -> Result<Arc<Reloadable<S>>, String> {
        let files = Files::read(settings.paths())?;
        let current = watch::Sender::new(Arc::new(settings.build(&files, None)?));
        Ok(Arc::new(Reloadable { settings, current, files: Mutex::new((files.clone(), files)) }))
    }

    /// Returns the value in use.
    pub fn current(&self) -> Arc<S::Value> {
        Arc::clone(&self.current.borrow())
    }

    /// Returns a receiver of the value in use, and of later ones.
    pub fn subscribe(&self) -> watch::Receiver<Arc<S::Value>> {
        self.current.subscribe()
    }

    /// Returns whether a new value is in use.
    fn replace_if_changed(&self, is_requested: bool) -> Result<bool, String> {
        let (used, seen) = &mut *self.files.lock().unwrap_or_else(PoisonError::into_inner);
        let mut files = used.clone();
        for path in self.settings.paths() {
            match Files::read(vec![path]) {
                Ok(one) => files.0.extend(one.0),
                Err(why) => warn_rate_limited(format!("keeping the previous {}: {why}", S::WHAT)),
            }
        }
        // The first half of a bundle that is being written would be valid too.
        let is_stable = std::mem::replace(seen, files.clone()) == files;
        if files == *used || !(is_stable || is_requested) {
            return Ok(false);
        }
        let Err(why) = self.adopt(files.clone(), used) else { return Ok(true) };
        // A revocation must not wait until another file is corrected.
        for flag in self.settings.separable() {
            let Some(new) = files.0.get(flag).filter(|new| used.0.get(flag) != Some(new)) else {
                continue;
            };
            let mut mixed = used.clone();
            mixed.0.insert(flag.to_owned(), new.clone());
            if self.adopt(mixed, used).is_ok() {
                info!(flags = flag, "reloaded {}", S::WHAT);
            }
        }
        let kept = files.0.iter().filter(|(flag, new)| used.0.get(*flag) != Some(new));
        let kept: Vec<String> = kept.map(|(flag, _)| format!("--{flag}")).collect();
        Err(format!("{why} (not in use: the new {})", kept.join(", ")))
    }

    fn adopt(&self, files: Files, used: &mut Files) -> Result<(), String> {
        let value = self.settings.build(&files, Some(&self.current()))?;
        self.current.send_replace(Arc::new(value));
        *used = files;
        Ok(())
    }
}

impl<S: FromFiles> Watched for Reloadable<S> {
    fn check(&self, is_requested: bool) {
        match self.replace_if_changed(is_requested) {
            Ok(false) => {}
            Ok(true) => {
                let flags: Vec<String> = self.settings.paths().into_iter().map(|it| it.0).collect();
                info!(flags = flags.join(","), "reloaded {}", S::WHAT);
            }
            Err(why) => {
                warn_rate_limited(format!("keeping the previous {}: {why}", S::WHAT));
            }
        }
        self.settings.warn(&self.current());
    }
}

impl<S: FromFiles> fmt::Debug for Reloadable<S> {
    /// Shows the paths only, because the files hold secrets.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(self.settings.paths()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two files that are valid when they are equal.
    struct Pair(PathBuf);

    impl FromFiles for Pair {
        type Value = Vec<u8>;
        const WHAT: &str = "pair";

        fn paths(&self) -> Vec<(String, PathBuf)> {
            ["a", "b"].map(|name| (name.to_owned(), self.0.join(name))).into()
        }

        fn build(&self, files: &Files, _: Option<&Vec<u8>>) -> Result<Vec<u8>, String> {
            let value = files.bytes("a").filter(|a| Some(*a) == files.bytes("b"));
            value.map(Vec::from).ok_or_else(|| files.blame("b", "differs"))
        }
    }

    #[test]
    fn files_take_effect_when_they_are_stable_and_valid_together() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name, text| std::fs::write(dir.path().join(name), text).unwrap();
        let missing = Reloadable::load(Pair(dir.path().into())).unwrap_err();
        assert!(missing.starts_with("--a \"") && missing.contains("cannot read"), "{missing}");
        write("a", "1");
        write("b", "1");
        let pair = Reloadable::load(Pair(dir.path().into())).unwrap();
        write("a", "2");
        assert!(
            pair.replace_if_changed(true).unwrap_err().contains("differs (not in use: the new --")
        );
        write("b", "2");
        assert_eq!((pair.replace_if_changed(false), &pair.current()[..]), (Ok(false), &b"1"[..]));
        assert_eq!((pair.replace_if_changed(false), &pair.current()[..]), (Ok(true), &b"2"[..]));
        write("a", "3");
        write("b", "3");
        assert_eq!(pair.replace_if_changed(true), Ok(true));
    }
}
