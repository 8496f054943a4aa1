//! A FUSE server for one file in memory, whose `fsync` takes a fixed time.
//!
//! The file is the root of its mount, so few of the requests in `linux/fuse.h` can occur. The server
//! is a process of its own: a process that is killed while it waits for its own FUSE server hangs.

use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use rustix::fs::{FileType, MemfdFlags, memfd_create};
use rustix::io::Errno;

use crate::delay_proxy::remove_timer_slack;
use crate::error::{Context, Result};

/// Length of the file. Only written blocks take memory.
const FILE_BYTES: u64 = 4 << 30;
const WRITE_BYTES_MAX: u32 = 128 << 10;
/// Lengths of `fuse_in_header`, `fuse_out_header` and `fuse_write_in`.
const IN_HEADER_BYTES: usize = 40;
const OUT_HEADER_BYTES: usize = 16;
const WRITE_IN_BYTES: usize = 40;

const FORGET: u32 = 2;
const GETATTR: u32 = 3;
const OPEN: u32 = 14;
const READ: u32 = 15;
const WRITE: u32 = 16;
const FSYNC: u32 = 20;
const INIT: u32 = 26;
const INTERRUPT: u32 = 36;
const BATCH_FORGET: u32 = 42;

const FUSE_BIG_WRITES: u32 = 1 << 5;
const FOPEN_DIRECT_IO: u32 = 1;

/// Serves the mounted `/dev/fuse` that is the standard input, until it is unmounted.
pub fn serve(sync_time: Duration) -> Result {
    let device = std::io::stdin().as_fd().try_clone_to_owned();
    let mut device = File::from(device.context("/dev/fuse")?);
    let content = File::from(memfd_create("disk", MemfdFlags::CLOEXEC).context("a memory file")?);
    content.set_len(FILE_BYTES).context("a memory file")?;
    remove_timer_slack();
    let mut buffer = vec![0; 2 * WRITE_BYTES_MAX as usize];
    loop {
        let len = match device.read(&mut buffer) {
            Err(error) if Errno::from_io_error(&error) == Some(Errno::NODEV) => return Ok(()),
            read => read.context("reading /dev/fuse")?,
        };
        let (header, body) = buffer[..len].split_at(IN_HEADER_BYTES);
        let (opcode, unique) = (u32::from_ne_bytes(field(header, 4)), &header[8..16]);
        let (error, body) = match opcode {
            FORGET | BATCH_FORGET | INTERRUPT => continue,
            _ => match respond(opcode, body, &content, sync_time) {
                Ok(body) => (0, body),
                Err(error) => (-error.raw_os_error(), Vec::new()),
            },
        };
        let len = (OUT_HEADER_BYTES + body.len()) as u32;
        let response = [&len.to_ne_bytes(), &error.to_ne_bytes(), unique, &body].concat();
        // This fails if the request was aborted. The next read reports a lost connection.
        let _ = device.write(&response);
    }
}

/// Performs a request, and returns the body of its response.
fn respond(opcode: u32, body: &[u8], content: &File, sync: Duration) -> Result<Vec<u8>, Errno> {
    // `fuse_read_in` and `fuse_write_in` both begin with a handle, an offset and a length.
    let offset = || u64::from_ne_bytes(field(body, 8));
    let len = || u32::from_ne_bytes(field(body, 16));
    match opcode {
        // `fuse_init_out`: version 7.31, no readahead, flags, default queues, the longest write.
        INIT => Ok(encode(&[], &[7, 31, 0, FUSE_BIG_WRITES, 0, WRITE_BYTES_MAX], 64)),
        // `fuse_attr_out`: seconds of validity, inode and size; after the times, mode and links.
        GETATTR => {
            let mode = FileType::RegularFile.as_raw_mode() | 0o600;
            Ok(encode(&[3600, 0, 1, FILE_BYTES, 0, 0, 0, 0], &[0, 0, 0, mode, 1], 104))
        }
        OPEN => Ok(encode(&[0], &[FOPEN_DIRECT_IO], 16)),
        READ => {
            let mut bytes = vec![0; len() as usize];
            let read = content.read_at(&mut bytes, offset()).map_err(|_| Errno::IO)?;
            bytes.truncate(read);
            Ok(bytes)
        }
        WRITE => {
            content.write_all_at(&body[WRITE_IN_BYTES..], offset()).map_err(|_| Errno::IO)?;
            Ok(encode(&[], &[len()], 8))
        }
        FSYNC => {
            std::thread::sleep(sync);
            Ok(Vec::new())
        }
        _ => Err(Errno::NOSYS),
    }
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    *bytes[at..].first_chunk().expect("the kernel sends whole requests")
}

/// Encodes a C struct of `len` bytes: fields of 64 bits, then fields of 32 bits, then zeros.
fn encode(wide: &[u64], narrow: &[u32], len: usize) -> Vec<u8> {
    let mut bytes: Vec<u8> = wide.iter().flat_map(|field| field.to_ne_bytes()).collect();
    bytes.extend(narrow.iter().flat_map(|field| field.to_ne_bytes()));
    bytes.resize(len, 0);
    bytes
}
