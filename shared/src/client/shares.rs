//! Manages users' shares (quotas). Every group with queues tracks shares separately, so these calls go to all such
//! groups. A share is also set in group 1, where it limits keys.

use std::time::Duration;

use futures_util::future::{join_all, try_join_all};

use super::{Client, ClientError, requester::Repeat};
use crate::{
    groups::GroupSet,
    wire::{FreeShareReply, FreeShareRequest, ListSharesRequest, Share, ShareUsage, shares_client::SharesClient},
};

impl Client {
    /// Lists each user's usage and limits, by group and user name.
    pub async fn shares(&self, timeout: Duration) -> Result<Vec<ShareUsage>, ClientError> {
        let list = |channel, request| async move { SharesClient::new(channel).list_shares(request).await };
        let mut calls = Vec::new();
        for client in self.group_clients(GroupSet::all, timeout).await? {
            calls.push(client.call_leader(timeout, Repeat::Allowed, ListSharesRequest {}, list));
        }
        Ok(try_join_all(calls).await?.into_iter().flat_map(|reply| reply.users).collect())
    }

    /// Replaces a user's share. Passing a share without limits removes it.
    ///
    /// # Errors
    /// After [`ClientError::Unknown`], some groups may have the new share. It is safe to repeat the call.
    pub async fn set_share(&self, share: Share, timeout: Duration) -> Result<(), ClientError> {
        let set = |channel, request| async move { SharesClient::new(channel).set_share(request).await };
        let mut calls = Vec::new();
        for client in self.group_clients(GroupSet::all_with_first, timeout).await? {
            calls.push(client.call_leader(timeout, Repeat::Allowed, share.clone(), set));
        }
        let outcomes = join_all(calls).await;
        let is_partly_done = outcomes.iter().any(Result::is_ok);
        outcomes.into_iter().try_for_each(|outcome| outcome.map(drop)).map_err(|error| failure(error, is_partly_done))
    }

    /// Frees what a user holds, and returns the totals. This may take several calls, and `timeout` applies to each.
    ///
    /// # Errors
    /// After [`ClientError::Unknown`], the share may be partly freed. It is safe to repeat the call.
    pub async fn free_share(
        &self,
        mut request: FreeShareRequest,
        timeout: Duration,
    ) -> Result<FreeShareReply, ClientError> {
        let free = |channel, request| async move { SharesClient::new(channel).free_share(request).await };
        let mut sum = FreeShareReply::default();
        for client in self.group_clients(GroupSet::all, timeout).await? {
            loop {
                let reply = client.call_leader(timeout, Repeat::Allowed, request.clone(), free).await;
                let reply = reply.map_err(|error| failure(error, sum.keys + sum.jobs > 0))?;
                sum.keys += reply.keys;
                sum.jobs += reply.jobs;
                request.cursor = reply.cursor;
                if request.cursor.is_empty() {
                    break;
                }
            }
        }
        Ok(sum)
    }

    async fn group_clients(
        &self,
        groups: fn(usize) -> GroupSet,
        timeout: Duration,
    ) -> Result<Vec<&Client>, ClientError> {
        // Learn the group count from a read, not by opening a session. The read needs no log entry, and is allowed for
        // every role that may list shares.
        let one = async {
            let list = |channel, request| async move { SharesClient::new(channel).list_shares(request).await };
            self.call_leader(timeout, Repeat::Allowed, ListSharesRequest {}, list).await.map(|_| vec![self])
        };
        let several = |count| async move { Ok(groups(count).iter().map(|group| self.group_client(group)).collect()) };
        self.one_or_several(one, several).await
    }
}

fn failure(error: ClientError, is_partly_done: bool) -> ClientError {
    if is_partly_done {
        ClientError::Unknown(format!("a part is done; repeat the request for the rest: {error}"))
    } else {
        error
    }
}
