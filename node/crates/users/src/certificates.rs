//! An inventory of the client certificates that have been issued or presented, by holder name.
//!
//! Invariants:
//! - A certificate works before it is recorded, and without a quorum. The inventory affects access in one way: an
//!   application that it lists with all keys keeps them. No application is added to it with all keys.
//! - Recording a certificate never hides a valid one with another name or role, and never shortens a recorded lifetime.

use compact_str::CompactString;
use raftdeck_state_machine::{Table, Tracked};
use raftdeck_types::{Role, WallTime};
use serde::{Deserialize, Serialize};

use crate::Grant;

/// Maximum number of names with recorded certificates.
pub const CERTIFICATE_NAMES_MAX: usize = 10_000;

/// A lower limit that applies to certificates for the etcd port. These may come from another team's CA, and must not be
/// able to fill the table.
const ETCD_NAMES_MAX: usize = 5_000;

/// Maximum number of CAs that are remembered for one name and role. A rotation needs two.
const ISSUERS_MAX: usize = 4;

/// The kind of a certificate. Add new variants at the end, because the log stores a variant by its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum CertificateKind {
    /// `issuer` identifies the CA, which the cluster may later stop trusting.
    Client { role: Role, issuer: u32 },
    /// The certificate has no role, and works only at the etcd port.
    Etcd,
    /// Like `Client`, but limited to Celery's keys.
    CeleryClient { role: Role, issuer: u32 },
}

impl CertificateKind {
    pub fn client(role: Role, issuer: u32, has_all_keys: bool) -> CertificateKind {
        if has_all_keys {
            CertificateKind::Client { role, issuer }
        } else {
            CertificateKind::CeleryClient { role, issuer }
        }
    }

    fn role(self) -> Option<Role> {
        match self {
            CertificateKind::Client { role, .. } | CertificateKind::CeleryClient { role, .. } => Some(role),
            CertificateKind::Etcd => None,
        }
    }
}

/// One record for all certificates with the same name and kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    pub kind: CertificateKind,
    /// The latest expiry among those certificates, in Unix milliseconds.
    pub expires_ms: WallTime,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the cluster lists the certificates of {names} names, the limit is {limit}")]
pub struct TooManyNames {
    names: usize,
    limit: usize,
}

#[derive(Clone, Debug)]
pub(crate) struct CertificateTable;

impl Table for CertificateTable {
    const NAME: &'static str = "user_certificates";
    type Key = CompactString;
    /// The name's records, oldest first.
    type Value = Vec<Certificate>;

    fn heap_bytes(certificates: &Vec<Certificate>) -> u64 {
        size_of_val(&certificates[..]) as u64
    }
}

#[derive(Clone, Debug, Default)]
pub struct Certificates {
    pub(crate) table: Tracked<CertificateTable>,
}

impl Certificates {
    /// Returns whether a certificate of this name and role may reach all keys.
    pub(crate) fn allows_all_keys(&self, name: &str, role: Role) -> bool {
        let has_all_keys =
            |old: &Certificate| matches!(old.kind, CertificateKind::Client { role: own, .. } if own == role);
        !Grant::of(role).opens_keys_to_application() || self.table.get(name).into_iter().flatten().any(has_all_keys)
    }

    /// Returns the record for a certificate, with the keys that it really reaches.
    pub fn as_granted(&self, name: &str, certificate: Certificate) -> Certificate {
        let CertificateKind::Client { role, issuer } = certificate.kind else { return certificate };
        Certificate { kind: CertificateKind::client(role, issuer, self.allows_all_keys(name, role)), ..certificate }
    }

    /// Returns whether recording this certificate would add anything to the inventory.
    pub fn would_add(&self, name: &str, new: Certificate, now: WallTime) -> bool {
        let mut recorded = self.table.get(name).into_iter().flatten();
        new.expires_ms > now && !recorded.any(|old| old.kind == new.kind && old.expires_ms >= new.expires_ms)
    }

    /// Checks that a certificate can be recorded. Returns the expired name that must be evicted for it, if any.
    pub fn check_capacity(
        &self,
        name: &str,
        kind: CertificateKind,
        now: WallTime,
    ) -> Result<Option<CompactString>, TooManyNames> {
        let names = self.table.len();
        let limit = if kind == CertificateKind::Etcd { ETCD_NAMES_MAX } else { CERTIFICATE_NAMES_MAX };
        if names < limit || self.table.get(name).is_some() {
            return Ok(None);
        }
        match self.expired_name(now) {
            Some(expired) => Ok(Some(expired.clone())),
            None => Err(TooManyNames { names, limit }),
        }
    }

    /// Returns whether a new name would be refused for any kind of certificate that is in use.
    pub fn is_full(&self, now: WallTime) -> bool {
        let has_etcd = self.unexpired(now).any(|(_, certificate)| certificate.kind == CertificateKind::Etcd);
        let limit = if has_etcd { ETCD_NAMES_MAX } else { CERTIFICATE_NAMES_MAX };
        self.table.len() >= limit && self.expired_name(now).is_none()
    }

    /// Returns the certificates that have not expired, by name.
    pub fn unexpired(&self, now: WallTime) -> impl Iterator<Item = (&CompactString, Certificate)> {
        let all =
            self.table.iter().flat_map(|(name, records)| records.iter().map(move |certificate| (name, *certificate)));
        all.filter(move |(_, certificate)| certificate.expires_ms > now)
    }

    /// Records a certificate, unless it adds nothing to the inventory. Fails if there is no room for a new name.
    pub(crate) fn record(&mut self, name: &CompactString, new: Certificate, now: WallTime) -> Result<(), TooManyNames> {
        if !self.would_add(name, new, now) {
            return Ok(());
        }
        if let Some(expired) = self.check_capacity(name, new.kind, now)? {
            self.table.remove(&expired);
        }
        let mut records = self.table.get(name).cloned().unwrap_or_default();
        // Drop the name's expired records, and the record that the new one replaces.
        records.retain(|old| old.expires_ms > now && old.kind != new.kind);

        // Only evict a record with the same role, so that every role stays listed.
        let has_same_role = |old: &Certificate| old.kind.role() == new.kind.role();
        if records.iter().copied().filter(has_same_role).count() >= ISSUERS_MAX
            && let Some(oldest) = records.iter().position(has_same_role)
        {
            records.remove(oldest);
        }
        records.push(new);
        records.shrink_to_fit();
        self.table.insert(name.clone(), records);
        Ok(())
    }

    /// Returns a name whose certificates have all expired, if there is one.
    fn expired_name(&self, now: WallTime) -> Option<&CompactString> {
        let (name, _) = self.table.iter().find(|(_, records)| records.iter().all(|record| record.expires_ms <= now))?;
        Some(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(role: Role, issuer: u32, expires_ms: u64) -> Certificate {
        Certificate { kind: CertificateKind::Client { role, issuer }, expires_ms: WallTime(expires_ms) }
    }

    #[test]
    fn later_certificates_hide_neither_a_role_nor_its_lifetime() {
        let mut all = Certificates::default();
        let name = "alice".into();
        let admin = client(Role::Admin, 0, 100);
        all.record(&name, admin, WallTime::ZERO).unwrap();
        all.record(&name, client(Role::Admin, 0, 50), WallTime::ZERO).unwrap();
        for issuer in 0..20 {
            all.record(&name, client(Role::Viewer, issuer, 200), WallTime::ZERO).unwrap();
        }
        assert_eq!(all.unexpired(WallTime(99)).next(), Some((&name, admin)));
        assert_eq!(all.unexpired(WallTime(99)).count(), 1 + ISSUERS_MAX);
        assert_eq!(all.unexpired(WallTime(100)).count(), ISSUERS_MAX);
    }

    #[test]
    fn names_are_limited_and_only_expired_ones_are_evicted() {
        let mut all = Certificates::default();
        let etcd = Certificate { kind: CertificateKind::Etcd, expires_ms: WallTime(100) };
        for number in 0..ETCD_NAMES_MAX {
            all.record(&number.to_string().into(), etcd, WallTime::ZERO).unwrap();
        }
        assert!(all.record(&"more".into(), etcd, WallTime::ZERO).is_err());
        let worker = client(Role::Worker, 0, 200);
        for number in ETCD_NAMES_MAX..CERTIFICATE_NAMES_MAX {
            all.record(&number.to_string().into(), worker, WallTime::ZERO).unwrap();
        }
        assert!(all.is_full(WallTime(99)));
        assert!(all.record(&"more".into(), worker, WallTime(99)).is_err());
        assert_eq!(all.record(&"0".into(), worker, WallTime(99)), Ok(()));
        assert_eq!(all.record(&"more".into(), worker, WallTime(100)), Ok(()));
        assert_eq!(all.table.len(), CERTIFICATE_NAMES_MAX);
        assert!(!all.would_add("0", worker, WallTime(100)));
    }
}
