//! Hides the values in a plan or a diff that may be a password, unless the client asks for them.

use swarm_admission::{request::ApiRequest, status::ApiResult};
use swarm_types::{deploy::ObjectChange, private_values::hide_values};

pub(crate) fn hide_unless_requested(
    request: &ApiRequest,
    changes: &mut [ObjectChange],
) -> ApiResult<()> {
    if !request.query.strict_flag("show-values")? {
        hide_values(changes);
    }
    Ok(())
}
