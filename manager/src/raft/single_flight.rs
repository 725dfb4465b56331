//! What many ask at the same time is found out once.

use futures_util::{
    FutureExt,
    future::{BoxFuture, Shared, WeakShared},
};
use std::sync::{Arc, Mutex, MutexGuard};

/// An answer for everybody who asked before it was looked for.
type Answer<T> = Shared<BoxFuture<'static, T>>;

/// A question whose answer must be no older than the question, such as up to where the log is committed: a majority has to confirm it.
/// Whoever asks while an answer is looked for gets the next one, together with all others who came meanwhile.
pub(super) struct Together<T> {
    find: Box<dyn Fn() -> BoxFuture<'static, T> + Send + Sync>,
    /// They go on only as long as somebody waits.
    answers: Mutex<Answers<T>>,
}

struct Answers<T> {
    last: Option<WeakShared<BoxFuture<'static, T>>>,
    /// The last one, if it is not looked for yet.
    next: Option<WeakShared<BoxFuture<'static, T>>>,
}

impl<T: Clone + Send + Sync + 'static> Together<T> {
    pub(super) fn new(find: impl Fn() -> BoxFuture<'static, T> + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self { find: Box::new(find), answers: Mutex::new(Answers { last: None, next: None }) })
    }

    fn answers(&self) -> MutexGuard<'_, Answers<T>> {
        self.answers.lock().expect("nothing panics while holding it")
    }

    /// The answer to a question that is asked now.
    pub(super) fn ask(self: &Arc<Self>) -> Answer<T> {
        let mut answers = self.answers();
        if let Some(next) = answers.next.as_ref().and_then(WeakShared::upgrade) {
            return next;
        }
        let (this, before) = (Arc::clone(self), answers.last.as_ref().and_then(WeakShared::upgrade));
        let answer = async move {
            if let Some(before) = before {
                before.await;
            }
            this.answers().next = None;
            (this.find)().await
        };
        let answer = answer.boxed().shared();
        answers.last = answer.downgrade();
        answers.next = answer.downgrade();
        answer
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        sync::atomic::{AtomicUsize, Ordering},
        time::Duration,
    };
    use tokio::time::sleep;

    #[tokio::test(start_paused = true)]
    async fn who_asks_at_the_same_time_gets_one_answer_that_is_no_older_than_the_question() {
        let found = Arc::new(AtomicUsize::new(0));
        let together = Together::new(move || {
            let number = found.fetch_add(1, Ordering::Relaxed);
            async move {
                sleep(Duration::from_millis(10)).await;
                number
            }
            .boxed()
        });
        let first = tokio::spawn(together.ask());
        sleep(Duration::from_millis(1)).await;
        let later: Vec<_> = (0..100).map(|_| tokio::spawn(together.ask())).collect();
        assert_eq!(first.await.expect("ends"), 0);
        for answer in later {
            assert_eq!(answer.await.expect("ends"), 1);
        }
        // Who gave up keeps nobody waiting.
        drop(together.ask());
        assert_eq!(together.ask().await, 2);
    }
}
