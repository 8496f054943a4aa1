use super::*;
use store::{
    Command, Compact, CostLimits, DeleteRange, LeaseGrant, LeaseId, LeaseRevoke, Put, Store,
};

const QUOTA: u64 = 10_000_000;
const OF_SIZE: Footprint = Footprint { size: QUOTA, memory: u64::MAX };

/// A store whose every change is `AGE_MIN` old when it is judged, unless a test says otherwise.
struct Case {
    store: Store,
    quotas: Footprint,
    is_alarmed: bool,
    has_retention: bool,
}

impl Case {
    fn new() -> Case {
        let costs = CostLimits { long_value_bytes_min: Some(512), ..CostLimits::default() };
        let store = Store::with_cost_limits(costs.sliced());
        Case { store, quotas: OF_SIZE, is_alarmed: false, has_retention: false }
    }

    fn put(&mut self, key: String, bytes: usize) {
        let put = Put { key: key.into(), value: vec![b'v'; bytes].into(), ..Put::default() };
        self.store.apply(&Command::Put(put)).unwrap();
    }

    /// Puts new keys, until the store uses this share of its quota.
    fn add_keys(&mut self, prefix: &str, percent: u64) {
        while self.percent() < percent {
            self.put(format!("{prefix}{:0300}", self.store.revision().0), 3000);
        }
    }

    fn overwrite(&mut self, percent: u64) {
        while self.percent() < percent {
            self.put("one".to_owned(), 3000);
        }
    }

    fn delete(&mut self, prefix: &str) {
        let (key, range_end) = (prefix.to_owned().into(), format!("{prefix}~").into());
        let delete = DeleteRange { key, range_end, ..DeleteRange::default() };
        self.store.apply(&Command::DeleteRange(delete)).unwrap();
    }

    fn percent(&self) -> u64 {
        self.store.size() * 100 / QUOTA
    }

    fn pressure(&self) -> Pressure {
        let used = Footprint { size: self.store.size(), memory: self.store.memory() };
        Pressure { used, quotas: self.quotas, is_alarmed: self.is_alarmed }
    }

    fn target_up_to(&self, old: i64) -> Option<i64> {
        let mut fitting = Fitting::new(self.has_retention);
        fitting.note(Duration::ZERO, old, self.is_alarmed);
        let mut ticks = 0..=self.store.revision().0 / TICK_CHANGES_MAX as i64;
        ticks.find_map(|_| fitting.target(AGE_MIN, self.store.as_view(), self.pressure()))
    }

    fn compact(&mut self, revision: i64) {
        self.store.apply(&Command::Compact(Compact { revision })).unwrap();
        while self.store.sweep(usize::MAX) {}
    }

    /// Compacts if that is due, and returns the share of the quota that is used then.
    fn fit(&mut self) -> Option<u64> {
        self.compact(self.target_up_to(self.store.revision().0)?);
        Some(self.percent())
    }
}

#[test]
fn history_beyond_seven_tenths_is_cut_to_six() {
    let mut case = Case::new();
    for (percent, expected) in [(69, None), (71, Some(59)), (99, Some(59))] {
        case.overwrite(percent);
        assert_eq!(case.fit(), expected, "at {percent} %");
    }
}

#[test]
fn history_of_three_tenths_stays_beside_live_keys_but_causes_no_warning_without_a_retention() {
    for (live, has_retention, high) in
        [(40, true, 70), (50, true, 80), (65, true, 90), (45, false, 75), (65, false, 78)]
    {
        let mut case = Case { has_retention, ..Case::new() };
        case.add_keys("live", live);
        case.overwrite(high - 1);
        assert_eq!(case.fit(), None, "beside {live} %");
        case.overwrite(high + 1);
        assert!(case.fit().is_some_and(|it| it.abs_diff(high - 10) <= 1), "beside {live} %");
    }
}

#[test]
fn compaction_waits_until_it_frees_a_tenth() {
    let mut case = Case::new();
    case.add_keys("live", 85);
    for (percent, expected) in [(91, None), (94, None), (96, Some(85))] {
        case.overwrite(percent);
        assert_eq!(case.fit(), expected, "at {percent} %");
    }
}

#[test]
fn quota_that_was_lowered_below_the_store_counts_after_an_hour_of_its_alarm() {
    let lowered = Footprint { size: QUOTA / 10, ..OF_SIZE };
    for (quotas, alarmed_until, expected) in [
        (&[OF_SIZE, lowered][..], 200, Some(60)),
        (&[lowered], 200, Some(60)),
        // The member was stopped, so the leader has cleared its alarm.
        (&[OF_SIZE, lowered], 5, None),
    ] {
        let (mut case, mut fitting) = (Case::new(), Fitting::default());
        case.overwrite(30);
        let minute = (0..200).find(|minute| {
            let now = Duration::from_secs(60 * minute);
            fitting.note(now, case.store.revision().0, *minute < alarmed_until);
            let (view, used) = (case.store.as_view(), case.pressure().used);
            let pressure = fitting.pressure(now, view, used, quotas.iter().copied(), None);
            fitting.target(now, view, pressure).is_some()
        });
        assert_eq!(minute, expected, "{quotas:?}");
    }
}

#[test]
fn alarm_that_outlasts_the_correction_of_a_lowered_quota_costs_no_history() {
    let (mut case, mut fitting) = (Case::new(), Fitting::default());
    case.overwrite(40);
    let (view, used) = (case.store.as_view(), case.pressure().used);
    for (minute, size) in [(0, QUOTA / 10), (1, QUOTA / 10), (2, QUOTA)] {
        let now = Duration::from_secs(60 * minute);
        fitting.note(now, view.revision().0, true);
        let pressure = fitting.pressure(now, view, used, [Footprint { size, ..OF_SIZE }], None);
        assert_eq!(fitting.target(now, view, pressure), None, "after {minute} min");
    }
}

#[test]
fn long_keys_beyond_the_quota_show_a_lowered_quota_unless_they_are_tombstones() {
    let mut case = Case::new();
    while case.percent() < 99 {
        case.put(format!("{:01000}", case.store.revision().0), 0);
    }
    let quotas = Footprint { size: QUOTA / 10 * 8, ..OF_SIZE };
    assert!(Pressure { quotas, ..case.pressure() }.is_lowered(case.store.as_view()));
    case.delete("0");
    assert!(case.percent() > 150 && !case.pressure().is_lowered(case.store.as_view()));
}

#[test]
fn young_history_stays_and_counts_for_no_tenth() {
    let mut case = Case::new();
    let ends = [9, 20, 95].map(|percent| {
        case.overwrite(percent);
        case.store.revision().0
    });
    assert_eq!(case.target_up_to(ends[0]), None);
    assert!((ends[0]..=ends[1]).contains(&case.target_up_to(ends[1]).unwrap()));
    let mut fitting = Fitting::default();
    let seconds = (0..12).filter(|second| {
        let now = Duration::from_secs(*second);
        fitting.note(now, ends[2], false);
        fitting.target(now, case.store.as_view(), case.pressure()).is_some()
    });
    assert_eq!(Vec::from_iter(seconds), [10, 11]);
}

#[test]
fn age_of_the_history_outlasts_writes_but_not_a_discarded_copy() {
    for (step, expected) in [(1, Some(100)), (0, Some(100)), (-1, None)] {
        let mut fitting = Fitting::default();
        fitting.note(Duration::ZERO, 100, false);
        fitting.note(AGE_MIN, 100 + step, false);
        assert_eq!(fitting.recent.old(AGE_MIN), expected, "{step}");
    }
}

#[test]
fn many_revisions_share_a_stretch() {
    let (mut case, mut fitting) = (Case::new(), Fitting::default());
    case.overwrite(60);
    assert!(fitting.read(case.store.as_view(), case.pressure()));
    // Each overwrite counts twice: as a put, and as freed history.
    assert!((200..=240).contains(&fitting.stretches.len()), "{}", fitting.stretches.len());
}

#[test]
fn deleted_keys_stay_until_puts_have_grown_the_store() {
    for (percent, is_alarmed) in [(68, false), (80, false), (95, true)] {
        let mut case = Case { is_alarmed, ..Case::new() };
        case.add_keys("lost", percent);
        case.delete("lost");
        case.overwrite(case.percent() + 1);
        assert!(case.percent() > 70);
        assert_eq!(case.fit(), None, "at {percent} %");
        case.overwrite(case.percent() + 3);
        assert!(case.fit().is_some_and(|it| it < 10), "at {percent} %");
    }
}

#[test]
fn tombstones_that_pass_seven_tenths_cost_no_older_history() {
    let mut case = Case::new();
    case.overwrite(30);
    case.add_keys("lost", 69);
    case.delete("lost");
    assert_eq!((case.percent(), case.fit()), (72, None));
}

#[test]
fn queue_of_deleted_keys_is_compacted() {
    let mut case = Case::new();
    while case.percent() < 72 {
        case.add_keys("job", case.percent() + 1);
        case.delete("job");
    }
    assert!(case.fit().is_some_and(|it| (55..60).contains(&it)));
}

#[test]
fn revisions_that_free_nothing_stay() {
    let mut case = Case::new();
    case.overwrite(12);
    let last = case.store.revision().0;
    case.add_keys("live", 95);
    assert!(case.target_up_to(i64::MAX).is_some_and(|it| it.abs_diff(last) < 20));
}

#[test]
fn alarm_of_a_long_put_compacts_below_seven_tenths() {
    let mut case = Case::new();
    (0..2).for_each(|_| case.put("long".to_owned(), 3_400_000));
    assert_eq!(case.fit(), None);
    case.is_alarmed = true;
    assert_eq!(case.fit(), Some(34));
}

#[test]
fn alarm_counts_at_once_and_below_half_of_the_quota() {
    let (mut case, mut fitting) = (Case::new(), Fitting::default());
    (0..2).for_each(|_| case.put("long".to_owned(), 2_000_000));
    let (view, used) = (case.store.as_view(), case.pressure().used);
    fitting.note(Duration::ZERO, view.revision().0, true);
    let pressure = fitting.pressure(AGE_MIN, view, used, [OF_SIZE], None);
    assert_eq!(fitting.target(AGE_MIN, view, pressure), Some(view.revision().0));
}

#[test]
fn alarm_counts_only_for_the_fuller_quota() {
    let mut case = Case { is_alarmed: true, ..Case::new() };
    case.add_keys("live", 80);
    // The history is an eighth of the memory quota, and far below a tenth of the size quota.
    let used = case.store.memory() / 3 * 4;
    while case.store.memory() < used {
        case.put("short".to_owned(), 400);
    }
    for (size, is_compacted) in [(QUOTA, false), (u64::MAX, true)] {
        case.quotas = Footprint { size, memory: 2 * used };
        assert_eq!(case.target_up_to(i64::MAX).is_some(), is_compacted, "{size}");
    }
}

#[test]
fn short_values_are_fitted_into_the_memory_beside_long_ones() {
    let mut case = Case::new();
    case.quotas = Footprint { size: u64::MAX, memory: 1_000_000 };
    case.add_keys("live", 20);
    while case.store.memory() < 720_000 {
        case.put("short".to_owned(), 1);
    }
    assert!(case.store.revision().0 > TICK_CHANGES_MAX as i64);
    case.fit().unwrap();
    assert!((580_000..=600_000).contains(&case.store.memory()), "{}", case.store.memory());
}

#[test]
fn compactions_of_others_are_not_counted_again() {
    let (mut case, mut fitting) = (Case::new(), Fitting::default());
    case.overwrite(60);
    assert_eq!(fitting.target(Duration::ZERO, case.store.as_view(), case.pressure()), None);
    case.compact(case.store.revision().0 - 100);
    case.add_keys("live", 95);
    fitting.note(Duration::ZERO, case.store.revision().0, false);
    assert_eq!(fitting.target(AGE_MIN, case.store.as_view(), case.pressure()), None);
}

#[test]
fn history_of_a_tenth_beside_live_keys_ends_the_alarm() {
    let mut case = Case::new();
    case.add_keys("live", 88);
    case.overwrite(99);
    assert_eq!(case.fit(), Some(88));
}

#[test]
fn undelete_of_some_keys_keeps_the_history_of_the_others() {
    let mut case = Case::new();
    let put = |case: &mut Case, prefix, count| {
        (0..count).for_each(|number| case.put(format!("{prefix}{number}"), 100_000));
    };
    put(&mut case, "lost/a", 30);
    put(&mut case, "lost/b", 15);
    case.delete("lost");
    put(&mut case, "lost/a", 30);
    assert_eq!((case.percent(), case.fit()), (75, None));
    // A small delete makes only as many bytes of the undelete count as ordinary writes.
    case.put("lock".to_owned(), 10_000);
    case.delete("lock");
    assert_eq!(case.fit(), None);
    // Keys that are deleted and put in turns are ordinary writes.
    case.delete("lost");
    assert_eq!(case.fit(), Some(30));
}

#[test]
fn values_that_were_emptied_keep_their_history() {
    let mut case = Case::new();
    for bytes in [100_000, 0] {
        (0..80).for_each(|number| case.put(format!("key{number}"), bytes));
    }
    assert_eq!(case.fit(), None);
}

#[test]
fn overwrite_keeps_its_history_only_if_it_more_than_halves_the_value() {
    let (put, pressure) = (Footprint { size: 100, memory: 0 }, Case::new().pressure());
    for (size, expected) in [(100, false), (200, false), (201, true)] {
        let stretch = Stretch { put, overwritten: Footprint { size, ..put }, ..Stretch::default() };
        assert_eq!(stretch.may_be_undone(|it| it.size, pressure), expected, "{size}");
    }
}

#[test]
fn expired_keys_are_compacted_only_to_end_an_alarm() {
    let (mut case, id) = (Case::new(), LeaseId(7));
    case.store.apply(&Command::LeaseGrant(LeaseGrant { id, ttl: 5 })).unwrap();
    for number in 0..98 {
        let (key, value) = (format!("key{number}").into(), vec![b'v'; 100_000].into());
        case.store.apply(&Command::Put(Put { key, value, lease: id, ..Put::default() })).unwrap();
    }
    case.put("lock".to_owned(), 0);
    case.delete("lock");
    case.store.apply(&Command::LeaseRevoke(LeaseRevoke { id })).unwrap();
    assert_eq!(case.fit(), None);
    case.is_alarmed = true;
    assert_eq!(case.fit(), Some(0));
}

#[test]
fn deletes_keep_an_alarm_active_for_an_hour_and_are_kept_for_ever_without_one() {
    // A late alarm may be from an `undelete` that still reads the history.
    for (alarmed_from, expected) in [(0, Some(60)), (90, Some(150)), (200, None)] {
        let (mut case, mut fitting) = (Case::new(), Fitting::default());
        case.add_keys("job", 95);
        case.delete("job");
        let minute = (0..200).find(|minute| {
            let now = Duration::from_secs(60 * minute);
            case.is_alarmed = *minute >= alarmed_from;
            fitting.note(now, case.store.revision().0, case.is_alarmed);
            fitting.target(now, case.store.as_view(), case.pressure()).is_some()
        });
        assert_eq!(minute, expected);
    }
}
