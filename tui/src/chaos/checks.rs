//! The workloads that `chaos` runs besides jobs: schedules, keys and locks. Each checks its own guarantees.
//!
//! A failed call proves nothing, so we only check successful replies. No check compares the clocks of two nodes.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    fmt,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use raftdeck_admin::{
    connect::{CALL_TIMEOUT, Target},
    failure::Failure,
    load::{Clients, VIOLATIONS_MAX},
};
use raftdeck_shared::{
    client::{KeyRange, Keys},
    etcd::etcdserverpb::KeyValue,
    wire::{
        ChangeScheduleRequest, ListRequest, NewJob, Schedule, ScheduleFire, SetScheduleRequest,
        change_schedule_request::Change,
    },
};
use raftdeck_text::{ms, now_ms};
use serde::Serialize;
use tokio::{sync::watch, time::sleep};

use super::actions::retry;

const SCHEDULES: usize = 3;

/// How often to check a schedule's history. This is far shorter than the period that the history covers.
const FIRES_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Schedules expire this long after the run, in case we fail to remove them.
const SCHEDULE_EXPIRY_MARGIN: Duration = Duration::from_secs(600);

const KEYS: usize = 32;

const CONTENDERS: usize = 3;

const LOCK_TTL: Duration = Duration::from_secs(5);

/// How long a holder relies on its lock after requesting the lease. The rest of the TTL is the usual safety margin.
const LOCK_TRUSTED: Duration = Duration::from_secs(4);

const PAUSE: Duration = Duration::from_millis(300);

/// Counts of what was checked.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct Checked {
    /// Jobs that depended on another job.
    pub(super) children: u64,
    /// Jobs that were reread long after they finished.
    pub(super) audited: u64,
    pub(super) fires: u64,
    pub(super) puts: u64,
    pub(super) locks: u64,
}

impl fmt::Display for Checked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Checked { children, audited, fires, puts, locks } = self;
        write!(
            f,
            "{children} jobs after their parents, {audited} finished jobs read again, {fires} fires of schedules, {puts} puts, \
             {locks} holds of a lock"
        )
    }
}

pub(super) struct Checks {
    /// The prefix of our schedules and keys, unique to this run.
    name: String,
    clients: Clients,
    targets: watch::Receiver<Target>,
    pub(super) checked: RefCell<Checked>,
    pub(super) violations: RefCell<Vec<String>>,
    fires: RefCell<[Fires; SCHEDULES]>,
    written: RefCell<[AcknowledgedPuts; KEYS]>,
    lock: Cell<Holder>,
}

/// Maps each *fire* (a scheduled run, identified by its due time) in a schedule's history to the job that it created.
#[derive(Default)]
struct Fires(BTreeMap<u64, u64>);

#[derive(Clone, Default)]
struct AcknowledgedPuts {
    puts: i64,
    revision: i64,
    value: String,
}

/// The latest holder of the lock, with its fencing token.
#[derive(Clone, Copy, Default)]
struct Holder {
    token: i64,
    /// When the holder stops relying on the lock, or `None` if it has released the lock.
    until: Option<Instant>,
}

impl Fires {
    /// Checks that no time fired twice or was forgotten, and returns the number of new fires. `jobs` are the newest
    /// jobs in the schedule's queue, and must be listed before reading `history`.
    fn check_next(&mut self, jobs: &[u64], history: &[ScheduleFire]) -> Result<u64, String> {
        let now: BTreeMap<u64, u64> =
            history.iter().filter_map(|fire| Some((fire.scheduled_at_ms, fire.job?))).collect();
        let before = std::mem::replace(&mut self.0, now.clone());
        let first_ms = history.first().map_or(0, |fire| fire.scheduled_at_ms);
        for (time_ms, job) in before.range(first_ms..) {
            match now.get(time_ms) {
                Some(same) if same == job => {}
                Some(other) => return Err(format!("its time {time_ms} has fired twice, as jobs {job} and {other}")),
                None => return Err(format!("its time {time_ms} had job {job}, and is gone")),
            }
        }
        // Every job created since the history's oldest fire must belong to one of its fires.
        let oldest = now.values().min().copied().unwrap_or(u64::MAX);
        if let Some(job) = jobs.iter().find(|job| **job > oldest && now.values().all(|known| known != *job)) {
            return Err(format!("job {job} has no time of its own, so a time has fired twice"));
        }
        Ok(now.keys().filter(|time_ms| !before.contains_key(time_ms)).count() as u64)
    }
}

impl AcknowledgedPuts {
    /// Returns true if `found` reflects all acknowledged puts. Unacknowledged puts may also have applied, even late.
    fn is_reflected_in(&self, found: Option<&KeyValue>) -> bool {
        let Some(found) = found else { return self.puts == 0 };
        let is_newest = found.mod_revision == self.revision && found.value == self.value.as_bytes();
        found.version >= self.puts && (is_newest || found.mod_revision > self.revision)
    }
}

impl Holder {
    /// Checks that the next holder, which got `token` at `now`, doesn't overlap with this one and has a higher token.
    fn check_next(self, token: i64, now: Instant) -> Result<(), String> {
        match self.until.filter(|until| *until > now) {
            Some(until) => {
                Err(format!("token {token} got it while token {} held it for {} ms more", self.token, ms(until - now)))
            }
            None if token <= self.token => Err(format!("token {token} got it after token {}", self.token)),
            None => Ok(()),
        }
    }
}

impl Checks {
    pub(super) fn new(clients: Clients, targets: watch::Receiver<Target>) -> Checks {
        let (checked, violations, fires, written, lock) = Default::default();
        Checks { name: format!("chaos-{}", now_ms()), clients, targets, checked, violations, fires, written, lock }
    }

    fn record_violation(&self, what: String) {
        let mut violations = self.violations.borrow_mut();
        if violations.len() < VIOLATIONS_MAX {
            violations.push(what);
        }
    }

    /// Runs all workloads until the future is dropped.
    pub(super) async fn run(&self, length: Duration, rate: u32) {
        let schedules = join_all((0..SCHEDULES).map(|number| self.run_schedule(number, length)));
        tokio::join!(schedules, self.write_keys(rate), join_all((0..CONTENDERS).map(|_| self.contend())));
    }

    /// Checks the schedules and keys one last time, and removes them.
    pub(super) async fn finish(&self, timeout: Duration) -> Result<(), Failure> {
        for number in 0..SCHEDULES {
            let client = self.clients.borrow().clone();
            retry(timeout, async || {
                let all = client.schedules("", CALL_TIMEOUT).await?.schedules;
                let name = format!("{}-{number}", self.name);
                if all.iter().any(|status| status.schedule.as_ref().is_some_and(|own| own.name == name)) {
                    self.check_fires(number).await?;
                    self.fires.borrow_mut()[number].0.clear();
                    let change = Some(Change::Remove(true));
                    client.call(ChangeScheduleRequest { name, change, ..Default::default() }, CALL_TIMEOUT).await?;
                } else if !self.fires.borrow()[number].0.is_empty() {
                    self.record_violation(format!("schedule {name} has fired, and is gone"));
                }
                Ok(())
            })
            .await?;
        }
        if self.checked.borrow().puts == 0 {
            return Ok(());
        }
        let keys = self.targets.borrow().keys()?;
        for index in 0..KEYS {
            retry(timeout, async || self.check_key(&keys, index).await).await?;
        }
        retry(timeout, async || Ok(keys.delete(KeyRange::prefix(format!("{}/", self.name))).await?)).await.map(drop)
    }

    async fn run_schedule(&self, number: usize, length: Duration) {
        let schedule = Schedule {
            name: format!("{}-{number}", self.name),
            cron: "*/3 * * * * *".into(),
            job: Some(NewJob {
                retry_delay_ms: Some(300),
                handler: "echo".into(),
                queue: fires_queue(number),
                ..NewJob::default()
            }),
            overlap: "allow".into(),
            catch_up: "all".into(),
            end_ms: Some(now_ms() + ms(length + SCHEDULE_EXPIRY_MARGIN)),
            ..Schedule::default()
        };
        let request = SetScheduleRequest { schedule: Some(schedule), replace: false, session: None };
        loop {
            let client = self.clients.borrow().clone();
            if client.call(request.clone(), CALL_TIMEOUT).await.is_ok() {
                break;
            }
            sleep(PAUSE).await;
        }
        loop {
            sleep(FIRES_CHECK_INTERVAL).await;
            let _ = self.check_fires(number).await; // The next check will catch up.
        }
    }

    async fn check_fires(&self, number: usize) -> Result<(), Failure> {
        let client = self.clients.borrow().clone();
        let name = format!("{}-{number}", self.name);
        let newest =
            ListRequest { queue: fires_queue(number), limit: 200, allow_empty: true, ..ListRequest::default() };
        let jobs: Vec<u64> = client.list(newest, CALL_TIMEOUT).await?.jobs.iter().map(|job| job.id).collect();
        let status = client.schedules(&name, CALL_TIMEOUT).await?.schedules.pop().unwrap_or_default();
        match self.fires.borrow_mut()[number].check_next(&jobs, &status.history) {
            Ok(fires) => self.checked.borrow_mut().fires += fires,
            Err(why) => self.record_violation(format!("schedule {name}: {why}")),
        }
        Ok(())
    }

    /// Runs `step` repeatedly, creating a new client whenever the cluster's nodes change.
    async fn with_keys(&self, pause: Duration, step: impl AsyncFn(&Keys, usize) -> Result<(), Failure>) {
        let mut targets = self.targets.clone();
        let mut number = 0;
        loop {
            let Ok(keys) = targets.borrow_and_update().keys() else { return };
            while !targets.has_changed().unwrap_or(false) {
                number += 1;
                let poll_start = Instant::now();
                let pause = if step(&keys, number).await.is_ok() { pause } else { PAUSE };
                sleep(pause.max(poll_start.elapsed().min(LOCK_TTL))).await;
            }
        }
    }

    /// Writes the keys in rotation, checking each key's current value before overwriting it.
    async fn write_keys(&self, rate: u32) {
        let newest = Cell::new(0);
        self.with_keys(Duration::from_secs(4) / rate, async |keys, number| {
            let index = number % KEYS;
            let value = number.to_string();
            self.check_key(keys, index).await?;
            let revision = keys.put(self.key(index), value.clone()).await?;
            let before = newest.replace(revision);
            if revision <= before {
                self.record_violation(format!("a put got revision {revision} after another one had got {before}"));
            }
            let written = &mut self.written.borrow_mut()[index];
            *written = AcknowledgedPuts { puts: written.puts + 1, revision, value };
            self.checked.borrow_mut().puts += 1;
            Ok(())
        })
        .await;
    }

    fn key(&self, index: usize) -> String {
        format!("{}/key-{index}", self.name)
    }

    async fn check_key(&self, keys: &Keys, index: usize) -> Result<(), Failure> {
        let found = keys.get(self.key(index)).await?;
        let written = &mut self.written.borrow_mut()[index];
        if !written.is_reflected_in(found.as_ref()) {
            let AcknowledgedPuts { puts, revision, .. } = std::mem::take(written);
            let KeyValue { version, mod_revision, .. } = found.unwrap_or_default();
            self.record_violation(format!(
                "key {} had {puts} acknowledged puts up to revision {revision}, and has {version} up to {mod_revision}",
                self.key(index)
            ));
        }
        Ok(())
    }

    /// Takes the lock whenever it is free. Sometimes abandons the lock instead of releasing it, to test lease expiry.
    async fn contend(&self) {
        let key = format!("{}/lock", self.name);
        self.with_keys(PAUSE, async |keys, number| {
            if keys.get(key.clone()).await?.is_some() {
                return Ok(());
            }
            let until = Instant::now() + LOCK_TRUSTED;
            let lease = keys.grant(0, LOCK_TTL).await?;
            let created = keys.create(key.clone(), "", lease).await?;
            let now = Instant::now();
            if let Some(token) = created
                && now < until
            {
                let previous = self.lock.replace(Holder { token, until: Some(until) });
                if let Err(why) = previous.check_next(token, now) {
                    self.record_violation(format!("lock {key}: {why}"));
                }
                self.checked.borrow_mut().locks += 1;
                // Abandon the lock on every fourth attempt, so that its lease has to expire.
                if number % 4 == 0 {
                    return Ok(());
                }
                sleep(2 * PAUSE).await;
                if self.lock.get().token == token {
                    self.lock.set(Holder { token, until: None });
                }
            }
            Ok(keys.revoke(lease).await?)
        })
        .await;
    }
}

fn fires_queue(number: usize) -> String {
    format!("chaos-schedule-{number}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_that_fires_twice_or_is_forgotten_is_noticed() {
        let after = |jobs: &[u64], history: &[(u64, u64)]| {
            let fire = |(scheduled_at_ms, job): &(u64, u64)| ScheduleFire {
                scheduled_at_ms: *scheduled_at_ms,
                job: Some(*job),
                ..ScheduleFire::default()
            };
            Fires([(10, 1), (20, 2)].into()).check_next(jobs, &history.iter().map(fire).collect::<Vec<_>>())
        };
        assert_eq!(after(&[3, 2, 1], &[(20, 2), (30, 3), (40, 4)]), Ok(2));
        assert_eq!(after(&[], &[(10, 1), (20, 3)]).unwrap_err(), "its time 20 has fired twice, as jobs 2 and 3");
        assert!(after(&[4, 3, 2, 1], &[(10, 1), (20, 2), (30, 4)]).unwrap_err().starts_with("job 3 has no time"));
        assert_eq!(after(&[], &[(10, 1)]).unwrap_err(), "its time 20 had job 2, and is gone");
    }

    #[test]
    fn a_lost_put_is_noticed_and_a_late_one_is_not() {
        let written = AcknowledgedPuts { puts: 2, revision: 7, value: "b".into() };
        let has = |version, mod_revision, value: &'static str| {
            written.is_reflected_in(Some(&KeyValue {
                version,
                mod_revision,
                value: value.into(),
                ..KeyValue::default()
            }))
        };
        assert!(has(2, 7, "b") && has(3, 9, "a"));
        assert!(!has(1, 5, "a") && !has(2, 7, "a") && !has(1, 9, "c") && !written.is_reflected_in(None));
    }

    #[test]
    fn two_holders_at_once_are_noticed() {
        let now = Instant::now();
        let holder = Holder { token: 5, until: Some(now + PAUSE) };
        assert_eq!(holder.check_next(6, now).unwrap_err(), "token 6 got it while token 5 held it for 300 ms more");
        assert_eq!(holder.check_next(6, now + PAUSE), Ok(()));
        assert_eq!(holder.check_next(5, now + PAUSE).unwrap_err(), "token 5 got it after token 5");
    }
}
