//! The pipeline that takes every spec from a request into the store: see [`admit`].
//!
//! Each subject implements the steps in its own module, and omits those that it does not need. The
//! order of the checks is Docker's, so a request with several mistakes gets the same error. A
//! removal has no spec and calls [`commit`] directly.

use crate::{
    Committer,
    commit::{WritePlan, commit},
    request::ApiRequest,
    status::ApiResult,
};
use futures_util::future::OptionFuture;
use swarm_access::View;
use swarm_state::{Guard, State};
use tokio::sync::Mutex;

/// Decodes, completes and validates a spec, resolves its names, checks it against the state, and
/// stores it.
pub async fn admit<S: StatelessSteps>(
    committer: &Committer,
    request: &ApiRequest,
) -> ApiResult<<S::Valid as StatefulSteps>::Output> {
    let write = S::decode(request)?.complete().validate(request)?;
    admit_valid(committer, request, write).await
}

/// Continues [`admit`] after the validation. A handler calls it if it has work to do between both
/// halves.
pub async fn admit_valid<S: StatefulSteps>(
    committer: &Committer,
    request: &ApiRequest,
    write: S,
) -> ApiResult<S::Output> {
    let _lock = OptionFuture::from(write.lock(committer).map(Mutex::lock)).await;
    commit(committer, request, |view| plan_write(&write, committer, view, &request.target)).await
}

/// Runs the steps that read the state.
pub fn plan_write<S: StatefulSteps>(
    write: &S,
    committer: &Committer,
    view: &View,
    target: &str,
) -> ApiResult<WritePlan<S::Output>> {
    let resolved = write.resolve(view, target)?;
    let guards = write.check(committer, &view.state, &resolved)?;

    let mut plan = write.plan(&view.state, resolved)?;
    plan.guards.extend(guards);
    Ok(plan)
}

/// The steps that depend only on the request.
pub trait StatelessSteps: Sized {
    type Valid: StatefulSteps;

    /// Reads the spec and the query parameters.
    fn decode(request: &ApiRequest) -> ApiResult<Self>;

    /// Fills in the defaults that Docker stores.
    fn complete(self) -> Self {
        self
    }

    /// Rejects a request that is invalid in any state.
    fn validate(self, request: &ApiRequest) -> ApiResult<Self::Valid>;
}

/// The steps that read the state. `resolve`, `check` and `plan` run again after each conflict.
pub trait StatefulSteps {
    type Resolved;
    type Output;

    /// Returns the lock that serializes writes which would always conflict with each other.
    fn lock<'a>(&self, _committer: &'a Committer) -> Option<&'a Mutex<()>> {
        None
    }

    /// Admits the spec of a deployer first, so that no other error reveals an object of another
    /// stack.
    ///
    /// Resolves the object's own name, and then the names in its spec. A create needs an unused
    /// name. An update looks up `target`.
    fn resolve(&self, view: &View, target: &str) -> ApiResult<Self::Resolved>;

    /// Checks the spec against the stored objects. Returns guards for the objects that the result
    /// depends on.
    fn check(
        &self,
        _committer: &Committer,
        _state: &State,
        _resolved: &Self::Resolved,
    ) -> ApiResult<Vec<Guard>> {
        Ok(Vec::new())
    }

    /// Builds the changes to store.
    fn plan(&self, state: &State, resolved: Self::Resolved) -> ApiResult<WritePlan<Self::Output>>;
}
