//! A copy of the last commit in which bugs are planted, built and checked.

use crate::Result;
use crate::bugs::{Bug, Test};
use crate::process::{run, succeed};
use crate::verdict::{self, Caught, Verdict};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{fs, io};

/// Time limit for one build or check. Only a bug that causes an endless loop should reach it.
const TIME_MAX: Duration = Duration::from_secs(600);

/// Settings of the cargo profile `planted`. Most bugs are caught within a few runs, so a fast
/// rebuild matters more than a fast simulator.
const PROFILE: [(&str, &str); 6] = [
    ("INHERITS", "release"),
    ("OPT_LEVEL", "1"),
    ("LTO", "off"),
    ("CODEGEN_UNITS", "256"),
    ("INCREMENTAL", "true"),
    ("DEBUG", "false"),
];

/// The directory `target/planted`.
pub(crate) struct WorkingCopy {
    folder: PathBuf,
    /// The sources. They persist between invocations, so that cargo rebuilds only what changed.
    tree: PathBuf,
}

impl WorkingCopy {
    /// Brings the copy up to date with the last commit.
    pub(crate) fn prepare(root: &Path) -> Result<WorkingCopy> {
        let folder = root.join("target/planted");
        let in_folder = |error: io::Error| format!("{}: {error}", folder.display());
        let [archive, head, tree, logs] =
            ["head.tar", "head", "tree", "logs"].map(|name| folder.join(name));
        if head.exists() {
            fs::remove_dir_all(&head).map_err(in_folder)?;
        }
        for path in [&head, &tree, &logs] {
            fs::create_dir_all(path).map_err(in_folder)?;
        }
        let mut git = Command::new("git");
        succeed(git.current_dir(root).args(["archive", "HEAD", "--output"]).arg(&archive))?;
        succeed(Command::new("tar").arg("-xmf").arg(&archive).arg("-C").arg(&head))?;
        make_equal(&head, &tree).map_err(in_folder)?;
        Ok(WorkingCopy { folder, tree })
    }

    /// Checks that the tests that `bugs` name pass without a patch, and saves an unpatched simulator
    /// if any bug needs it.
    pub(crate) fn check_unpatched(&self, bugs: &[Bug]) -> Result<()> {
        let log = self.log("unpatched");
        let unpatched = |why: String| format!("without any patch, {why}; see {}", log.display());
        for test in bugs.iter().filter_map(|bug| bug.test.as_ref()) {
            if !self.passes(test, &log).map_err(|why| unpatched(format!("{test}: {why}")))? {
                return Err(unpatched(format!("{test} fails")));
            }
        }
        if bugs.iter().any(|bug| bug.test.is_none()) {
            let simulator = self.build_simulator(&log).map_err(unpatched)?;
            fs::copy(&simulator, self.unpatched_simulator())
                .map_err(|error| format!("cannot copy {}: {error}", simulator.display()))?;
        }
        Ok(())
    }

    /// Applies a patch, runs its check, and reverts the patch.
    ///
    /// # Errors
    /// If the patch cannot be reverted, which would falsify all later results.
    pub(crate) fn examine(&self, bug: &Bug, runs: u64) -> Result<Verdict> {
        if let Err(why) = succeed(self.git_apply().arg(&bug.patch)) {
            return Ok(Err(format!("the patch does not apply: {why}")));
        }
        let log = self.log(&bug.name);
        let verdict = match &bug.test {
            Some(test) => self.passes(test, &log).and_then(|passes| match passes {
                true => Err(format!("{test} passes")),
                false => Ok(Caught { by: test.to_string(), seed: None }),
            }),
            None => self.simulate(runs, &log),
        };
        succeed(self.git_apply().arg("--reverse").arg(&bug.patch))?;
        Ok(verdict.map_err(|why| format!("{why}; see {}", log.display())))
    }

    fn simulate(&self, runs: u64, log: &Path) -> Verdict {
        let mut simulator = Command::new(self.build_simulator(log)?);
        simulator.args(["--seed", "1", "--runs", &runs.to_string()]);
        let caught = verdict::of_simulator(&run(&mut simulator, log, TIME_MAX)?)?;
        if let Some(seed) = caught.seed {
            let mut unpatched = Command::new(self.unpatched_simulator());
            unpatched.args(["--seed", &seed.to_string()]);
            if !run(&mut unpatched, &self.log("unpatched"), TIME_MAX)?.succeeded {
                return Err(format!("seed {seed} also fails without the patch"));
            }
        }
        Ok(caught)
    }

    /// Builds the simulator and returns its path.
    fn build_simulator(&self, log: &Path) -> Result<PathBuf> {
        let mut build = self.cargo("build", "sim");
        match run(build.args(["--bin", "sim"]), log, TIME_MAX)?.succeeded {
            true => Ok(self.folder.join("target/planted/sim")),
            false => Err("the simulator does not compile".into()),
        }
    }

    fn passes(&self, test: &Test, log: &Path) -> Result<bool> {
        let mut cargo = self.cargo("test", &test.krate);
        match test.name.contains("tests::") {
            true => cargo.arg("--lib"),
            false => cargo.args(["--test", &test.krate]),
        };
        cargo.args(["--", "--exact", &test.name]);
        cargo.envs(test.script.iter().map(|script| ("SCRIPT", script)));
        // This variable would make a script accept any output.
        cargo.env_remove("UPDATE_GOLDENFILES").env("RUST_BACKTRACE", "0");
        verdict::test_passed(&run(&mut cargo, log, TIME_MAX)?)
    }

    fn cargo(&self, command: &str, package: &str) -> Command {
        let mut cargo = Command::new("cargo");
        cargo.current_dir(&self.tree).args([command, "--profile", "planted", "--package", package]);
        cargo.envs(PROFILE.map(|(key, value)| (format!("CARGO_PROFILE_PLANTED_{key}"), value)));
        // This variable would override the profile, and CI systems often set it to 0.
        cargo.env_remove("CARGO_INCREMENTAL");
        cargo.env("CARGO_TARGET_DIR", self.folder.join("target")).env("CARGO_TERM_COLOR", "never");
        cargo
    }

    fn git_apply(&self) -> Command {
        let mut git = Command::new("git");
        // The copy is inside the checkout's repository, which git must not discover.
        git.current_dir(&self.tree).env("GIT_CEILING_DIRECTORIES", &self.folder).arg("apply");
        git
    }

    fn unpatched_simulator(&self) -> PathBuf {
        self.folder.join("unpatched-sim")
    }

    fn log(&self, name: &str) -> PathBuf {
        self.folder.join("logs").join(format!("{name}.log"))
    }
}

/// Makes the directory `to` a copy of `from`, writing only the files that differ.
fn make_equal(from: &Path, to: &Path) -> io::Result<()> {
    let entries = |folder: &Path| -> io::Result<BTreeMap<_, _>> {
        fs::read_dir(folder)?.map(|entry| entry.map(|e| (e.file_name(), e.path()))).collect()
    };
    let wanted = entries(from)?;
    for (name, path) in entries(to)? {
        match (wanted.get(&name), path.is_dir()) {
            (Some(other), folder) if other.is_dir() == folder => {}
            (_, true) => fs::remove_dir_all(path)?,
            (_, false) => fs::remove_file(path)?,
        }
    }
    for (name, path) in wanted {
        let copy = to.join(name);
        if path.is_dir() {
            fs::create_dir_all(&copy)?;
            make_equal(&path, &copy)?;
        } else if fs::read(&copy).ok() != Some(fs::read(&path)?) {
            fs::copy(&path, &copy)?;
        }
    }
    Ok(())
}
