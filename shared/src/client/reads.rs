//! A read over several groups is linearizable in each of them, fails if any group fails, and has no log index: it ignores
//! `min_index`, and `applied` of its reply is 0.

use std::time::Duration;

use futures_util::{StreamExt as _, future::try_join_all, stream::FuturesUnordered};
use tonic::Code;

use super::{Client, ClientError, attempts::Deadline};
use crate::{
    groups::GroupSet,
    ids::{GroupId, JobId},
    plain::shown,
    wire::{self, forward_request::Method},
};

impl Client {
    /// Reads one job, from a state that includes at least the log of its group up to `min_index`.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn get(&self, id: JobId, min_index: u64, within: Duration) -> Result<wire::GetReply, ClientError> {
        let group = self.requester.routes.group_count().and_then(|count| GroupSet::of_job(id.0, count).only());
        let (client, request) = (group.map_or(self, |group| self.of(group)), wire::GetRequest { id: id.0, min_index });
        client.read_as(Method::Get, request, Deadline::after(within), |mut c, r| async move { c.get(r).await }).await
    }

    /// Lists jobs, newest first. A page may have fewer jobs than the limit: see `next_before` of the reply.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn list(&self, request: wire::ListRequest, within: Duration) -> Result<wire::ListReply, ClientError> {
        let (request, deadline) = (&request, Deadline::after(within));
        let several = |count| async move {
            let groups = GroupSet::of_queue(&request.queue, count);
            match groups.only() {
                Some(group) => self.of(group).list_group(request.clone(), deadline).await,
                None if request.summary => {
                    let summary = Some(self.summarize(request.clone(), deadline.left()).await?);
                    Ok(wire::ListReply { summary, ..wire::ListReply::default() })
                }
                None => self.list_groups(request, groups, deadline).await,
            }
        };
        Box::pin(self.one_or_several(self.list_group(request.clone(), deadline), several)).await
    }

    pub(super) async fn list_group(
        &self,
        request: wire::ListRequest,
        deadline: Deadline,
    ) -> Result<wire::ListReply, ClientError> {
        self.read_as(Method::List, request, deadline, |mut c, r| async move { c.list(r).await }).await
    }

    /// Counts the matching jobs. After `within`, it finishes the current page and sets `incomplete`.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn summarize(
        &self,
        request: wire::ListRequest,
        within: Duration,
    ) -> Result<wire::JobSummary, ClientError> {
        let add = |sum: &mut wire::JobSummary, next: wire::JobSummary| {
            sum.incomplete |= next.incomplete;
            sum.append(next);
        };
        let mut summary =
            self.read_groups(&request.queue, |client| client.summarize_group(&request, within), add).await?;
        summary.sort();
        Ok(summary)
    }

    async fn summarize_group(
        &self,
        request: &wire::ListRequest,
        within: Duration,
    ) -> Result<wire::JobSummary, ClientError> {
        let deadline = Deadline::after(within);
        let mut request = wire::ListRequest { summary: true, min_index: 0, ..request.clone() };
        let mut summary = wire::JobSummary::default();
        loop {
            let part = self.list_group(request.clone(), Deadline::after(within)).await?;
            summary.append(part.summary.unwrap_or_default());
            if !part.more || deadline.left().is_zero() {
                return Ok(wire::JobSummary { incomplete: part.more, ..summary });
            }
            request.before_id = part.next_before;
        }
    }

    /// Reads one schedule with its history, or all schedules if the name is empty.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn schedules(&self, name: &str, within: Duration) -> Result<wire::SchedulesReply, ClientError> {
        let deadline = Deadline::after(within);
        if !name.is_empty() {
            let several = |count| async move { Ok(self.find_schedule(name, GroupSet::all(count), deadline).await?.1) };
            return self.one_or_several(self.schedules_of_group(name, deadline), several).await;
        }
        let add = |sum: &mut wire::SchedulesReply, next: wire::SchedulesReply| {
            sum.schedules.extend(next.schedules);
            sum.applied = 0;
        };
        let mut reply = self.read_groups("", |client| client.schedules_of_group("", deadline), add).await?;
        reply.schedules.sort_by_cached_key(|status| status.schedule.as_ref().map(|schedule| schedule.name.clone()));
        Ok(reply)
    }

    async fn schedules_of_group(&self, name: &str, deadline: Deadline) -> Result<wire::SchedulesReply, ClientError> {
        let request = wire::SchedulesRequest { name: name.to_owned(), min_index: 0 };
        self.read_as(Method::Schedules, request, deadline, |mut c, r| async move { c.schedules(r).await }).await
    }

    /// Finds the group that has a schedule, and does not wait for the others.
    pub(super) async fn find_schedule(
        &self,
        name: &str,
        groups: GroupSet,
        deadline: Deadline,
    ) -> Result<(GroupId, wire::SchedulesReply), ClientError> {
        let ask = |group| async move { Ok((group, self.of(group).schedules_of_group(name, deadline).await?)) };
        let mut replies: FuturesUnordered<_> = groups.iter().filter(|_| !name.is_empty()).map(ask).collect();
        let mut failure =
            ClientError::Refused { code: Code::NotFound, message: format!("there is no schedule {}", shown(name)) };
        while let Some(reply) = replies.next().await {
            match reply {
                Ok(found) => return Ok(found),
                Err(ClientError::Refused { code: Code::NotFound, .. }) => {}
                Err(error) => failure = error,
            }
        }
        Err(failure.before_sending())
    }

    /// Lists the queues with limits.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn limits(&self, within: Duration) -> Result<wire::LimitsReply, ClientError> {
        let (request, deadline) = (wire::LimitsRequest { min_index: 0 }, Deadline::after(within));
        let add = |sum: &mut wire::LimitsReply, next: wire::LimitsReply| {
            sum.queues.extend(next.queues);
            sum.queues.sort_by(|a, b| a.queue.cmp(&b.queue));
            sum.queues.dedup_by(|a, b| a.queue == b.queue); // Each partition has the limits of its queue.
            sum.waits.extend(next.waits);
            sum.applied = 0;
        };
        self.read_groups(
            "",
            |client| client.read_as(Method::Limits, request, deadline, |mut c, r| async move { c.limits(r).await }),
            add,
        )
        .await
    }

    /// Lists the registered workers.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn workers(&self, within: Duration) -> Result<wire::WorkersReply, ClientError> {
        let (request, deadline) = (wire::WorkersRequest { min_index: 0 }, Deadline::after(within));
        let add = |sum: &mut wire::WorkersReply, next: wire::WorkersReply| {
            for worker in next.workers {
                match sum.workers.binary_search_by(|known| known.name.cmp(&worker.name)) {
                    Ok(place) => sum.workers[place].running += worker.running,
                    Err(place) => sum.workers.insert(place, worker),
                }
            }
            sum.applied = 0;
        };
        self.read_groups(
            "",
            |client| client.read_as(Method::Workers, request, deadline, |mut c, r| async move { c.workers(r).await }),
            add,
        )
        .await
    }

    /// Reads from each group of a queue, or of all queues, and adds the replies up.
    async fn read_groups<'a, T, F: Future<Output = Result<T, ClientError>>>(
        &'a self,
        queue: &str,
        read: impl Fn(&'a Client) -> F,
        add: fn(&mut T, T),
    ) -> Result<T, ClientError> {
        let read = &read;
        let several = |count| async move {
            let reads = Vec::from_iter(GroupSet::of_queue(queue, count).iter().map(|group| read(self.of(group))));
            let mut replies = try_join_all(reads).await?.into_iter();
            let mut sum = replies.next().expect("a queue has a group");
            replies.for_each(|next| add(&mut sum, next));
            Ok(sum)
        };
        self.one_or_several(async { read(self).await }, several).await
    }
}
