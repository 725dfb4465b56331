//! Encodes a route so that agents and proxies of 0.1 can decode it. They ignore unknown fields, but
//! fail on unknown variants.
//!
//! Such a node serves a route as its own release did: it closes a route with TLS to the tasks, and
//! skips the newer middlewares. None of these is a guard. The encoding needs no negotiation, so it
//! also holds between an agent and a proxy of different releases.

use crate::{middleware::Middleware, route::Route};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

// COMPAT_0_1: Only 0.1 needs this encoding. Release 0.2 also sends it, so the decoding must stay
// for one more release.
const NEEDS_UPGRADE: &str = "the node's release has no TLS to tasks";

/// The values that the encoding has taken out of the fields of 0.1.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct RouteExtension {
    closed: Option<String>,
    /// With their positions in the whole chain, ascending.
    middlewares: Vec<(usize, Middleware)>,
}

impl Serialize for Route {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.task_tls.is_none() && !self.middlewares.iter().any(is_newer) {
            return Self::serialize(self, serializer);
        }

        let mut encoded = self.clone();
        let middlewares = self
            .middlewares
            .iter()
            .cloned()
            .enumerate()
            .filter(|(_, middleware)| is_newer(middleware))
            .collect();
        encoded.extension =
            Some(Box::new(RouteExtension { closed: self.closed.clone(), middlewares }));

        encoded.middlewares.retain(|middleware| !is_newer(middleware));
        if self.task_tls.is_some() {
            encoded.closed = Some(NEEDS_UPGRADE.to_owned());
        }

        Self::serialize(&encoded, serializer)
    }
}

impl<'de> Deserialize<'de> for Route {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut route = Self::deserialize(deserializer)?;
        if let Some(extension) = route.extension.take() {
            route.closed = extension.closed;
            for (position, middleware) in extension.middlewares {
                route.middlewares.insert(position.min(route.middlewares.len()), middleware);
            }
        }

        Ok(route)
    }
}

fn is_newer(middleware: &Middleware) -> bool {
    matches!(middleware, Middleware::ErrorPages(_) | Middleware::BodyLimit { .. })
}
