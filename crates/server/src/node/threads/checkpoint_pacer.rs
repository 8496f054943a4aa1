//! The rests of the thread that writes and receives checkpoints.
//!
//! The log shares its disk with that thread, and its slowest writes are those beside a burst of others. So work is spread
//! evenly over the time that it has, as PostgreSQL does with its checkpoints.

use crate::base::limits::{
    CHECKPOINT_BYTES, CHECKPOINT_BYTES_PER_SECOND_MIN, CHECKPOINT_REST, CHECKPOINT_REST_MAX,
    CHECKPOINT_SLICE, CHECKPOINT_SPREAD_PERCENT, CHECKPOINT_WORK_BYTES_PER_SECOND,
    CHECKPOINT_WORK_COUNTED_MAX, RECEIVED_BYTES_PER_SECOND,
};
use replica::CheckpointWork;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

/// Spreads work over time, as long as no other waits. The thread has the usual priority: with a lower one it would not
/// keep up with clients that keep all processors busy.
pub struct Pacer<'a> {
    queue: &'a Receiver<CheckpointWork>,
    is_stopping: &'a AtomicBool,
    /// Work that came during a rest.
    next: Option<CheckpointWork>,
    /// The beginning of the present work.
    began: Instant,
    /// The end of the last rest.
    rested: Instant,
    /// The time before which no more bytes are to be written.
    bytes_due: Instant,
    /// Bytes that the present work may write in a second.
    write_rate: u64,
    /// The beginning of the last checkpoint, and the bytes that were written since.
    last_checkpoint: Instant,
    written: u64,
}

impl<'a> Pacer<'a> {
    /// Returns the pacer of the work in this queue.
    pub fn new(queue: &'a Receiver<CheckpointWork>, is_stopping: &'a AtomicBool) -> Pacer<'a> {
        let now = Instant::now();
        Pacer {
            queue,
            is_stopping,
            next: None,
            began: now,
            rested: now,
            bytes_due: now,
            write_rate: u64::MAX,
            last_checkpoint: now,
            written: CHECKPOINT_BYTES as u64,
        }
    }

    /// Waits for work. Returns `None` when all senders are dropped.
    pub fn next_work(&mut self) -> Option<CheckpointWork> {
        let work = self.next.take().or_else(|| self.queue.recv().ok())?;
        let now = Instant::now();
        (self.began, self.rested, self.write_rate) = (now, now, u64::MAX);
        if matches!(work, CheckpointWork::Write(..)) {
            self.write_rate = write_rate(self.written, now - self.last_checkpoint);
            (self.last_checkpoint, self.written) = (now, 0);
        }
        Some(work)
    }

    /// Waits until it is time for a chunk of another member's checkpoint.
    pub fn admit_chunk(&mut self, bytes: usize) {
        std::thread::sleep(self.bytes_due.saturating_duration_since(Instant::now()));
        self.rested = Instant::now();
        self.bytes_due = self.rested + time_for(bytes, RECEIVED_BYTES_PER_SECOND);
    }

    /// Notes a step that wrote so many bytes, and rests if it is time to. Returns whether the work is behind.
    ///
    /// # Errors
    /// When the member stops.
    pub fn step(&mut self, bytes: usize) -> io::Result<bool> {
        if self.is_stopping.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::Interrupted.into());
        }
        let now = Instant::now();
        let worked = now - self.rested;
        if self.next.is_some() {
            self.written += bytes as u64;
            return Ok(is_behind(self.rested - self.began, worked));
        }
        let ends_slice = worked >= CHECKPOINT_SLICE;
        let bytes = if ends_slice && bytes == 0 { as_bytes(worked) } else { bytes };
        self.written += bytes as u64;
        self.bytes_due = self.bytes_due.max(self.rested) + time_for(bytes, self.write_rate);
        if ends_slice {
            let rest = CHECKPOINT_REST_MAX.min(worked * CHECKPOINT_REST);
            let rest = rest.max(self.bytes_due.saturating_duration_since(now));
            self.next = self.queue.recv_timeout(rest).ok();
            self.rested = Instant::now();
        }
        Ok(false)
    }
}

/// Returns whether work is behind that was `alone` for a time, and has gone on without rests while the next one `waited`.
///
/// Then it writes megabytes at once, for which the log waits. Mostly it is enough to leave out the rests; if it is not, this
/// is so well before a second checkpoint waits.
fn is_behind(alone: Duration, waited: Duration) -> bool {
    2 * waited >= alone
}

/// Returns the bytes a second for a checkpoint, if the last one wrote so many and began so long ago.
fn write_rate(bytes: u64, interval: Duration) -> u64 {
    let time = interval * CHECKPOINT_SPREAD_PERCENT / 100;
    ((bytes as f64 / time.as_secs_f64()) as u64).max(CHECKPOINT_BYTES_PER_SECOND_MIN)
}

/// Returns the bytes that work counts as which has written none.
fn as_bytes(work: Duration) -> usize {
    let seconds = work.min(CHECKPOINT_WORK_COUNTED_MAX).as_secs_f64();
    (seconds * CHECKPOINT_WORK_BYTES_PER_SECOND as f64) as usize
}

fn time_for(bytes: usize, rate: u64) -> Duration {
    Duration::from_secs_f64(bytes as f64 / rate as f64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::channel;

    #[test]
    fn rates_follow_the_time_that_the_work_has() {
        let written_after = |seconds| write_rate(66 << 20, Duration::from_secs(seconds)) >> 20;
        assert_eq!([0, 3, 86_400].map(written_after), [u64::MAX >> 20, 33, 8]);
    }

    /// A slow machine only makes it take longer.
    #[test]
    fn chunks_are_taken_no_faster_than_their_rate() {
        let ((_sender, queue), is_stopping) = (channel(), AtomicBool::new(false));
        let (began, mut pacer) = (Instant::now(), Pacer::new(&queue, &is_stopping));
        (0..5).for_each(|_| pacer.admit_chunk(RECEIVED_BYTES_PER_SECOND as usize / 32));
        assert!(began.elapsed() >= Duration::from_millis(125));
    }

    #[test]
    fn work_that_writes_nothing_is_spread_like_writes() {
        let ((_sender, queue), is_stopping) = (channel(), AtomicBool::new(false));
        let mut pacer = Pacer { write_rate: 4 << 20, ..Pacer::new(&queue, &is_stopping) };
        let began = pacer.rested;
        std::thread::sleep(CHECKPOINT_WORK_COUNTED_MAX);
        assert!(!pacer.step(0).unwrap() && began.elapsed() >= Duration::from_millis(125));
    }

    #[test]
    fn writes_keep_their_rate_until_other_work_waits() {
        let ((sender, queue), is_stopping) = (channel(), AtomicBool::new(false));
        let mut pacer = Pacer { write_rate: 1000, ..Pacer::new(&queue, &is_stopping) };
        let began = pacer.rested;
        std::thread::sleep(CHECKPOINT_SLICE);
        assert!(!pacer.step(100).unwrap() && began.elapsed() >= Duration::from_millis(100));
        sender.send(CheckpointWork::Hurry).unwrap();
        std::thread::sleep(CHECKPOINT_SLICE);
        let sent = Instant::now();
        pacer.step(60_000).unwrap();
        let rested = pacer.rested;
        while !pacer.step(60_000).unwrap() {
            assert!(sent.elapsed() < Duration::from_secs(50), "it rests, or is never behind");
        }
        assert_eq!(pacer.rested, rested, "there was no rest since");
        assert!(began.elapsed() >= Duration::from_millis(150), "not at once");
        assert!(matches!(pacer.next_work(), Some(CheckpointWork::Hurry)));
    }
}
