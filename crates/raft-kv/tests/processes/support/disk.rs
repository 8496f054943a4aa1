//! Small file systems that a test may freeze or fill. Needs Linux, root, loop devices and
//! `mkfs.ext4`.

use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::fs::{FallocateFlags, fallocate};

const IMAGE_BYTES: u64 = 512 << 20;

/// Thaws and unmounts `$0` at the end of its input. Without the first check, `fsfreeze` would act
/// on the file system that holds the directory.
const RELEASE: &str = r#"read _; mountpoint -q "$0" || exit; fsfreeze -u "$0"; umount -l "$0""#;

/// An ext4 file system in an image file; thawed and unmounted when the value is dropped.
pub struct Disk {
    path: PathBuf,
    device: u64,
    /// An unlinked file that takes up the free space.
    filler: Option<File>,
    /// Runs [`RELEASE`]. It is a process of its own, so that it acts even if the test is killed.
    releaser: Child,
}

impl Disk {
    /// Mounts an empty file system at `path`. Its image is `path.img`, and replaces an earlier one.
    pub fn mount(path: &Path) -> Disk {
        let image = path.with_extension("img");
        let _ = std::fs::remove_file(&image);
        File::create_new(&image).unwrap().set_len(IMAGE_BYTES).unwrap();
        std::fs::create_dir_all(path).unwrap();
        let outer = device(path);
        assert_eq!(outer, device(&image), "{} is a mount point already", path.display());
        let lazily = "lazy_itable_init=1,lazy_journal_init=1";
        run(Command::new("mkfs.ext4").args(["-q", "-m0", "-b4096", "-E", lazily]).arg(&image));
        let mut releaser = Command::new("sh");
        releaser.args(["-c", RELEASE]).arg(path).process_group(0);
        releaser.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let releaser = releaser.spawn().unwrap();
        let mut disk = Disk { path: path.to_owned(), device: outer, filler: None, releaser };
        run(Command::new("mount").args(["-o", "loop,noinit_itable"]).arg(&image).arg(path));
        disk.device = device(path);
        assert_ne!(disk.device, outer, "nothing is mounted at {}", path.display());
        std::fs::remove_dir(path.join("lost+found")).unwrap();
        disk
    }

    /// Blocks all writes. A process with a blocked write cannot be killed before [`Disk::thaw`].
    pub fn freeze(&self) {
        run(Command::new("fsfreeze").arg("--freeze").arg(self.own_path()));
    }

    pub fn thaw(&self) {
        run(Command::new("fsfreeze").arg("--unfreeze").arg(self.own_path()));
    }

    /// Takes all free space, as another program might.
    pub fn fill(&mut self) {
        let filler = tempfile::tempfile_in(self.own_path()).unwrap();
        let (mut len, mut step) = (0, IMAGE_BYTES);
        while step >= 4096 {
            match fallocate(&filler, FallocateFlags::empty(), len, step) {
                Ok(()) => len += step,
                Err(_) => step /= 2,
            }
        }
        self.filler = Some(filler);
    }

    /// Returns the space that [`Disk::fill`] took.
    pub fn free(&mut self) {
        // Closing is not enough, because a child between `fork` and `exec` holds the file too.
        self.filler.take().expect("the disk is full").set_len(0).unwrap();
    }

    /// Returns the mount point, after checking that it still leads to this file system.
    fn own_path(&self) -> &Path {
        assert_eq!(device(&self.path), self.device, "{} was unmounted", self.path.display());
        &self.path
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // `wait` closes the input first.
        let _ = self.releaser.wait();
    }
}

fn device(path: &Path) -> u64 {
    std::fs::metadata(path).unwrap().dev()
}

fn run(command: &mut Command) {
    let output = command.stdin(Stdio::null()).output();
    assert!(output.as_ref().is_ok_and(|it| it.status.success()), "{command:?}: {output:?}");
}
