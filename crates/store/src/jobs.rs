//! Work that the caller may spread over threads. The result does not depend on how it does that.

/// Work that is independent of the other jobs of its list.
pub type Job<'a> = Box<dyn FnOnce() + Send + 'a>;

/// A function that runs all jobs, in any order, and returns when they have ended.
pub type RunJobs<'a> = &'a dyn Fn(Vec<Job<'_>>);

/// Runs jobs in order, on this thread.
pub fn run_in_order(jobs: Vec<Job<'_>>) {
    jobs.into_iter().for_each(|job| job());
}

/// Applies `work` to each item as a job of its own, and returns the results in the items' order.
pub fn map_as_jobs<T: Send, R: Send>(
    run: RunJobs<'_>,
    items: impl IntoIterator<Item = T>,
    work: impl Fn(T) -> R + Sync,
) -> Vec<R> {
    let mut slots: Vec<(Option<T>, Option<R>)> =
        items.into_iter().map(|it| (Some(it), None)).collect();
    let work = &work;
    let jobs = slots
        .iter_mut()
        .map(|(item, result)| Box::new(move || *result = item.take().map(work)) as Job<'_>);
    run(jobs.collect());
    slots.into_iter().map(|(_, result)| result.expect("every job was run")).collect()
}
