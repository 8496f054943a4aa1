//! The long values that a command needs in order to be applied: those that it compares, and those
//! that a put with `ignore_value` keeps. Both are values of the store before the command.
//!
//! The writer never waits for a disk. If one of them is not in memory, another thread evaluates the
//! compares, and returns their results instead of the bytes. They stay with the command, so that no
//! eviction can starve it.
//!
//! A committed command does without a value whose file is bad. A version that keeps it is missing too,
//! until a copy is found. A compare is decided by the [`Orders`] in its entry.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use values::{Purpose, ReadError, Unreadable, Value};

use crate::command::{
    Command, Compare, CompareResult, CompareTarget, Op, Operand, Put, Refusal, Txn,
};
use crate::cost_limits::{CostLimits, CostMeter};
use crate::orders::Orders;
use crate::record::{Address, Record};
use crate::span::Span;
use crate::view::{IsWanted, View, holds_for, satisfies};

/// The source of a command's long values. The default has only those in memory.
#[derive(Debug, Default)]
pub struct CommandValues {
    source: Source,
    stage: Stage,
    orders: Orders,
    /// The compares that are false, by version and operand.
    failed: BTreeMap<(Address, Bytes), Vec<CompareResult>>,
    kept: BTreeMap<Address, Value>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    /// Needs every value.
    #[default]
    Evaluating,
    /// Does too, and collects the orders for a proposal.
    Proposing,
    /// Must be applied, and may use those orders.
    Committed,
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
pub struct ValueRequest(Box<(View, Command, Orders)>);

impl CommandValues {
    pub(crate) fn from_disk() -> CommandValues {
        CommandValues { source: Source::Disk, ..CommandValues::default() }
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.source == Source::Complete
    }

    /// Returns whether a record's long value compares with `given` as `result` says.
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
        let is_equality = matches!(result, CompareResult::Equal | CompareResult::NotEqual);
        let holds = match result {
            CompareResult::Unknown(_) => true,
            // Another length or checksum proves that values differ. Equal ones prove nothing.
            _ if is_equality && record.value_len() != given.len() => {
                result == CompareResult::NotEqual
            }
            _ => match record.value() {
                Value::Unread(value) if is_equality && !value.stub.matches(given) => {
                    result == CompareResult::NotEqual
                }
                value => satisfies(self.order(record, value, (result, given))?, result),
            },
        };
        if !holds && self.stage == Stage::Committed {
            self.failed.entry((record.at, given.clone())).or_default().push(result);
        }
        Ok(holds)
    }

    fn order(
        &mut self,
        record: &Record<'_>,
        value: Value,
        (result, given): (CompareResult, &Bytes),
    ) -> Result<Ordering, Unreadable> {
        let stub = record.stub().expect("the value is long");
        let pair = (record, stub, &given[..]);
        let order = match self.read(value) {
            Err(error) if self.does_without(&error) => {
                // While a copy may exist, this member can wait for it, or for a peer's checkpoint.
                let inferred =
                    || self.orders.infer(pair).filter(|_| error.error == ReadError::Lost);
                return self.orders.get(pair).or_else(inferred).ok_or(error);
            }
            read => read?.cmp(given),
        };
        if self.stage == Stage::Proposing
            && (orders(result) || order.is_eq() || stub.matches(given))
        {
            self.orders.insert(pair, order);
        }
        Ok(order)
    }

    /// Holds on to a record's value, for [`CommandValues::kept`].
    pub(crate) fn keep(&mut self, record: &Record<'_>) -> Result<(), Unreadable> {
        if record.is_long && !self.kept.contains_key(&record.at) {
            let value = match self.read(record.value()) {
                Err(error) if self.does_without(&error) => record.value(),
                read => Value::Read(read?),
            };
            // A check covers all branches, which together may keep more than fits into memory.
            if self.stage != Stage::Proposing {
                self.kept.insert(record.at, value);
            }
        }
        Ok(())
    }

    /// Returns the value of a record that was kept, or that the command itself has written.
    pub(crate) fn kept(&self, record: &Record<'_>) -> Value {
        self.kept.get(&record.at).cloned().unwrap_or_else(|| record.value())
    }

    fn does_without(&self, value: &Unreadable) -> bool {
        self.stage == Stage::Committed && value.error.is_of_bad_file()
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
        ValueRequest(Box::new((view, command, Orders::default())))
    }

    /// Adds the orders that the command's entry has.
    pub fn with_orders(mut self, orders: Orders) -> ValueRequest {
        self.0.2 = orders;
        self
    }

    /// Reads what a committed command needs, within its limits. This may wait for the disk.
    ///
    /// # Errors
    /// When a retry may succeed, or the order of an unreadable value is unknown.
    pub fn read(&self) -> Result<CommandValues, Unreadable> {
        let (stage, orders) = (Stage::Committed, self.0.2.clone());
        let mut values = CommandValues { stage, orders, ..CommandValues::from_disk() };
        self.read_into(&mut values)?;
        Ok(CommandValues { source: Source::Complete, ..values })
    }

    fn read_into(&self, values: &mut CommandValues) -> Result<(), Unreadable> {
        let (view, command, _) = &*self.0;
        match view.preflight(command, &mut CostMeter::new(view.cost_limits), values) {
            Err(Refusal::Unreadable(value)) => Err(*value),
            Err(refusal) => match (command, view.long_command(command, refusal)) {
                (Command::Txn(txn), Ok(_)) => view.read_path(txn, values),
                _ => Ok(()),
            },
            Ok(_) => Ok(()),
        }
    }

    /// Returns the result of [`ValueRequest::check`], if all values were in memory.
    pub fn known_orders(&self) -> Option<&Orders> {
        Some(&self.0.2).filter(|orders| !orders.is_empty())
    }

    /// Reads a command's values before it is proposed, and returns the orders for its entry. Other writes
    /// may come first, so this covers every compare and kept value in every branch.
    ///
    /// # Errors
    /// When a value cannot be read, or the compares may read more than
    /// [`CostLimits::COMPARED_BYTES_MAX`]. All writes would wait for those reads at every member.
    pub fn check(&self, is_wanted: IsWanted<'_>) -> Result<Orders, Refusal> {
        let (view, command, _) = &*self.0;
        if let Command::Txn(txn) = command {
            view.charge_compared(txn, &mut { CostLimits::COMPARED_BYTES_MAX })?;
        }
        Ok(view.orders_of(command, Source::Disk, is_wanted)?)
    }
}

impl View {
    /// Returns the request that [checks](ValueRequest::check) a well-formed command, unless all
    /// values that it may need are known to be in memory, and it has no orders. Never waits.
    pub fn value_check(&self, command: &Command) -> Option<ValueRequest> {
        if self.history.sizes().long_values == 0 || !command.needs_values() {
            return None;
        }
        match self.orders_of(command, Source::Memory, &|| true) {
            Ok(orders) if orders.is_empty() => None,
            found => Some(
                ValueRequest::new(self.clone(), command.clone())
                    .with_orders(found.unwrap_or_default()),
            ),
        }
    }

    /// Returns whether the store has long values, or a command may add some. This is the same at
    /// all members whose new values can be long.
    pub(crate) fn has_long_values(&self) -> bool {
        self.cost_limits.long_value_bytes_min.is_some() || self.history.sizes().long_values > 0
    }

    /// Subtracts the long values that the compares of ranges may read, in any branch.
    fn charge_compared(&self, txn: &Txn, left: &mut u64) -> Result<(), Refusal> {
        let is_of_range =
            |it: &&Compare| it.target == CompareTarget::Value && !it.range_end.is_empty();
        for compare in txn.compare.iter().filter(is_of_range) {
            let orders = orders(compare.result);
            let given = if let Operand::Value(given) = &compare.operand { given.len() } else { 0 };
            self.scan_live(&Span::new(&compare.key, &compare.range_end), &mut |record| {
                let len = record.value_len();
                let is_read = record.is_long && (orders || len == given);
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

    /// Reads the values that a command needs in any of its branches, and returns their orders.
    fn orders_of(
        &self,
        command: &Command,
        source: Source,
        is_wanted: IsWanted<'_>,
    ) -> Result<Orders, Unreadable> {
        let mut values =
            CommandValues { source, stage: Stage::Proposing, ..CommandValues::default() };
        command.puts().try_for_each(|put| self.read_kept(put, &mut values))?;
        let compares = command.txns().flat_map(|txn| &txn.compare);
        for compare in compares.filter(|it| it.target == CompareTarget::Value) {
            // A range takes too long for a caller that must not wait.
            if source == Source::Memory && !compare.range_end.is_empty() {
                return Err(Unreadable { key: compare.key.clone(), error: ReadError::NotInMemory });
            }
            let mut read = Ok(true);
            self.scan_live(&Span::new(&compare.key, &compare.range_end), &mut |record| {
                read = match is_wanted() {
                    true => holds_for(compare, Some(&record), &mut values),
                    false => {
                        Err(Unreadable { key: compare.key.clone(), error: ReadError::Cancelled })
                    }
                };
                if read.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            });
            read?;
        }
        Ok(values.orders)
    }
}

impl Command {
    /// Returns whether applying the command may need the bytes of a stored value.
    pub(crate) fn needs_values(&self) -> bool {
        match self {
            Command::Put(put) => put.ignore_value,
            Command::Txn(txn) => txn.needs_values(),
            _ => false,
        }
    }

    /// Iterates over the puts in all branches.
    pub fn puts(&self) -> impl Iterator<Item = &Put> {
        let own = if let Command::Put(put) = self { Some(put) } else { None };
        let ops = self.txns().flat_map(Txn::ops);
        own.into_iter()
            .chain(ops.filter_map(|op| if let Op::Put(put) = op { Some(put) } else { None }))
    }

    /// Iterates over the command's transaction, and all nested ones.
    fn txns(&self) -> impl Iterator<Item = &Txn> {
        let mut txns = if let Command::Txn(txn) = self { vec![txn] } else { Vec::new() };
        std::iter::from_fn(move || {
            let txn = txns.pop()?;
            txns.extend(
                txn.ops().filter_map(|op| if let Op::Txn(txn) = op { Some(txn) } else { None }),
            );
            Some(txn)
        })
    }
}

fn orders(result: CompareResult) -> bool {
    matches!(result, CompareResult::Greater | CompareResult::Less)
}

impl Txn {
    fn ops(&self) -> impl Iterator<Item = &Op> {
        self.success.iter().chain(&self.failure)
    }

    fn needs_values(&self) -> bool {
        self.compare.iter().any(|compare| compare.target == CompareTarget::Value)
            || self.ops().any(|op| match op {
                Op::Put(put) => put.ignore_value,
                Op::Txn(txn) => txn.needs_values(),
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
