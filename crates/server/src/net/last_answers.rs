//! The last answers of the name server, which stand in for it while it is slow.
//!
//! With one of two name servers down, every lookup takes 5 s, longer than a peer's handshake may.

use crate::base::limits::LOOKUP_TIMEOUT;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The time for which a lookup is waited for, if there is an earlier answer.
const FRESH_TIMEOUT: Duration = Duration::from_millis(100);
/// Maximum number of answers. It is far above the URLs of a cluster.
const ANSWERS_MAX: usize = 1024;

/// The last successful answer to each question. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct LastAnswers<V>(
    /// Locked briefly by any thread, never across an await.
    Arc<Mutex<BTreeMap<String, Answer<V>>>>,
);

#[derive(Clone, Debug)]
struct Answer<V> {
    value: V,
    /// The beginning of the lookup that is in flight.
    asked_at: Option<Instant>,
}

impl<V: Clone + Send + 'static> LastAnswers<V> {
    /// Returns the result of `lookup`, or the last answer if that is slow. The lookup then continues,
    /// and replaces or removes the answer.
    pub async fn get(
        &self,
        question: String,
        lookup: impl Future<Output = Result<V, String>> + Send + 'static,
    ) -> Result<V, String> {
        let mut last = None;
        if let Some(answer) = self.lock().get_mut(&question) {
            if answer.asked_at.is_some_and(|at| at.elapsed() < LOOKUP_TIMEOUT) {
                return Ok(answer.value.clone());
            }
            (answer.asked_at, last) = (Some(Instant::now()), Some(answer.value.clone()));
        }
        let answers = self.clone();
        let task = tokio::spawn(async move {
            let result = lookup.await;
            let mut answers = answers.lock();
            answers.remove(&question);
            if let Ok(value) = result.clone() {
                if answers.len() == ANSWERS_MAX {
                    answers.pop_first();
                }
                answers.insert(question, Answer { value, asked_at: None });
            }
            result
        });
        let result = match last {
            Some(last) => tokio::time::timeout(FRESH_TIMEOUT, task).await.unwrap_or(Ok(Ok(last))),
            None => task.await,
        };
        result.map_err(|error| error.to_string())?
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Answer<V>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::ready;

    #[test]
    fn last_answer_stands_in_until_the_slow_lookup_ends() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let answers = LastAnswers::default();
            assert_eq!(answers.get("a".into(), ready(Ok(1))).await, Ok(1));
            assert_eq!(answers.get("a".into(), ready(Ok(2))).await, Ok(2));
            let (finish, slow) = tokio::sync::oneshot::channel();
            assert_eq!(answers.get("a".into(), async { slow.await.unwrap() }).await, Ok(2));
            finish.send(Err("no such name".to_owned())).unwrap();
            tokio::task::yield_now().await;
            assert!(answers.lock().is_empty());
        });
    }
}
