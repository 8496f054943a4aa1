//! The separate values that a command needs in order to be applied: those that it compares, and those
//! that a put with `ignore_value` keeps. Both are values of the store before the command.
//!
//! The writer never waits for a disk. If one of them is not in memory, another thread evaluates the
//! compares, and returns their results instead of the bytes. They stay with the command, so that no
//! eviction can starve it.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use values::{Purpose, ReadError, Unreadable, Value};

use crate::command::{
    Command, Compare, CompareResult, CompareTarget, Op, Operand, Put, Refusal, Txn,
};
use crate::cost_limits::{CostLimits, CostMeter};
use crate::record::{Address, Record};
use crate::span::Span;
use crate::view::{View, holds_for, satisfies};

/// The source of a command's separate values. The default has only those in memory.
#[derive(Debug, Default)]
pub struct CommandValues {
    source: Source,
    /// Whether the command must be applied, and can no longer be refused.
    is_committed: bool,
    /// The compares that are false, by version and operand.
    failed: BTreeMap<(Address, Bytes), Vec<CompareResult>>,
    kept: BTreeMap<Address, Bytes>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Source {
    #[default]
    Memory,
    Disk,
    /// All compares on the command's path were evaluated, and all kept values were read.
    Complete,
}

/// Work for a thread that may wait for the disk.
#[derive(Debug)]
pub struct ValueRequest(Box<(View, Command)>);

impl CommandValues {
    pub(crate) fn from_disk() -> CommandValues {
        CommandValues { source: Source::Disk, ..CommandValues::default() }
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.source == Source::Complete
    }

    /// Returns whether a record's separate value compares with `given` as `result` says.
    pub(crate) fn compare(
        &mut self,
        record: &Record<'_>,
        result: CompareResult,
        given: &Bytes,
    ) -> Result<bool, Unreadable> {
        if self.is_complete() {
            let failed = self.failed.get(&(record.at, given.clone()));
            return Ok(failed.is_none_or(|failed| !failed.contains(&result)));
        }
        let holds = match (record.value(), result) {
            // Another length or checksum proves that values differ. Equal ones prove nothing.
            (Value::Unread(value), CompareResult::Equal | CompareResult::NotEqual)
                if !value.stub.matches(given) =>
            {
                result == CompareResult::NotEqual
            }
            (value, _) => {
                // Once no member has the bytes, the checksum must do, or no later entry is ever applied.
                let is_given =
                    self.is_committed && value.unread().is_some_and(|it| it.stub.matches(given));
                let order = match self.read(value) {
                    Err(lost) if is_given && lost.error == ReadError::Lost => Ordering::Equal,
                    read => read?.cmp(given),
                };
                satisfies(order, result)
            }
        };
        if !holds && self.source == Source::Disk {
            self.failed.entry((record.at, given.clone())).or_default().push(result);
        }
        Ok(holds)
    }

    /// Holds on to a record's value, for [`CommandValues::kept`].
    pub(crate) fn keep(&mut self, record: &Record<'_>) -> Result<(), Unreadable> {
        if record.is_separate && !self.kept.contains_key(&record.at) {
            self.kept.insert(record.at, self.read(record.value())?);
        }
        Ok(())
    }

    /// Returns the value of a record that was kept, or that the command itself has written.
    pub(crate) fn kept(&self, record: &Record<'_>) -> Bytes {
        self.kept.get(&record.at).cloned().unwrap_or_else(|| record.value().into_bytes())
    }

    fn read(&self, value: Value) -> Result<Bytes, Unreadable> {
        match value {
            Value::Unread(value) if self.source != Source::Disk => {
                Err(Unreadable { key: value.key, error: ReadError::NotInMemory })
            }
            value => value.read(Purpose::Scan),
        }
    }
}

impl ValueRequest {
    pub(crate) fn new(view: View, command: Command) -> ValueRequest {
        ValueRequest(Box::new((view, command)))
    }

    /// Reads what a committed command needs, within its limits. This may wait for the disk.
    ///
    /// # Errors
    /// When a value cannot be read.
    pub fn read(&self) -> Result<CommandValues, Unreadable> {
        self.read_into(CommandValues { is_committed: true, ..CommandValues::from_disk() })
    }

    fn read_into(&self, mut values: CommandValues) -> Result<CommandValues, Unreadable> {
        let (view, command) = &*self.0;
        match view.preflight(command, &mut CostMeter::new(view.cost_limits), &mut values) {
            Err(Refusal::Unreadable(value)) => return Err(*value),
            Err(refusal) => {
                if let (Command::Txn(txn), Ok(_)) = (command, view.long_command(command, refusal)) {
                    view.read_path(txn, &mut values)?;
                }
            }
            Ok(_) => {}
        }
        Ok(CommandValues { source: Source::Complete, ..values })
    }

    /// Checks, before the command is proposed, that no member will have to wait for a lost value. Other
    /// writes may come first, so this also reads the single keys of the branches that are not taken now.
    ///
    /// # Errors
    /// When a value cannot be read, or the compares may read more than
    /// [`CostLimits::COMPARED_BYTES_MAX`]. All writes would wait for those reads at every member.
    pub fn check(&self) -> Result<(), Refusal> {
        let (view, command) = &*self.0;
        if let Command::Txn(txn) = command {
            view.charge_compared(txn, &mut { CostLimits::COMPARED_BYTES_MAX })?;
        }
        self.read_into(CommandValues::from_disk())?;
        Ok(view.read_single_keys(command, Source::Disk).map(drop)?)
    }
}

impl View {
    /// Returns the request that [checks](ValueRequest::check) a well-formed command, unless all
    /// values that it may need are known to be in memory. Never waits.
    pub fn value_check(&self, command: &Command) -> Option<ValueRequest> {
        let is_needed = self.history.sizes().separate > 0
            && command.needs_values()
            && self.read_single_keys(command, Source::Memory) != Ok(true);
        is_needed.then(|| ValueRequest::new(self.clone(), command.clone()))
    }

    /// Returns whether the store has separate values, or a command may add some. This is the same at
    /// all members whose new values are separate.
    pub(crate) fn has_separate_values(&self) -> bool {
        self.cost_limits.separate_bytes_min.is_some() || self.history.sizes().separate > 0
    }

    /// Subtracts the separate values that the compares of ranges may read, in any branch.
    fn charge_compared(&self, txn: &Txn, left: &mut u64) -> Result<(), Refusal> {
        let is_of_range =
            |it: &&Compare| it.target == CompareTarget::Value && !it.range_end.is_empty();
        for compare in txn.compare.iter().filter(is_of_range) {
            let orders = orders(compare);
            let given = if let Operand::Value(given) = &compare.operand { given.len() } else { 0 };
            self.scan_live(&Span::new(&compare.key, &compare.range_end), &mut |record| {
                let len = record.value_len();
                let is_read = record.is_separate && (orders || len == given);
                *left = left.saturating_sub(if is_read { len as u64 } else { 0 });
                if *left == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            });
            if *left == 0 {
                return Err(Refusal::TooManyBytes { max: CostLimits::COMPARED_BYTES_MAX });
            }
        }
        txn.success.iter().chain(&txn.failure).try_for_each(|op| match op {
            Op::Txn(txn) => self.charge_compared(txn, left),
            Op::Put(_) | Op::Range(_) | Op::DeleteRange(_) | Op::Empty => Ok(()),
        })
    }

    /// Evaluates the compares on a transaction's path, and reads the values that its puts keep.
    fn read_path(&self, txn: &Txn, values: &mut CommandValues) -> Result<(), Unreadable> {
        let ops = if self.all_hold(&txn.compare, values)? { &txn.success } else { &txn.failure };
        ops.iter().try_for_each(|op| match op {
            Op::Put(put) => self.read_kept(put, values),
            Op::Txn(txn) => self.read_path(txn, values),
            Op::Range(_) | Op::DeleteRange(_) | Op::Empty => Ok(()),
        })
    }

    fn read_kept(&self, put: &Put, values: &mut CommandValues) -> Result<(), Unreadable> {
        let prev = put.ignore_value.then(|| self.live_version(&put.key)).flatten();
        prev.map_or(Ok(()), |prev| values.keep(&prev))
    }

    /// Reads the values of the single keys that a command needs in any of its branches. Returns
    /// whether it needs no others.
    fn read_single_keys(&self, command: &Command, source: Source) -> Result<bool, Unreadable> {
        let values = || CommandValues { source, ..CommandValues::default() };
        let mut are_all = true;
        let txn = match command {
            Command::Put(put) => return self.read_kept(put, &mut values()).map(|()| true),
            Command::Txn(txn) => txn,
            _ => return Ok(true),
        };
        let mut txns = vec![txn];
        while let Some(txn) = txns.pop() {
            for compare in txn.compare.iter().filter(|it| it.target == CompareTarget::Value) {
                are_all &= compare.range_end.is_empty();
                holds_for(compare, self.live_version(&compare.key).as_ref(), &mut values())?;
            }
            for op in txn.success.iter().chain(&txn.failure) {
                match op {
                    Op::Put(put) => self.read_kept(put, &mut values())?,
                    Op::Txn(txn) => txns.push(txn),
                    Op::Range(_) | Op::DeleteRange(_) | Op::Empty => {}
                }
            }
        }
        Ok(are_all)
    }
}

impl Command {
    /// Returns whether applying the command may need the bytes of a stored value.
    pub(crate) fn needs_values(&self) -> bool {
        self.needs_values_for(|_| true)
    }

    /// Returns the same, but not for compares that a value's length and checksum can decide.
    pub(crate) fn needs_more_than_checksums(&self) -> bool {
        self.needs_values_for(orders)
    }

    fn needs_values_for(&self, counts: fn(&Compare) -> bool) -> bool {
        match self {
            Command::Put(put) => put.ignore_value,
            Command::Txn(txn) => txn.needs_values_for(counts),
            _ => false,
        }
    }
}

fn orders(compare: &Compare) -> bool {
    matches!(compare.result, CompareResult::Greater | CompareResult::Less)
}

impl Txn {
    fn needs_values_for(&self, counts: fn(&Compare) -> bool) -> bool {
        self.compare.iter().any(|compare| compare.target == CompareTarget::Value && counts(compare))
            || self.success.iter().chain(&self.failure).any(|op| match op {
                Op::Put(put) => put.ignore_value,
                Op::Txn(txn) => txn.needs_values_for(counts),
                Op::Range(_) | Op::DeleteRange(_) | Op::Empty => false,
            })
    }

    /// Returns whether a range in any branch [sorts values](crate::Range::sorts_values).
    pub fn sorts_values(&self) -> bool {
        self.success.iter().chain(&self.failure).any(|op| match op {
            Op::Range(range) => range.sorts_values(),
            Op::Txn(txn) => txn.sorts_values(),
            Op::Put(_) | Op::DeleteRange(_) | Op::Empty => false,
        })
    }
}
