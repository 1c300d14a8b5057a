//! Pages and counts of the jobs that match a query in one group.

pub(super) mod page;
pub(super) mod position;

use raftdeck_shared::{query::Query, wire};
use tonic::Status;

use super::convert::known_state;
use crate::{access::Principal, api::call::scope};

/// All conditions of a list, within the queues of its caller.
pub(super) fn query_of(request: &wire::ListRequest, principal: &Principal) -> Result<Query, Status> {
    request.states.iter().try_for_each(|state| known_state(*state).map(drop))?;
    let query = request.conditions().map_err(|error| Status::invalid_argument(error.to_string()))?;
    // A released client would take the jobs of its own queues for all jobs.
    if request.before_ms.is_none() && request.query.is_empty() {
        scope::check_queue(&request.queue, principal)?;
    }
    scope::confine_query(query, principal)
}
