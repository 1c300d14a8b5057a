//! Serves the reads of a caller that names no group. The client library merges them, here in the name of that caller.
//!
//! `min_index` is left out: the caller may have it from another group, and each group's answer is linearizable without it.

use raftdeck_shared::{
    client::ClientError,
    groups::{GroupSet, job_id_offset},
    wire,
};
use tokio::time::Instant;
use tonic::{Code, Status};

use super::forward::{LEADER_MAX, not_done};
use crate::{
    access::Caller,
    api::jobs::{lookups::OTHER_GROUP_MAX, service::JobsService},
};

/// Converts a merged read. `None` if a leader runs an older release, so that the caller must go there itself.
pub(crate) fn merged<T>(read: Result<T, ClientError>) -> Option<Result<tonic::Response<T>, Status>> {
    match read {
        Err(ClientError::Refused { code: Code::Unimplemented, .. }) => None,
        read => Some(read.map(tonic::Response::new).map_err(not_done)),
    }
}

impl JobsService {
    pub(crate) async fn list_all(
        &self,
        request: wire::ListRequest,
        caller: &Caller,
    ) -> Result<wire::ListReply, ClientError> {
        let (client, request) = (self.client_for(caller), wire::ListRequest { min_index: 0, ..request });
        if !request.summary {
            return client.list(request, 2 * self.limit(LEADER_MAX)).await;
        }
        // The order does not matter for counting, so the groups are counted one after the other, by falling ids.
        let (end, mut summary, mut discarded) =
            (Instant::now() + self.limit(OTHER_GROUP_MAX), wire::JobSummary::default(), 0);
        let groups = Vec::from_iter(GroupSet::of_queue(&request.queue, self.groups.len()).iter());
        let mut before_id = if request.before_id == 0 { u64::MAX } else { request.before_id };
        let next = |before_id| groups.iter().copied().rfind(|group| job_id_offset(*group) < before_id);
        while let Some(group) = next(before_id).filter(|_| Instant::now() < end) {
            let part = client
                .in_group(group)
                .list(wire::ListRequest { before_id, ..request.clone() }, self.limit(LEADER_MAX))
                .await?;
            summary.append(part.summary.unwrap_or_default());
            discarded += if part.more { 0 } else { part.discarded };
            before_id = if part.more { part.next_before } else { job_id_offset(group) };
        }
        let more = next(before_id).is_some();
        let next_before = if more { before_id } else { 0 };
        Ok(wire::ListReply { more, next_before, discarded, summary: Some(summary), ..wire::ListReply::default() })
    }
}
