//! Keeps the costly requests of one stack from delaying the requests of other stacks.
//!
//! A server thread does at most [`INLINE_STEPS`] of work for a request at a time. Further work
//! waits in a queue of the route's stack, and runs on a thread of lower priority. Stacks share no
//! queue, so the kernel divides the processors between them and interrupts long work.

use crate::{
    body::{Body, plain_page},
    client::limit_key,
};
use futures_util::future::BoxFuture;
use http::{HeaderMap, Response, StatusCode, request::Parts};
use nix::errno::Errno;
use std::{
    hash::{BuildHasher, RandomState},
    net::IpAddr,
    ops::ControlFlow::{self, Break, Continue},
    sync::{Arc, LazyLock, OnceLock, atomic::AtomicUsize},
    task::{Context, Poll, Wake, Waker},
};
use swarm_routing::WorkMeter;
use tokio::{
    runtime::{Builder, Runtime},
    sync::{Mutex, MutexGuard, Notify, Semaphore},
};

/// About the cost of forwarding a plain request.
pub(crate) const INLINE_STEPS: usize = 4096;
/// Applies once to the rules of a request, and once to its middlewares. A request that needs more
/// gets 414.
pub(crate) const QUEUED_STEPS_MAX: usize = 32 << 20;
/// A queue gets a tenth of a processor that a server thread also wants, so it never starves.
const NICENESS: i32 = 10;
/// Each client waits for one of these locks, and only their holders wait for a thread.
const CLIENT_LOCK_COUNT: usize = 64;
/// Half of the encoders of the proxy.
pub(crate) const STACK_ENCODERS_MAX: usize = 128;
/// HTTP/2 counts the same overhead.
const HEADER_OVERHEAD_BYTES: usize = 32;

static CLIENT_HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
static THREADS_PER_QUEUE: LazyLock<usize> = LazyLock::new(|| {
    std::thread::available_parallelism().map_or(1, |count| count.get().div_ceil(2))
});
/// Only its pool of blocking threads is used. They start on demand, and end when they are idle.
static QUEUE_THREADS: LazyLock<Runtime> = LazyLock::new(|| {
    // Linux keeps the niceness per thread.
    let lower_priority = || {
        Errno::clear();
        // SAFETY: the call takes no pointer.
        let niceness = unsafe { libc::nice(NICENESS) };

        // -1 is also a valid niceness.
        if niceness == -1 && Errno::last_raw() != 0 {
            let error = Errno::last();
            tracing::warn!(%error, "could not lower the priority of costly requests");
        }
    };

    Builder::new_current_thread()
        .thread_name("queue")
        .on_thread_start(lower_priority)
        .build()
        .expect("a runtime without drivers needs no resource")
});

/// The part of the proxy that the routes of one stack share. Each kind of work has a queue, so
/// wrong passwords delay only logins.
pub(crate) struct StackShare {
    pub matching: WorkQueue,
    pub hashing: WorkQueue,
    pub compression: WorkQueue,
    /// The TLS handshakes with the tasks, which choose the certificates to verify.
    pub handshakes: WorkQueue,
    pub encoders: Arc<Semaphore>,
    pub rate_limiter_count: AtomicUsize,
}

impl Default for StackShare {
    fn default() -> Self {
        Self {
            matching: WorkQueue::new(*THREADS_PER_QUEUE),
            hashing: WorkQueue::new(1),
            compression: WorkQueue::new(*THREADS_PER_QUEUE),
            handshakes: WorkQueue::new(*THREADS_PER_QUEUE),
            encoders: Arc::new(Semaphore::new(STACK_ENCODERS_MAX)),
            rate_limiter_count: AtomicUsize::new(0),
        }
    }
}

/// The limits on connections and streams bound its length.
pub(crate) struct WorkQueue {
    threads: Arc<Semaphore>,
    client_locks: OnceLock<Vec<Mutex<()>>>,
}

impl WorkQueue {
    fn new(threads: usize) -> Self {
        Self { threads: Arc::new(Semaphore::new(threads)), client_locks: OnceLock::new() }
    }

    /// Clients take turns if they hold this lock during [`Self::run`].
    pub(crate) async fn lock_client(&self, client: IpAddr) -> MutexGuard<'_, ()> {
        let locks = self
            .client_locks
            .get_or_init(|| (0..CLIENT_LOCK_COUNT).map(|_| Mutex::new(())).collect());
        let lock_index = CLIENT_HASHER.hash_one(limit_key(client)) as usize % CLIENT_LOCK_COUNT;
        locks[lock_index].lock().await
    }

    /// Dropping the future cancels work that waits. Work that has started keeps its thread until it
    /// ends.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let permit =
            Arc::clone(&self.threads).acquire_owned().await.expect("the semaphore stays open");

        // The permit returns with the result, so a busy server thread slows the queue.
        match QUEUE_THREADS.spawn_blocking(move || (work(), permit)).await {
            Ok((result, _permit)) => result,
            Err(error) => std::panic::resume_unwind(error.into_panic()),
        }
    }

    /// Runs each poll of `future` as one piece of work, so the future holds no thread while it
    /// waits. It must not create timers.
    pub(crate) async fn drive<T: Send + 'static>(&self, mut future: BoxFuture<'static, T>) -> T {
        let signal = Arc::new(WakeSignal(Notify::new()));
        loop {
            let waker = Waker::from(Arc::clone(&signal));
            match self
                .run(move || (future.as_mut().poll(&mut Context::from_waker(&waker)), future))
                .await
            {
                (Poll::Ready(result), _) => return result,
                (Poll::Pending, pending) => future = pending,
            }

            signal.0.notified().await;
        }
    }
}

struct WakeSignal(Notify);

impl Wake for WakeSignal {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// Meters the middlewares of one request.
pub(crate) struct RequestWork<'a> {
    pub stack: &'a Arc<StackShare>,
    client: IpAddr,
    inline: WorkMeter,
    queued: WorkMeter,
}

impl<'a> RequestWork<'a> {
    /// `inline` has the steps that the rules have left.
    pub(crate) fn new(stack: &'a Arc<StackShare>, client: IpAddr, inline: WorkMeter) -> Self {
        Self { stack, client, inline, queued: WorkMeter::new(QUEUED_STEPS_MAX) }
    }

    /// Pays for work that stays on the server thread. Without enough steps, the request first waits
    /// for a turn in the stack's queue.
    pub(crate) async fn charge(&mut self, steps: usize) {
        if !self.inline.charge(steps) {
            self.enqueue(|| ()).await;
        }
    }

    /// Tries `work` on this thread, and repeats it in the stack's queue if it needs more steps.
    pub(crate) async fn run<T: Send + 'static>(
        &mut self,
        head: &Parts,
        work: impl Fn(&Parts, &WorkMeter) -> T + Send + 'static,
    ) -> ControlFlow<Response<Body>, T> {
        // The block drops an incomplete result before the request waits.
        {
            let result = work(head, &self.inline);
            if !self.inline.is_exhausted() {
                return Continue(result);
            }
        }

        let head = Box::new(head.clone());
        let meter = std::mem::replace(&mut self.queued, WorkMeter::new(0));
        let (result, meter) = self.enqueue(move || (work(&head, &meter), meter)).await;
        self.queued = meter;

        if self.queued.is_exhausted() { Break(refuse_costly_request()) } else { Continue(result) }
    }

    async fn enqueue<T: Send + 'static>(&mut self, work: impl FnOnce() -> T + Send + 'static) -> T {
        self.inline = WorkMeter::new(INLINE_STEPS);
        let _turn = self.stack.matching.lock_client(self.client).await;
        self.stack.matching.run(work).await
    }
}

pub(crate) fn refuse_costly_request() -> Response<Body> {
    plain_page(
        StatusCode::URI_TOO_LONG,
        "The URL or a header is too long for the rules of this site.",
    )
}

pub(crate) fn measure_head(head: &Parts) -> usize {
    let target_bytes = head.uri.path_and_query().map_or(0, |target| target.as_str().len());
    head.method.as_str().len() + target_bytes + measure_headers(&head.headers)
}

pub(crate) fn measure_headers(headers: &HeaderMap) -> usize {
    headers
        .iter()
        .map(|(name, value)| HEADER_OVERHEAD_BYTES + name.as_str().len() + value.len())
        .sum()
}
