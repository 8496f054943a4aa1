//! Reads lines from standard input without consuming the bytes behind them, which belong to the next
//! command of a script.

use std::fs::File;
use std::io::{self, Read, Seek as _};
use std::os::unix::fs::FileExt as _;

/// An input whose reads end with a line at the latest, so that a `BufReader` does not read ahead.
pub(crate) struct LineInput {
    file: File,
    /// Receives copies of the bytes of an input that is a pipe.
    #[cfg(target_os = "linux")]
    copies: (io::PipeReader, io::PipeWriter),
}

impl LineInput {
    pub(crate) fn new(file: File) -> io::Result<LineInput> {
        Ok(LineInput {
            file,
            #[cfg(target_os = "linux")]
            copies: io::pipe()?,
        })
    }

    /// Copies the next bytes of a file or a pipe without consuming them. Fails for other inputs.
    fn peek(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let peeked = self.file.stream_position().and_then(|at| self.file.read_at(buffer, at));
        #[cfg(target_os = "linux")]
        let peeked = peeked.or_else(|_| {
            let flags = rustix::pipe::SpliceFlags::empty();
            let len = rustix::pipe::tee(&self.file, &self.copies.1, buffer.len(), flags)?;
            self.copies.0.read_exact(&mut buffer[..len]).map(|()| len)
        });
        peeked
    }
}

impl Read for LineInput {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let peeked = self.peek(buffer).unwrap_or(0);
        let line = buffer[..peeked].iter().position(|byte| *byte == b'\n').map(|end| end + 1);
        // A single byte is always safe.
        let len = line.unwrap_or(peeked).max(1).min(buffer.len());
        self.file.read(&mut buffer[..len])
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::io::Write as _;
    use std::os::fd::OwnedFd;
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn file_and_pipe_are_read_by_lines_and_other_inputs_by_bytes() {
        let text = b"first\nrest\n";
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(text, 0).unwrap();
        let (pipe, mut pipe_end) = io::pipe().unwrap();
        let (socket, mut socket_end) = UnixStream::pair().unwrap();
        pipe_end.write_all(text).and(socket_end.write_all(text)).unwrap();
        drop((pipe_end, socket_end));
        for (input, len) in [(OwnedFd::from(file), 6), (pipe.into(), 6), (socket.into(), 1)] {
            let (mut input, mut buffer) = (LineInput::new(input.into()).unwrap(), [0; 100]);
            assert_eq!(input.read(&mut buffer).unwrap(), len);
            let rest = io::read_to_string(input.file).unwrap();
            assert_eq!([&buffer[..len], rest.as_bytes()].concat(), text);
        }
    }
}
