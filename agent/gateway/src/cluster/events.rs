//! Serves `/events` on the cluster socket: the events of the cluster and those of all engines.
//!
//! Past events come in the order of their times, and later ones in the order of their arrival.
//!
//! A stream without `until` follows nodes that join or return. It resumes after a node's last
//! event, as far as its engine remembers.

use super::{
    container_order::now_nanos,
    merge::set_entry,
    nodes::{NODE_TIMEOUT, Nodes},
};
use crate::{
    backends::nodes::RESPONSE_BYTES_MAX,
    http::{
        reply::{self, Body},
        status::ApiError,
        target::{Target, parameter, with_parameter},
    },
    routes::Socket,
};
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::{Method, Response, StatusCode, header};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use serde_json::Value;
use std::{collections::HashMap, io, time::Duration};
use swarm_protocol::node_stream::NodeSummary;
use swarm_types::{NodeId, error_chain::chain};
use tokio::{sync::mpsc, task::JoinSet, time::interval};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::{
    codec::{FramedRead, LinesCodec},
    io::StreamReader,
};

/// How often the stream looks for nodes that it does not follow.
const NODE_POLL_INTERVAL: Duration = Duration::from_secs(3);
/// A longer event breaks the subscription of its node.
const EVENT_BYTES_MAX: usize = 1 << 20;
/// The nodes wait while this many events are queued for the client.
const QUEUED_EVENTS_MAX: usize = 64;

/// The subscription to one node.
struct NodeEvents {
    node: NodeSummary,
    /// Its `since` advances with each event.
    target: Target,
    events_tx: mpsc::Sender<Bytes>,
    /// Only this host's stream has events of the cluster. Another node must not forge them.
    is_own: bool,
    /// Limits the warnings to one per outage.
    has_failed: bool,
}

impl Nodes {
    pub(crate) async fn events(&self, target: &Target) -> Result<Response<Body>, ApiError> {
        let now = now_nanos();
        // `None` for an absent parameter. The engine rejects an invalid one.
        let is_past = |name| {
            let seconds = parameter(target, name)?
                .parse()
                .ok()
                .and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
            Some(seconds.is_some_and(|seconds| seconds.as_nanos() <= now.unsigned_abs().into()))
        };

        let (past, later) = match (is_past("since"), is_past("until")) {
            // The nodes connect after the client has received the head of the response.
            (None, None) => return self.events_by_arrival(&with_time(target, "since", now)).await,
            (Some(false), _) => return self.events_by_arrival(target).await,
            (_, Some(true)) => (target.clone(), None),
            _ => (with_time(target, "until", now), Some(with_time(target, "since", now + 1))),
        };

        let (head, past) = self.events_by_arrival(&past).await?.into_parts();
        if !head.status.is_success() {
            return Ok(Response::from_parts(head, past));
        }

        let later = match later {
            Some(later) => match self.events_by_arrival(&later).await? {
                response if response.status().is_success() => response.into_body(),
                rejection => return Ok(rejection),
            },
            None => reply::empty(),
        };

        let events = stream::once(sorted_by_time(past))
            .flat_map(stream::iter)
            .map(Ok)
            .chain(later.into_data_stream());
        Ok(Response::from_parts(head, StreamBody::new(events.map_ok(Frame::data)).boxed_unsync()))
    }

    /// Each frame of a successful response is one event.
    async fn events_by_arrival(&self, target: &Target) -> Result<Response<Body>, ApiError> {
        let has_end = parameter(target, "until").is_some();
        let target = target.clone();
        let (nodes, at_nodes) = self.select(&target).await?;

        // This host's stream also has the events of the cluster, and its engine validates the
        // parameters.
        let own_id = self
            .client
            .own_id()
            .ok_or_else(|| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "this node has left"))?;
        let stream = (self.connect_in_process)(Socket::Host);
        let (mut head, own_events) = self
            .client
            .send_on(own_id, stream, Method::GET, &at_nodes, Bytes::new())
            .await?
            .into_parts();
        head.headers.remove(header::TRANSFER_ENCODING);
        if !head.status.is_success() {
            return Ok(Response::from_parts(head, own_events.boxed_unsync()));
        }

        let (events_tx, events_rx) = mpsc::channel(QUEUED_EVENTS_MAX);
        let cluster = self.clone();
        tokio::spawn(async move {
            let own = async {
                let Some(node) = nodes.iter().find(|node| node.id == own_id).cloned() else {
                    return if has_end { Ok(()) } else { std::future::pending().await };
                };
                let forwarded = NodeEvents {
                    node,
                    target: at_nodes.clone(),
                    events_tx: events_tx.clone(),
                    is_own: true,
                    has_failed: false,
                }
                .forward(own_events)
                .await;

                // As on one host, the end of the engine's stream ends the response.
                forwarded?;
                if has_end { Ok(()) } else { Err(io::Error::from(io::ErrorKind::UnexpectedEof)) }
            };
            let others = async {
                cluster.follow_nodes(nodes.clone(), &target, &at_nodes, &events_tx).await;
                Ok(())
            };

            tokio::select! {
                () = events_tx.closed() => {}
                ended = futures_util::future::try_join(own, others) => if let Err(error) = ended {
                    tracing::debug!(%error, "the events of this host ended");
                },
            }
        });

        let frames = ReceiverStream::new(events_rx).map(|line| Ok(Frame::data(line)));
        Ok(Response::from_parts(head, StreamBody::new(frames).boxed_unsync()))
    }

    /// Returns only if the target has an `until`. `at_nodes` lacks the filters that select nodes.
    async fn follow_nodes(
        &self,
        mut nodes: Vec<NodeSummary>,
        target: &Target,
        at_nodes: &Target,
        events_tx: &mpsc::Sender<Bytes>,
    ) {
        let mut loops = JoinSet::new();
        // `None` while the loop of the node runs.
        let mut subscriptions: HashMap<NodeId, Option<NodeEvents>> = HashMap::new();
        let mut poll = interval(NODE_POLL_INTERVAL);
        poll.reset();

        loop {
            for node in nodes.iter().filter(|node| !self.client.is_this_node(node.id)) {
                let new = || {
                    Some(NodeEvents {
                        node: node.clone(),
                        target: at_nodes.clone(),
                        events_tx: events_tx.clone(),
                        is_own: false,
                        has_failed: false,
                    })
                };
                if let Some(events) = subscriptions.entry(node.id).or_insert_with(new).take() {
                    loops.spawn(events.run(self.clone()));
                }
            }

            if parameter(target, "until").is_some() {
                loops.join_all().await;
                return;
            }

            poll.tick().await;
            while let Some(ended) = loops.try_join_next() {
                match ended {
                    Ok(events) => drop(subscriptions.insert(events.node.id, Some(events))),
                    Err(error) => {
                        tracing::error!(
                            %error,
                            "the loop that follows the events of a node panicked"
                        )
                    }
                }
            }

            match self.select(target).await {
                Ok((current, _)) => nodes = current,
                Err(error) => tracing::debug!(
                    error = error.message,
                    "could not list the nodes for a stream of events"
                ),
            }
        }
    }
}

impl NodeEvents {
    /// Forwards events until the node's stream ends.
    async fn run(mut self, nodes: Nodes) -> Self {
        let response = async {
            let stream = nodes.connect_to(&self.node).await?;
            nodes
                .client
                .send_on(self.node.id, stream, Method::GET, &self.target, Bytes::new())
                .await
        };
        let error = match response.await {
            Ok(response) if response.status().is_success() => {
                self.has_failed = false;
                self.forward(response.into_body()).await.err().map(|error| chain(&error))
            }
            Ok(response) => Some(response.status().to_string()),
            Err(error) => Some(error.message),
        };

        if let Some(error) = error
            && !std::mem::replace(&mut self.has_failed, true)
        {
            tracing::warn!(node = self.node.hostname, error, "the cluster's events lack a node");
        }
        self
    }

    async fn forward(&mut self, body: Incoming) -> io::Result<()> {
        let bytes = StreamReader::new(body.into_data_stream().map_err(io::Error::other));
        let mut lines = FramedRead::new(bytes, LinesCodec::new_with_max_length(EVENT_BYTES_MAX));

        while let Some(line) = lines.try_next().await.map_err(io::Error::other)? {
            let mut event: Value = serde_json::from_str(&line)?;
            if let Some(time) = event["timeNano"].as_i64() {
                self.target = with_time(&self.target, "since", time.saturating_add(1));
            }

            let is_of_engine = !self.is_own || event["scope"] != "swarm";
            if is_of_engine && let Some(scope) = event.get_mut("scope") {
                *scope = "local".into();
            }
            if is_of_engine && let Some(actor) = event.get_mut("Actor") {
                set_entry(actor, "Attributes", "node.name", &self.node.hostname);
                set_entry(actor, "Attributes", "node.id", self.node.id.as_str());
            }

            self.events_tx
                .send(format!("{event}\n").into())
                .await
                .map_err(|_| io::ErrorKind::BrokenPipe)?;
        }
        Ok(())
    }
}

/// Leaves out the events that a node has not sent after [`NODE_TIMEOUT`], and those beyond
/// [`RESPONSE_BYTES_MAX`].
async fn sorted_by_time(events: Body) -> Vec<Bytes> {
    let mut events =
        std::pin::pin!(events.into_data_stream().take_until(tokio::time::sleep(NODE_TIMEOUT)));
    let mut lines = Vec::new();
    let mut bytes = 0;
    while let Some(Ok(line)) = events.next().await
        && bytes < RESPONSE_BYTES_MAX
    {
        bytes += line.len();
        lines.push(line);
    }

    if events.is_stopped() || bytes >= RESPONSE_BYTES_MAX {
        tracing::warn!(
            "the past events of the cluster are incomplete, because a node is slow or sends too \
             many"
        );
    }

    lines.sort_by_cached_key(|line| {
        serde_json::from_slice::<Value>(line).unwrap_or_default()["timeNano"].as_i64()
    });
    lines
}

fn with_time(target: &Target, name: &str, nanos: i64) -> Target {
    let time =
        format!("{}.{:09}", nanos.div_euclid(1_000_000_000), nanos.rem_euclid(1_000_000_000));
    target.with_query(with_parameter(&target.query, name, &time))
}
