//! Tests the proxy's binary on loopback.

#![cfg(test)]

mod canary;
mod certificates;
mod failures;
mod fairness;
mod guards;
mod http2;
mod lifecycle;
mod limits;
mod peers;
mod protocols;
mod support;
mod task_tls;
mod traefik;
