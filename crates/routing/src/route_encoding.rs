//! Decodes the routes of release 0.2, which moves some values into an extension that release 0.1
//! ignores. This release sends the plain fields, and 0.2 also decodes those.

use crate::{middleware::Middleware, route::Route};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

// COMPAT_0_2: Later releases send no extension.
/// The values that release 0.2 has taken out of the plain fields.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct RouteExtension {
    closed: Option<String>,
    /// With their positions in the whole chain, ascending.
    middlewares: Vec<(usize, Middleware)>,
}

impl Serialize for Route {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Self::serialize(self, serializer)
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
