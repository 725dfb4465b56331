//! The loop, with nothing told: the kernel is left alone.

use super::*;
use crate::network::attachments::NameServers;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use swarm_dataplane::{Netns, Prefix};

const LIMIT: Duration = Duration::from_secs(30);

struct Loop {
    told: Arc<watch::Sender<Told>>,
    requests: mpsc::Sender<Request>,
    plane: PlaneLoop,
}

fn plane() -> Loop {
    let prefix = Prefix::of(&format!("plane-tests-{}", std::process::id()));
    let (told, told_seen) = watch::channel(Told::Unknown);
    let (requests, received) = mpsc::channel(4);
    let names = Arc::new(Names::new(prefix, "/nowhere/resolv.conf".into(), NameServers::default()));
    let dataplane = Dataplane::new(prefix, Netns::current().expect("a namespace"), super::super::sealer("/nowhere".as_ref()));
    let tunnel = TunnelEnds { key: KeyFile::new("/nowhere".as_ref()), port: 1 };
    let (applied, in_place) = (watch::Sender::default(), watch::Sender::default());
    Loop { told: Arc::new(told), requests, plane: PlaneLoop::new(dataplane, told_seen, received, applied, in_place, names, tunnel) }
}

#[tokio::test(flavor = "multi_thread")]
async fn news_that_keep_coming_keep_no_container_waiting() {
    let Loop { told, requests, plane } = plane();
    let running = tokio::spawn(plane.run());
    let stop = Arc::new(AtomicBool::new(false));
    let teller = thread::spawn({
        let (told, stop) = (Arc::clone(&told), Arc::clone(&stop));
        move || {
            while !stop.load(Ordering::Relaxed) {
                told.send_replace(Told::Unknown);
            }
        }
    });
    let asked = async {
        for _ in 0..20 {
            let (reply, answer) = oneshot::channel();
            let unplug = Request::Unplug(NetworkId::from_random([1; 16]), Ipv4Addr::new(10, 0, 1, 3), reply);
            requests.send(unplug).await.expect("a loop that runs");
            assert_eq!(answer.await.expect("an answer"), Ok(()));
        }
    };
    let answered = tokio::time::timeout(LIMIT, asked).await;
    stop.store(true, Ordering::Relaxed);
    teller.join().expect("a teller without complaint");
    running.abort();
    answered.expect("links are served between two news");
}

#[tokio::test]
async fn what_somebody_else_keeps_is_tried_ever_more_seldom() {
    let mut plane = plane().plane;
    plane.applied.send_modify(|applied| applied.limits = vec!["taken".into()]);
    let pauses: Vec<_> = (0..6).map(|_| plane.pause_after(true).as_secs()).collect();
    assert_eq!(pauses, [2, 4, 8, 16, 30, 30]);
    assert_eq!(plane.pause_after(false), RETRY_AFTER, "what sends traffic to a leaving task is tried at once");
    assert_eq!(plane.pause_after(true), RETRY_AFTER);
    plane.applied.send_modify(|applied| applied.limits.clear());
    assert_eq!(plane.pause_after(true), LOOK_EVERY);
}

#[tokio::test]
async fn what_others_do_during_news_is_looked_for_soon() {
    let mut plane = plane().plane;
    plane.look_at_everything().await;
    assert_eq!(plane.look_at, plane.looked_at + LOOK_EVERY);
    plane.look_at_news().await;
    let first = plane.look_at;
    assert_eq!(first, plane.looked_at + LOOK_AFTER_OWN);
    plane.look_at_news().await;
    plane.forget();
    assert_eq!(plane.look_at, first, "news that keep coming do not put it off");
}
