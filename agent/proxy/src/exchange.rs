//! Follows a request from its head to the end of its response, for the limits, the metrics and the
//! access log.

use crate::{
    access_log::{AccessRecord, RequestFields},
    admission::ConnectionPermit,
    body::{Body, BoxError, FramePoll},
    headers::ForwardingHeaders,
    locks::Mutex,
    metrics::RouteMetrics,
    proxy::Proxy,
};
use bytes::Bytes;
use http::{Request, StatusCode};
use hyper::{
    body::{Body as HttpBody, SizeHint},
    upgrade::OnUpgrade,
};
use std::{
    net::IpAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

/// The status under which nginx and Traefik count a request whose client left before the response.
const CLIENT_CLOSED_REQUEST: u16 = 499;

/// The state that the requests of one connection share.
pub(crate) struct ClientConnection {
    pub proxy: &'static Proxy,
    pub permit: ConnectionPermit,
    pub ip: IpAddr,
    pub is_tls: bool,
    pub forwarding: ForwardingHeaders,
    /// A child of the proxy's token, so that connections do not contend for one lock.
    pub draining: CancellationToken,
    /// The connection to the task that responded with status 101.
    pub upgrade: Mutex<Option<OnUpgrade>>,
}

pub(crate) struct Exchange {
    pub connection: Arc<ClientConnection>,
    pub is_within_limits: bool,
    pub route: Option<Arc<RouteMetrics>>,
    started_at: Instant,
    status: Option<StatusCode>,
    sent_bytes: u64,
    is_busy: bool,
    log_fields: Option<Box<RequestFields>>,
}

impl Exchange {
    pub(crate) fn begin<B>(
        connection: Arc<ClientConnection>,
        request: &Request<B>,
        origin: IpAddr,
        is_logged: bool,
    ) -> Self {
        let is_within_limits = connection.permit.begin_request();
        connection.permit.record_busy(true);

        let log_fields =
            if is_logged { Some(Box::new(RequestFields::new(request, origin))) } else { None };
        Self {
            connection,
            is_within_limits,
            route: None,
            started_at: Instant::now(),
            status: None,
            sent_bytes: 0,
            is_busy: true,
            log_fields,
        }
    }

    pub(crate) fn record_status(&mut self, status: StatusCode) {
        self.status = Some(status);
        self.metrics().record(status.as_u16(), self.started_at.elapsed());
    }

    fn metrics(&self) -> &RouteMetrics {
        self.route.as_deref().unwrap_or(&self.connection.proxy.unrouted)
    }

    fn set_busy(&mut self, is_busy: bool) {
        let was_busy = std::mem::replace(&mut self.is_busy, is_busy);
        if was_busy != is_busy {
            self.connection.permit.record_busy(is_busy);
        }
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.set_busy(false);
        self.connection.permit.end_request();

        if self.status.is_none() {
            self.metrics().record(CLIENT_CLOSED_REQUEST, self.started_at.elapsed());
        }

        if let Some(request) = &self.log_fields {
            let RouteMetrics { route, service, .. } = self.metrics();
            let status = self.status.map_or(CLIENT_CLOSED_REQUEST, u16::from);
            let seconds = self.started_at.elapsed().as_secs_f64();
            self.connection.proxy.access_log.write(&AccessRecord {
                request,
                route,
                service,
                status,
                bytes: self.sent_bytes,
                seconds,
            });
        }
    }
}

/// Keeps the exchange until the response ends. Between a frame and the next poll, the response
/// waits for the client.
pub(crate) struct ResponseBody {
    pub body: Body,
    pub exchange: Exchange,
}

impl HttpBody for ResponseBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> FramePoll {
        self.exchange.set_busy(true);
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        self.exchange.set_busy(false);

        if let Some(Ok(frame)) = &frame {
            self.exchange.sent_bytes += frame.data_ref().map_or(0, Bytes::len) as u64;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
