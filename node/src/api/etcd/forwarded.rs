//! Operations on keys, as the leader carries them out. They come from the services in `crate::api::etcd`, on this node or another one.

use raftdeck_machine::{decode, encode};
use raftdeck_shared::wire::{self, answer::Outcome};
use tokio::time::timeout;
use tonic::Status;

use super::carry_out;
use crate::api::{
    call::refusal::{session_refused, unconfirmed},
    jobs::service::{JobsService, OPERATION_MAX},
};

impl JobsService {
    /// Carries out an operation that another node passes on.
    pub(crate) async fn keys(&self, request: wire::KeysRequest) -> Result<Outcome, Status> {
        let op = decode(&request.operation).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let done =
            timeout(self.limit(OPERATION_MAX), carry_out(self.handle(), op, self.session(request.session, None)?))
                .await;
        let done = done.map_err(|_| unconfirmed(self.limit(OPERATION_MAX)))?.map_err(|error| self.status(&error))?;
        let reply = done.map_err(session_refused)?;
        let applied = self.handle().pulse().borrow().applied;
        Ok(Outcome::Keys(wire::KeysReply { reply: encode(&reply, 256).into(), applied }))
    }
}
