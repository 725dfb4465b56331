//! Tells the sender of a message how its write has ended.

use swarm_protocol::LeaderResponse;
use swarm_store::ProposeError;

/// `objects` names what the write changes, such as "the tasks".
pub(super) fn to_response(result: Result<(), ProposeError>, objects: &str) -> LeaderResponse {
    match result {
        Ok(()) => LeaderResponse::Done,
        Err(ProposeError::Conflict(_)) => {
            LeaderResponse::Failed(format!("{objects} kept changing"))
        }
        Err(ProposeError::NotLeader(_)) => LeaderResponse::NotLeader,
        Err(error) => LeaderResponse::Failed(error.to_string()),
    }
}
