//! Separates a prefix such as `/v1.44` from the path of a request.

use swarm_admission::{ApiError, status::ApiResult};
use swarm_types::ApiVersion;

pub(super) fn split_version(path: &str) -> ApiResult<(Option<ApiVersion>, &str)> {
    let split = path.strip_prefix("/v").and_then(|rest| Some(rest.split_at(rest.find('/')?)));
    match split.and_then(|(version, rest)| Some((ApiVersion::parse_lenient(version)?, rest))) {
        Some((version, _)) if version < ApiVersion::OLDEST => Err(ApiError::VersionTooOld(version)),
        Some((version, _)) if version > ApiVersion::NEWEST => Err(ApiError::VersionTooNew(version)),
        Some((version, rest)) => Ok((Some(version), rest)),
        None => Ok((None, path)),
    }
}
