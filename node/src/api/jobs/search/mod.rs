//! Lists and counts the jobs in one group that match a query.

pub(super) mod page;
pub(super) mod position;

use raftdeck_shared::{query::Query, wire};
use tonic::Status;

use super::convert::known_state;
use crate::{access::Principal, api::call::scope};

/// Builds the query for a list request, restricted to the caller's queues.
pub(super) fn query_of(request: &wire::ListRequest, principal: &Principal) -> Result<Query, Status> {
    request.states.iter().try_for_each(|state| known_state(*state).map(drop))?;
    let query = request.conditions().map_err(|error| Status::invalid_argument(error.to_string()))?;
    scope::confine_query(query, principal)
}
