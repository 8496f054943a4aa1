//! The rules about the quotas, the disk and the history.

use std::time::Duration;

use go_values::{format_duration, quote};

use crate::kind::Kind;
use crate::rules::Findings;
use crate::survey::{Member, Survey};

/// The share of a quota from which the members' logs warn too.
const QUOTA_WARNING_PERCENT: u64 = 80;

impl Findings {
    pub(crate) fn check_space(&mut self, survey: &Survey, member: &Member) {
        let (Some(overview), Some(space)) = (&member.part.overview, &member.part.space) else {
            return;
        };
        let is_standby = member.part.following.as_ref().map(|it| it.state())
            == Some(proto::follow::State::Following);
        // A member of the previous release reports only the whole store, which it has in common with
        // the others.
        let spaces = survey.members.iter().filter_map(|it| it.part.space.as_ref());
        let lasting = [space].into_iter().chain(spaces).find(|it| it.lasting_bytes > 0);
        let (size, memory, has_history) = match lasting {
            Some(it) => (it.lasting_bytes, it.lasting_memory_bytes, it.keeps_all_history),
            None => (overview.store_bytes, space.memory_bytes, true),
        };
        for (name, used, quota, enlarge) in [
            ("disk", size, space.disk_quota_bytes, "enlarge the volume or --quota-backend-bytes"),
            ("memory", memory, space.memory_quota_bytes, "add memory and raise --memory-limit"),
        ] {
            let percent = used.saturating_mul(100).checked_div(quota).unwrap_or(0);
            if percent >= QUOTA_WARNING_PERCENT {
                let (subject, compact) = match has_history {
                    true => ("the store uses", " and compact unless you need the history"),
                    false => ("the live keys use", ""),
                };
                let cause = format!("{subject} {percent} % of the {name} quota");
                let remedy = format!("Delete keys (see `raft-kv du`){compact}, or {enlarge}");
                self.add(Kind::Quota, Some(member), &cause, &remedy);
            }
            let note = format!(
                "After a long outage this standby may not catch up, because a new copy must fit \
                 beside the old one, and the keys take over half of the {name} quota. To prevent \
                 that, {enlarge}"
            );
            if is_standby && percent >= 50 && !self.notes.contains(&note) {
                self.notes.push(note);
            }
        }
        let is_over = |used, quota| quota > 0 && used >= quota && !has_history;
        if survey.overview.alarms.is_empty()
            && (is_over(overview.store_bytes, space.disk_quota_bytes)
                || is_over(space.memory_bytes, space.memory_quota_bytes))
        {
            let cause = "the store exceeds a quota, so the next put is refused, and makes the leader \
                         discard the oldest history";
            let remedy = "If keys were deleted by mistake, run `raft-kv snapshot save` at once, and \
                          then `raft-kv undelete`. Otherwise run `raft-kv compaction now`";
            self.add(Kind::Quota, Some(member), cause, remedy);
        }
        if space.is_crowded {
            let cause =
                "a team is refused, because its new history or its leases nearly fill the store";
            let remedy = "Slow it with `raft-kv user limit`, or revoke leases; the member's log names \
                          the prefix or user";
            self.add(Kind::TeamRefused, Some(member), cause, remedy);
        }
        if space.is_disk_low {
            let remedy = "Add space, but delete no file in the data directory";
            self.add(Kind::DiskLow, Some(member), "its disk is nearly full", remedy);
        }
    }

    pub(crate) fn check_retention(&mut self, survey: &Survey) {
        let Some(space) = survey.of_leader().and_then(|it| it.space.as_ref()) else { return };
        let Some(shortfall) = &space.shortfall else { return };
        let mut cause = format!(
            "the retention of {} does not fit; only {} fit, or {} revisions",
            shortfall.retention,
            format_duration(Duration::from_secs(space.fitting_seconds)),
            space.fitting_revisions
        );
        if !shortfall.prefix.is_empty() {
            let (prefix, percent) = (quote(&shortfall.prefix), shortfall.prefix_percent);
            cause += &format!(". The prefix {prefix} has {percent} % of the history");
        }
        let needed = shortfall.needed_bytes.div_ceil(1 << 20);
        let enlarge = match shortfall.limit.as_str() {
            "memory" => {
                format!("raise --memory-limit until the memory quota is about {needed} MiB")
            }
            "volume" => {
                format!("enlarge the smallest volume to about {} MiB", needed.saturating_mul(3))
            }
            _ => format!("raise --quota-backend-bytes to about {needed}MiB"),
        };
        let remedy = format!(
            "Slow the writer (see `raft-kv top` and `raft-kv user limit`), shorten \
             --auto-compaction-retention, or {enlarge}"
        );
        self.add(Kind::RetentionDoesNotFit, None, &cause, &remedy);
    }
}
