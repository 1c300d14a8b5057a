//! Accounts for the memory that each user holds.
//!
//! Users are charged fixed prices in bytes, slightly above the real memory use. The prices do not depend on which jobs
//! a replica keeps in memory, so all replicas agree on a user's total and `apply` can enforce *shares* (per-user
//! quotas). For the same reason, changing a price requires a new log format.

use std::collections::BTreeMap;

use raftdeck_state_machine::{Feature, Footprint as _, LogFormat, Map, Table, Tracked, digest, footprint};
use raftdeck_types::{JobId, Name};
use serde::{Deserialize, Serialize};

use super::shares::ShareTable;
use crate::{
    index::ready::route,
    job::{Job, options::JobOption},
    limits::{HISTORY_MAX, LOG_LINE_BYTES_MAX, RESULT_BYTES_MAX},
};

/// The number of history events that are included in a job's base price.
pub(super) const FREE_EVENTS: usize = 2;
const EVENT_BYTES: usize = 32;
/// The price of an event of a waiting job. It is lower because such jobs are packed.
const COLD_EVENT_BYTES: usize = 20;

/// The prices of options, excluding their names. Most options have an entry in an index.
const OPTION_BYTES: usize = 160;
const ORDERING_KEY_BYTES: usize = 320;
const PROGRESS_BYTES: usize = 1200;
const STEP_BYTES: usize = 100;

/// A kind of resource that a user holds. Add new kinds at the end, because the table encodes them by position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResourceKind {
    Jobs,
    /// A queue counts once for each handler and set of labels.
    Queues,
    Handlers,
    IdempotencyKeys,
    UniqueKeys,
    Results,
    Rates,
    Schedules,
    Leases,
    Workers,
    /// Reserved for a job's future history events, because we cannot refuse a failure or a snooze.
    HistoryRoom,
    /// Before [`Feature::LowerCharges`], reserved for the result of each parent that the user's jobs wait for.
    ResultRoom,
    /// One for each schedule that has fired.
    ScheduleHistories,
    /// The handlers that a user with a share was the first to register.
    RegisteredHandlers,
}

impl ResourceKind {
    pub const ALL: [ResourceKind; 14] = [
        Self::Jobs,
        Self::Queues,
        Self::Handlers,
        Self::IdempotencyKeys,
        Self::UniqueKeys,
        Self::Results,
        Self::Rates,
        Self::Schedules,
        Self::Leases,
        Self::Workers,
        Self::HistoryRoom,
        Self::ResultRoom,
        Self::ScheduleHistories,
        Self::RegisteredHandlers,
    ];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Jobs => "jobs",
            Self::Queues => "queues",
            Self::Handlers => "handlers",
            Self::IdempotencyKeys => "idempotency keys",
            Self::UniqueKeys => "unique keys",
            Self::Results => "results of parents",
            Self::Rates => "rates of keys",
            Self::Schedules => "schedules",
            Self::Leases => "leases",
            Self::Workers => "workers",
            Self::HistoryRoom => "room for histories",
            Self::ResultRoom => "room for results",
            Self::ScheduleHistories => "histories of schedules",
            Self::RegisteredHandlers => "registered handlers",
        }
    }

    /// Returns what `count` items cost, if they have `data_bytes` of names or data in all. Each index has its own copy
    /// of a name.
    pub(super) fn amount(self, count: u64, data_bytes: u64, format: LogFormat) -> Amount {
        let is_lower = format.has(Feature::LowerCharges);
        let (fixed, copies) = match self {
            Self::IdempotencyKeys if is_lower => (80, 1),
            Self::Results if is_lower => (300, 0),
            Self::ResultRoom if is_lower => return Amount::default(),
            Self::Jobs => (64, 1),
            Self::Queues => (640, 6),
            Self::Handlers => (1800, 2),
            Self::IdempotencyKeys => (220, 2),
            Self::UniqueKeys | Self::Rates => (340, 2),
            Self::Results | Self::Workers => (300, 1),
            Self::Schedules => (1500, 1),
            Self::Leases => (700, 1),
            Self::HistoryRoom => (0, 1),
            Self::ResultRoom => (300 + RESULT_BYTES_MAX as u64, 0),
            Self::ScheduleHistories => (100, 1),
            Self::RegisteredHandlers => (150, 1),
        };
        Amount { count, bytes: fixed * count + copies * data_bytes }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amount {
    pub count: u64,
    pub bytes: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage([Amount; ResourceKind::ALL.len()]);

impl Usage {
    pub fn of(&self, holding: ResourceKind) -> Amount {
        self.0[holding as usize]
    }

    pub fn bytes(&self) -> u64 {
        self.0.iter().map(|amount| amount.bytes).sum()
    }

    /// Returns the usage without reservations, i.e. only the memory that is in use now.
    pub(super) fn without_reserved(mut self) -> Usage {
        self.0[ResourceKind::HistoryRoom as usize] = Amount::default();
        self.0[ResourceKind::ResultRoom as usize] = Amount::default();
        self
    }
}

/// How many items of one kind a user holds, and the size of their names or data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Holding {
    count: u64,
    data_bytes: u64,
}

/// What a user holds. It has no prices, because those change with the log format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Account([Holding; ResourceKind::ALL.len()]);

footprint!(flat: Account);

/// Records who pays for an item whose own record does not name a user.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Charge {
    user: Name,
    holding: ResourceKind,
    data_bytes: usize,
}

#[derive(Clone, Debug)]
pub(crate) struct ChargeTable;

impl Table for ChargeTable {
    const NAME: &'static str = "charges";
    const IS_LARGE: bool = true;
    /// The digest of the item's kind and name.
    type Key = u64;
    type Value = Charge;

    fn heap_bytes(charge: &Charge) -> u64 {
        charge.user.heap_bytes()
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Ledger {
    pub(crate) shares: Tracked<ShareTable>,
    pub(crate) charges: Tracked<ChargeTable>,
    /// The users that hold anything.
    accounts: Map<Name, Account>,
    /// Reference counts of a user's jobs per queue, handler or awaited parent, keyed by a digest of these names.
    uses: BTreeMap<u64, u64>,
    /// The user of the operation that is being applied.
    pub(crate) caller: Option<Name>,
    /// The log format, which determines the prices.
    pub(crate) format: LogFormat,
}

footprint!(Ledger { shares, charges, accounts, uses, caller }, fixed { format });

/// Returns the user in a worker's name, see `ops/owner.rs`.
pub fn user_of_worker(worker: &str) -> Option<&str> {
    worker.split_once('/').map(|(user, _)| user)
}

impl Ledger {
    /// Rebuilds the accounts from the charges after they have been loaded.
    pub(crate) fn restore(&mut self) {
        let charges = std::mem::take(&mut self.charges);
        charges.iter().for_each(|(_, charge)| self.count(&charge.user, charge.holding, charge.data_bytes, 1));
        self.charges = charges;
    }

    pub(crate) fn usage(&self, user: &str) -> Usage {
        let Some(Account(holdings)) = self.accounts.get(user) else { return Usage::default() };
        Usage(ResourceKind::ALL.map(|kind| {
            let Holding { count, data_bytes } = holdings[kind as usize];
            kind.amount(count, data_bytes, self.format)
        }))
    }

    /// Returns the users that hold anything.
    pub(super) fn users(&self) -> impl Iterator<Item = &Name> {
        self.accounts.iter().map(|(user, _)| user)
    }

    /// Adds `change` items to a user's account, or removes them if `change` is negative.
    pub(crate) fn count(&mut self, user: &str, holding: ResourceKind, data_bytes: usize, change: i64) {
        let mut account = self.accounts.or_default(user.into());
        let held = &mut account.0[holding as usize];
        held.count = held.count.saturating_add_signed(change);
        held.data_bytes = held.data_bytes.saturating_add_signed(change * data_bytes as i64);
        if held.count == 0 && *account == Account::default() {
            drop(account);
            self.accounts.remove(user);
        }
    }

    /// Charges a live job to its owner, and its lease to the worker's user. A negative `change` refunds them.
    pub(crate) fn count_job(&mut self, job: &Job, change: i64) {
        if let Some(user) = job.lease.as_ref().and_then(|lease| user_of_worker(&lease.worker)) {
            let data_bytes = 2 * EVENT_BYTES * job.history_len() + LOG_LINE_BYTES_MAX * job.log().len();
            self.count(user, ResourceKind::Leases, data_bytes, change);
        }
        if let Some(owner) = job.options.owner() {
            let options: usize = job.options.iter().map(|option| option_price(option, &job.queue)).sum();
            self.count_jobs(owner, [&route(job), &job.queue], options, job.history_len(), change);
        }
    }

    /// Reserves room for an awaited parent's result, once per user however many jobs wait for it.
    pub(super) fn count_awaited(&mut self, child: &Job, parent: JobId, change: i64) {
        if let Some(owner) = child.options.owner()
            && self.count_use(parent_key(owner, parent), change)
        {
            self.count(owner, ResourceKind::ResultRoom, 0, change);
        }
    }

    /// Charges or refunds `change` identical jobs. The user also pays once for each *route* (a handler and its labels),
    /// and once for each queue that has jobs of that route.
    pub(crate) fn count_jobs(
        &mut self,
        owner: &str,
        [route, queue]: [&str; 2],
        option_bytes: usize,
        events: usize,
        change: i64,
    ) {
        let events = events.clamp(FREE_EVENTS, HISTORY_MAX);
        let data_bytes = option_bytes + COLD_EVENT_BYTES * (events - FREE_EVENTS);
        self.count(owner, ResourceKind::Jobs, data_bytes + route.len() + queue.len(), change);
        self.count(owner, ResourceKind::HistoryRoom, COLD_EVENT_BYTES * (HISTORY_MAX - events), change);
        for (holding, queue) in [(ResourceKind::Queues, queue), (ResourceKind::Handlers, "")] {
            if self.count_use(digest(&(owner, route, queue)), change) {
                self.count(owner, holding, route.len() + queue.len(), change.signum());
            }
        }
    }

    /// Updates a reference count, and returns whether it changed from or to zero.
    fn count_use(&mut self, key: u64, change: i64) -> bool {
        let jobs = self.uses.entry(key).or_default();
        let was_unused = *jobs == 0;
        *jobs = jobs.saturating_add_signed(change);
        let is_unused = *jobs == 0;
        if is_unused {
            self.uses.remove(&key);
        }
        was_unused != is_unused
    }

    pub(super) fn has_reserved_result(&self, user: &str, parent: JobId) -> bool {
        self.uses.contains_key(&parent_key(user, parent))
    }

    /// Charges a user for an item, and refunds whoever paid for it before.
    pub(crate) fn charge(
        &mut self,
        user: Option<&Name>,
        holding: ResourceKind,
        name: &impl Serialize,
        data_bytes: usize,
    ) {
        self.refund(holding, name);
        if let Some(user) = user {
            self.count(user, holding, data_bytes, 1);
            self.charges.insert(digest(&(holding, name)), Charge { user: user.clone(), holding, data_bytes });
        }
    }

    pub(crate) fn charge_caller(&mut self, holding: ResourceKind, name: &Name, data_bytes: usize) {
        self.charge(self.caller.clone().as_ref(), holding, name, data_bytes);
    }

    pub(crate) fn refund(&mut self, holding: ResourceKind, name: &impl Serialize) {
        if !self.charges.is_empty()
            && let Some(charge) = self.charges.remove(&digest(&(holding, name)))
        {
            self.count(&charge.user, charge.holding, charge.data_bytes, -1);
        }
    }

    /// Returns the data bytes that an item is charged for, if this user pays for it.
    pub(crate) fn paid_bytes(&self, user: &str, holding: ResourceKind, name: &Name) -> Option<usize> {
        let charge = self.charges.get(&digest(&(holding, name)))?;
        (charge.user.as_str() == user).then_some(charge.data_bytes)
    }

    pub(crate) fn payer(&self, holding: ResourceKind, name: &Name) -> Option<&Name> {
        self.charges.get(&digest(&(holding, name))).map(|charge| &charge.user)
    }
}

fn parent_key(user: &str, parent: JobId) -> u64 {
    digest(&(ResourceKind::ResultRoom, user, parent))
}

/// Returns the price of one option. A job's owner and labels cost nothing here.
fn option_price(option: &JobOption, queue: &str) -> usize {
    let names = option.name().map_or(0, |name| queue.len() + 2 * name.len());
    match option {
        JobOption::Owner(_) | JobOption::Needs(_) | JobOption::FixedTime => 0,
        JobOption::Notes(_) | JobOption::Weight { .. } | JobOption::Expires { .. } | JobOption::Moved(_) => EVENT_BYTES,
        JobOption::Key(_) => ORDERING_KEY_BYTES + names,
        JobOption::Progress(progress) if !progress.steps.is_empty() => {
            PROGRESS_BYTES + STEP_BYTES * progress.steps.len() + progress.step_bytes()
        }
        _ => OPTION_BYTES + names,
    }
}
