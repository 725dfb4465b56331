//! Serves `/swarm/init`, `/swarm/join`, `/swarm/leave` and `/swarm/unlock`.

use super::{
    Gateway, body,
    reply::{self, Body},
    status::{self, ApiError},
    target::query_pairs,
};
use crate::membership::ManagerView;
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use swarm_protocol::UnlockRequest;

impl Gateway {
    pub(super) async fn init(&self, request: Request<Incoming>) -> Result<Response<Body>, ApiError> {
        let params = body::read_json(request.into_body()).await?;
        let node_id = self.membership.init(params).await?;
        Ok(reply::json(StatusCode::OK, &node_id))
    }

    pub(super) async fn join(&self, request: Request<Incoming>) -> Result<Response<Body>, ApiError> {
        let params = body::read_json(request.into_body()).await?;
        self.membership.join(params).await?;
        Ok(reply::ok())
    }

    pub(super) async fn leave(&self, query: &str) -> Result<Response<Body>, ApiError> {
        self.membership.leave(is_set(query, "force")).await?;
        Ok(reply::ok())
    }

    pub(super) async fn unlock(&self, request: Request<Incoming>) -> Result<Response<Body>, ApiError> {
        let view = self.membership.view();
        match view.manager {
            ManagerView::Ready => Err(ApiError::new(StatusCode::CONFLICT, "swarm is not locked")),
            ManagerView::Locked => {
                let params: UnlockRequest = body::read_json(request.into_body()).await?;
                self.membership.unlock(params.unlock_key).await?;
                Ok(reply::ok())
            }
            ManagerView::NotReady | ManagerView::None => Err(status::no_manager(&view)),
        }
    }
}

/// Reads a boolean query parameter by Docker's rules.
fn is_set(query: &str, key: &str) -> bool {
    let value = query_pairs(query).into_iter().find(|(name, _)| name == key).map(|(_, value)| value.trim().to_ascii_lowercase());
    value.is_some_and(|value| !matches!(value.as_str(), "" | "0" | "no" | "false" | "none"))
}

#[cfg(test)]
mod tests {
    use super::is_set;

    #[test]
    fn boolean_parameters_follow_docker() {
        for set in ["?force=1", "?force=true", "?a=b&force=xx", "?force=TRUE", "?%66orce=%31"] {
            assert!(is_set(set, "force"), "{set}");
        }
        for unset in ["", "?", "?force", "?force=", "?force=0", "?force=False", "?force=no", "?force=none", "?force=%30", "?forced=1"] {
            assert!(!is_set(unset, "force"), "{unset}");
        }
    }
}
