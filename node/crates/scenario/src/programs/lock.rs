//! Locks and elections: each contender adds a key with its lease, and the owners of the oldest keys hold the lock.

use raftdeck_keys::{KeyValue, LeaseId, Span, lock_value};

use super::{Changes, Host, Process, Recipe};

impl<H: Host> Process<H> {
    /// Acquires the lock that is named after the program's recipe (its kind, such as `lock` or `master`). Returns the
    /// program's key, whose creation revision is the fencing token.
    pub(super) async fn acquire(&self, lease: LeaseId) -> KeyValue {
        let recipe = self.program.recipe;
        let limit = if let Recipe::Lock(limit) = recipe { limit } else { 1 };
        let all = Span::prefix(format!("{}/", recipe.name()));
        let own = format!("{}/{:x}", recipe.name(), lease.0);
        let value = lock_value(&self.program.name, limit);
        loop {
            let (revision, mut queue) = self.list(&all).await;
            queue.sort_by_key(|key| key.created);
            // Our position in the queue is the number of contenders ahead of us. If we have no key yet, add one.
            let Some(ahead) = queue.iter().position(|key| key.key == own) else {
                self.retry(|| self.host.put(&own, &value, lease, None)).await;
                continue;
            };
            let holds = ahead < limit;
            let token = queue[ahead].created.unsigned_abs();
            self.update_belief(|belief| {
                belief.is_ready = true;
                belief.holds = holds;
                belief.token = token;
            });
            if holds {
                return queue.swap_remove(ahead);
            }
            let watched = match recipe {
                Recipe::Herd => vec![all.clone()],
                // Watch only our nearest predecessors. We cannot get the lock until one of them is deleted.
                _ => queue[ahead - limit..ahead].iter().map(|key| Span::one(key.key.clone())).collect(),
            };
            self.wait(watched, revision, Changes::Deletions).await;
        }
    }
}
