//! Cuts the power under the real binary, on real file systems. See `docs/internals/testing.md`.
//!
//! A scenario runs once, while its disks record every write and flush. A cut is an image of those
//! disks at one moment, on which the scenario's check then runs. Needs Linux and root.

mod device;
mod history;
mod image;
mod journal;
mod member;
mod scenarios;
mod shell;
mod site;

use clap::Parser as _;
use scenarios::{Check, SCENARIOS, Scenario};
use shell::{HOME, Result, run};
use site::{FileSystem, Recording, Rig};
use splitmix64::SplitMix64;
use std::collections::BTreeMap;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Instant;
use std::{env, fs, io};

/// The exit status if a check fails after a cut. Any other failure has 2.
const WRONG: u8 = 1;
/// The variable that is set once this program runs in its own namespaces.
const CONFINED: &str = "RAFT_KV_POWER_IS_CONFINED";
/// One of this many recoveries is cut in turn.
const RECUT_ONE_IN: u64 = 4;

/// Exits with 1 if a check fails after a cut, and with 2 after any other failure.
#[derive(clap::Parser)]
struct Options {
    /// The raft-kv binary
    binary: PathBuf,
    file_system: FileSystem,
    /// Repeat the scenarios until there were this many cuts; each runs at least once
    #[arg(long, default_value_t = 1)]
    cuts: usize,
    /// Decides the load and the cuts; the timing remains the machine's
    #[arg(long, env = "RAFT_KV_SEED", default_value_t = 1)]
    seed: u64,
    /// Run only these scenarios
    #[arg(long, value_delimiter = ',', value_parser = SCENARIOS.map(|it| it.name))]
    only: Vec<String>,
    /// Further options of mount, such as nobarrier
    #[arg(long, default_value = "defaults")]
    mount_options: String,
    /// Remove this system call from the binary: strace reports success without running it
    #[arg(long, value_parser = ["fsync", "fdatasync"])]
    without: Option<String>,
    /// Directory for the images of a failed cut
    #[arg(long, default_value = "target/power")]
    keep: PathBuf,
}

enum Failure {
    Wrong(String),
    Other(String),
}

struct Search<'a> {
    rig: &'a Rig,
    keep: &'a Path,
    random: SplitMix64,
}

fn main() -> ExitCode {
    let options = Options::parse();
    if env::var_os(CONFINED).is_none() {
        // The end of this process then removes all its mounts, loop devices and processes.
        let mut unshare = Command::new("unshare");
        unshare.args(["--mount", "--net", "--pid", "--mount-proc", "--kill-child"]);
        // The first process of a namespace would ignore Ctrl-C.
        unshare.args(["sh", "-c", "\"$@\"; exit", "sh"]).env(CONFINED, "1");
        eprintln!("cannot run unshare: {}", unshare.args(env::args_os()).exec());
        return ExitCode::from(2);
    }
    let name = format!("{:?}", options.file_system).to_lowercase();
    println!("{name}: seed {}", options.seed);
    let (status, why) = match search(&options, &name) {
        Ok(()) => return ExitCode::SUCCESS,
        Err(Failure::Wrong(why)) => (WRONG, format!("WRONG: {why}")),
        Err(Failure::Other(why)) => (2, format!("FAILED: {why}")),
    };
    let logs = run(&format!("tail -v -n 15 {HOME}/scratch/*.log || true")).unwrap_or_default();
    println!("{logs}{name}, seed {}: {why}", options.seed);
    ExitCode::from(status)
}

fn search(options: &Options, name: &str) -> std::result::Result<(), Failure> {
    let failed = |error: io::Error| format!("cannot set up the devices: {error}");
    let keep = std::path::absolute(options.keep.join(name)).map_err(failed)?;
    enter_home(options)?;
    let rig = Rig {
        device: device::Device::default(),
        file_system: options.file_system,
        mount_options: options.mount_options.clone(),
        runtime: tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(failed)?,
    };
    let _session = rig.device.mount(&Path::new(HOME).join("devices")).map_err(failed)?;
    let mut search = Search { rig: &rig, keep: &keep, random: SplitMix64::new(options.seed) };
    let is_chosen =
        |it: &&Scenario| options.only.is_empty() || options.only.contains(&it.name.into());
    let (began, mut counts) = (Instant::now(), BTreeMap::<&str, usize>::new());
    for scenario in SCENARIOS.iter().cycle().filter(is_chosen) {
        let is_covered = counts.contains_key(scenario.name) && !counts.values().any(|it| *it == 0);
        if is_covered && counts.values().sum::<usize>() >= options.cuts {
            break;
        }
        // The kernel would log errors for disks that vanish while they are mounted.
        let cuts = search.run(scenario).inspect_err(|_| drop(run("umount disk*")))?;
        *counts.entry(scenario.name).or_default() += cuts;
        println!("{name}: {cuts} cuts in {} (at {} s)", scenario.name, began.elapsed().as_secs());
    }
    println!("{name}: {} cuts passed: {counts:?}", counts.values().sum::<usize>());
    Ok(())
}

/// Creates the working directory, with the binary as `bin/raft-kv`, where the service can run it.
fn enter_home(options: &Options) -> Result {
    let failed = |error: io::Error| format!("cannot use {}: {error}", options.binary.display());
    let binary = fs::read(&options.binary).map_err(failed)?;
    run(&format!(
        "mount -t tmpfs none /run; mkdir -p {HOME}/bin {HOME}/devices; ip link set lo up"
    ))?;
    env::set_current_dir(HOME).and_then(|()| fs::write("bin/raft-kv", binary)).map_err(failed)?;
    if let Some(call) = &options.without {
        let strace =
            format!("strace -Df --seccomp-bpf -o /dev/null -e {call} -e inject={call}:retval=0");
        run(&format!(
            "mv bin/raft-kv bin/real; printf '#!/bin/sh\\nexec {strace} real \"$@\"' >bin/raft-kv"
        ))?;
    }
    run("chmod -R a+rx .").map(drop)
}

impl Search<'_> {
    /// Records a scenario, and checks its cuts. Returns their number.
    fn run(&mut self, scenario: &Scenario) -> std::result::Result<usize, Failure> {
        let disks = self.rig.format(scenario.disks, scenario.mebibytes)?;
        let mut site = self.rig.power_on(&disks, self.random.next())?;
        let check = (scenario.record)(&mut site).map_err(|why| {
            let why = format!("{}: {why}", scenario.name);
            if site.single_cuts > 0 { Failure::Wrong(why) } else { Failure::Other(why) }
        })?;
        let (single_cuts, recording) = (site.single_cuts, site.power_off()?);
        let Some(check) = check else { return Ok(single_cuts) };
        self.cut(&recording, scenario.cuts, &check)
            .map_err(|why| Failure::Wrong(format!("{}: {why}", scenario.name)))
    }

    /// Checks `count` cuts of a recording, and some cuts of those checks. Returns their number.
    fn cut(&mut self, recording: &Recording, count: usize, check: &Check) -> Result<usize> {
        let ((start, end), mut done) = (recording.span, count);
        for cut in journal::choose_cuts(&recording.journals, (start, end), count, &mut self.random)
        {
            let (remains, losses) = recording.cut(self.rig, cut, &mut self.random);
            let place = format!("cut {} of {}, losing {losses:?}", cut - start, end - start);
            let site = self.rig.power_on(&remains, self.random.next());
            let recovery = site.and_then(|site| check(&site).and_then(|()| site.power_off()));
            let recovery = recovery.map_err(|why| {
                format!(
                    "{place}, after {:?}: {why}\n{}",
                    remains.promised,
                    self.save(&remains.images)
                )
            })?;
            if self.random.one_in(RECUT_ONE_IN) {
                done +=
                    self.cut(&recovery, 1, check).map_err(|why| format!("{place}, then {why}"))?;
            }
        }
        Ok(done)
    }

    /// Saves the images of a failed cut, and says where.
    fn save(&self, images: &[image::Image]) -> String {
        let save = |(nth, image): (usize, &image::Image)| {
            image.save(&self.keep.join(format!("disk{nth}")))
        };
        match fs::create_dir_all(self.keep)
            .and_then(|()| images.iter().enumerate().try_for_each(save))
        {
            Ok(()) => format!("The images are in {}.", self.keep.display()),
            Err(error) => format!("Cannot save the images: {error}"),
        }
    }
}

impl From<String> for Failure {
    fn from(why: String) -> Failure {
        Failure::Other(why)
    }
}
