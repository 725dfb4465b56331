//! Reads the response to an inspection of one object.

use super::{reply::parse_success, status::ApiError};
use http::StatusCode;
use serde_json::Value;
use swarm_backend::BufferedResponse;
use swarm_types::lookup::Lookup;

/// Only an unknown or invalid name is absent. A refusal, such as that of an authorization plugin,
/// says nothing about the object.
pub(crate) fn read_lookup(response: &BufferedResponse) -> Lookup<Value, ApiError> {
    if let Some(object) = parse_success(response) {
        return Lookup::Found(object);
    }

    match response.status {
        StatusCode::BAD_REQUEST | StatusCode::NOT_FOUND => Lookup::Absent,
        status if status.is_success() => Lookup::Unknown(ApiError::new(
            StatusCode::BAD_GATEWAY,
            "the response to an inspection is no JSON",
        )),
        status => Lookup::Unknown(ApiError::new(status, response.error_message())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unknown_or_invalid_name_is_absent() {
        for (status, body, expected) in [
            (200, "{}", Ok(true)),
            (400, "", Ok(false)),
            (404, "", Ok(false)),
            (200, "{", Err(502)),
            (403, "", Err(403)),
            (429, "", Err(429)),
            (500, "", Err(500)),
        ] {
            let status = StatusCode::from_u16(status).unwrap();
            let response =
                BufferedResponse { status, headers: Default::default(), body: body.into() };

            let result = read_lookup(&response).into_result();

            let is_found = result.map(|found| found.is_some());
            assert_eq!(is_found.map_err(|error| error.status.as_u16()), expected, "{status}");
        }
    }
}
