//! Reads and changes the cluster settings and the members' addresses.

use std::time::Duration;

use super::{Client, ClientError, requester::Repeat};
use crate::wire::{
    ApplyConfigRequest, ChangeReply, GetConfigReply, GetConfigRequest, MemberAddress, SetAddressesRequest,
    configuration_client::ConfigurationClient,
};

impl Client {
    /// Returns the settings in effect, and the settings in each member's cluster file.
    pub async fn config(&self, timeout: Duration) -> Result<GetConfigReply, ClientError> {
        let get = |channel, request| async move { ConfigurationClient::new(channel).get_config(request).await };
        self.call_leader(timeout, Repeat::Allowed, GetConfigRequest {}, get).await
    }

    /// Replaces the settings of the cluster.
    ///
    /// # Errors
    /// After [`ClientError::Unknown`], it is safe to repeat the call.
    pub async fn apply_config(
        &self,
        request: ApplyConfigRequest,
        timeout: Duration,
    ) -> Result<ChangeReply, ClientError> {
        let apply = |channel, request| async move { ConfigurationClient::new(channel).apply_config(request).await };
        self.call_leader(timeout, Repeat::Forbidden, request, apply).await
    }

    /// Changes some of a member's addresses, and returns all of its current addresses.
    ///
    /// # Errors
    /// After [`ClientError::Unknown`], it is safe to repeat the call.
    pub async fn set_addresses(
        &self,
        request: SetAddressesRequest,
        timeout: Duration,
    ) -> Result<MemberAddress, ClientError> {
        let set = |channel, request| async move { ConfigurationClient::new(channel).set_addresses(request).await };
        self.call_leader(timeout, Repeat::Forbidden, request, set).await
    }
}
