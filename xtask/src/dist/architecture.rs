//! The architecture that a binary is for, and the toolchain that builds and runs it.

use super::system::{Result, at};
use std::ffi::OsStr;
use std::io::Read as _;
use std::path::Path;
use std::process::Command;

/// A processor architecture for which there are packages.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Architecture {
    /// The name that Rust and `uname` use.
    pub name: &'static str,
    /// The name that Debian and container images use.
    pub debian_name: &'static str,
    /// The largest page size with which Linux runs on it.
    pub page_bytes_max: u64,
    elf_machine: u8,
}

const ARCHITECTURES: [Architecture; 2] = [
    Architecture { name: "x86_64", debian_name: "amd64", page_bytes_max: 4096, elf_machine: 62 },
    Architecture { name: "aarch64", debian_name: "arm64", page_bytes_max: 65536, elf_machine: 183 },
];

impl Architecture {
    /// Finds an architecture by either of its names.
    pub fn named(name: &str) -> Result<Architecture> {
        let found = ARCHITECTURES.into_iter().find(|it| [it.name, it.debian_name].contains(&name));
        Ok(found.ok_or_else(|| format!("unknown architecture {name:?}; use x86_64 or aarch64"))?)
    }

    /// Reads the architecture from a binary's ELF header.
    pub fn of(binary: &Path) -> Result<Architecture> {
        let mut header = Vec::new();
        at(
            binary,
            std::fs::File::open(binary).and_then(|it| it.take(20).read_to_end(&mut header)),
        )?;
        let found = ARCHITECTURES
            .into_iter()
            .find(|it| header.starts_with(b"\x7fELF") && header.ends_with(&[it.elf_machine, 0]));
        let binary = binary.display();
        Ok(found.ok_or_else(|| format!("{binary} is not a Linux binary for x86_64 or aarch64"))?)
    }

    /// Returns whether this machine needs an emulator for it.
    pub fn is_foreign(self) -> bool {
        self.name != std::env::consts::ARCH
    }

    /// Returns the name of Rust's target.
    pub fn tuple(self) -> String {
        format!("{}-unknown-linux-gnu", self.name)
    }

    /// Returns a command that runs with the toolchain for the oldest supported glibc.
    pub fn with_toolchain(self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(xtask::root().join("packaging/with-toolchain"));
        command.arg(self.name).arg(program).current_dir(xtask::root());
        command
    }

    /// Returns a command that runs a binary of this architecture.
    pub fn run(self, binary: &Path) -> Command {
        if !self.is_foreign() {
            return Command::new(binary);
        }
        let mut command = self.with_toolchain(format!("qemu-{}", self.name));
        command.arg(binary);
        command
    }

    /// Returns a `strip` that reads binaries of this architecture.
    pub fn strip(self) -> Command {
        if self.is_foreign() {
            self.with_toolchain(format!("{}-conda-linux-gnu-strip", self.name))
        } else {
            Command::new("strip")
        }
    }
}
