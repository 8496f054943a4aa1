//! The section of `top` that names the largest holders of the members' busy budgets.

use proto::sharing::Budget;

use super::{Output, percent, size};
use crate::json::Object;

/// The endpoint of a member, and one of its budgets.
pub(super) type Row<'a> = (&'a str, Budget);

/// Returns whether at least half of a budget is used. A queue, whose limit is 0, is busy if it has
/// waiting jobs.
pub(super) fn is_busy(budget: &Budget) -> bool {
    budget.used > 0 && budget.used >= budget.limit.div_ceil(2)
}

/// Returns the section, which is empty without rows.
pub(super) fn as_text(out: &Output<'_>, rows: &[Row<'_>]) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let heading = ["MEMBER", "BUDGET", "USED", "LARGEST USER", "ITS LARGEST CONNECTION"];
    let mut lines = vec![heading.map(str::to_owned)];
    lines.extend(rows.iter().map(|row| cells(row, |name| out.text(name))));
    let width = |at: usize| lines.iter().map(|line| line[at].chars().count()).max().unwrap_or(0);
    let widths = [0, 1, 2, 3].map(width);
    let mut text = String::new();
    for [padded @ .., last] in &lines {
        text.extend(padded.iter().zip(widths).map(|(cell, width)| format!("{cell:<width$}  ")));
        text += &format!("{last}\n");
    }
    text + "\n"
}

fn cells((endpoint, budget): &Row<'_>, escaped: impl Fn(&[u8]) -> String) -> [String; 5] {
    let amount =
        |amount| if budget.limit == 0 { format!("{amount} waiting") } else { size(amount) };
    let holder = |name: &[u8], used| {
        let name = if name.is_empty() { "(none)".to_owned() } else { escaped(name) };
        format!("{name} ({})", amount(used))
    };
    let used = match percent(budget.used, budget.limit) {
        Some(percent) => format!("{} of {} ({percent}%)", size(budget.used), size(budget.limit)),
        None => amount(budget.used),
    };
    [
        (*endpoint).to_owned(),
        budget.name.clone(),
        used,
        holder(&budget.user, budget.user_used),
        holder(budget.client.as_bytes(), budget.client_used),
    ]
}

pub(super) fn as_json((endpoint, budget): &Row<'_>) -> Object {
    Object::default()
        .field("endpoint", endpoint)
        .field("name", &budget.name)
        .field("used", budget.used)
        .field("limit", budget.limit)
        .field("user", String::from_utf8_lossy(&budget.user))
        .field("userUsed", budget.user_used)
        .field("client", &budget.client)
        .field("clientUsed", budget.client_used)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn budget(used: u64, limit: u64) -> Budget {
        let mut budget = Budget::default();
        (budget.name, budget.used, budget.limit) = ("b".to_owned(), used, limit);
        (budget.user_used, budget.client_used) = (used, used / 2);
        budget.client = "host:7".to_owned();
        budget
    }

    #[test]
    fn budget_is_busy_from_half_and_queue_from_one_job() {
        let table = [(49, 100, false), (50, 100, true), (2, 5, false), (0, 0, false), (1, 0, true)];
        for (used, limit, expected) in table {
            assert_eq!(is_busy(&budget(used, limit)), expected, "{used} of {limit}");
        }
    }

    #[test]
    fn budget_is_shown_in_bytes_and_queue_in_jobs() {
        let line =
            |budget| cells(&("m", budget), |name| String::from_utf8_lossy(name).into()).join("|");
        assert_eq!(
            line(budget(6000, 8000)),
            "m|b|6.0 kB of 8.0 kB (75%)|(none) (6.0 kB)|host:7 (3.0 kB)"
        );
        assert_eq!(line(budget(4, 0)), "m|b|4 waiting|(none) (4 waiting)|host:7 (2 waiting)");
    }
}
