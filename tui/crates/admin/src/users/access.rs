//! The access list: every name that has a user or a certificate, with its effective rights.
//!
//! The cluster records the certificates that were issued or presented while it was running. We add the certificates in
//! the local directory, to cover those issued while it was down.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_shared::{
    identity::Role,
    task,
    wire::{CertificateRecording, ClientCertificate, Grant, User, UsersReply},
};
use raftdeck_text::{count, day};
use raftdeck_users::CELERY_KEYS;
use serde::{Serialize, Serializer};

use super::rows::{describe_grant, user_row};
use crate::{
    certificates,
    connect::Target,
    failure::Failure,
    list::{Reader, Row},
};

#[derive(Clone, Debug, Default)]
pub struct AccessList {
    accounts: BTreeMap<String, Account>,
    recording: CertificateRecording,
}

/// A name, with its user, its certificates, or both.
#[derive(Clone, Debug, Default)]
pub struct Account {
    pub name: String,
    pub user: Option<User>,
    /// The user was removed, so its certificates are refused.
    pub is_removed: bool,
    /// The certificates, keyed by their role. A certificate for the etcd port has no role.
    certificates: BTreeMap<Option<Role>, Validity>,
}

/// Whether a certificate is trusted, and when it expires.
///
/// If a name has several certificates with the same role, we list the best one according to the derived ordering. The
/// field order therefore matters: a trusted certificate wins, then one with all keys, and then the last to expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Validity {
    is_trusted: bool,
    has_all_keys: bool,
    expires_ms: u64,
}

impl AccessList {
    pub async fn read(reader: &Reader) -> Result<AccessList, Failure> {
        let mut reply = reader.client.users(reader.timeout).await?;
        reply.certificates.extend(local_certificates(&reader.target).await?);
        Ok(AccessList::of(reply))
    }

    pub fn of(reply: UsersReply) -> AccessList {
        let mut list = AccessList { accounts: BTreeMap::new(), recording: reply.recording() };
        for user in reply.users {
            let account = list.get_or_add(&user.name);
            account.user = Some(user);
        }
        for certificate in reply.certificates {
            let role = certificate.role.parse::<Role>().ok();
            // If we know nothing about the CA, assume that it is trusted rather than hide possible access.
            let is_unknown = role.is_none() || reply.trusted_issuers.is_empty();
            let is_trusted = is_unknown || reply.trusted_issuers.contains(&certificate.issuer);
            let validity = Validity {
                is_trusted,
                has_all_keys: !certificate.celery_keys_only,
                expires_ms: certificate.expires_ms,
            };
            let listed = list.get_or_add(&certificate.name).certificates.entry(role).or_insert(validity);
            *listed = validity.max(*listed);
        }
        // A removed user is listed only for its certificates.
        for name in reply.removed {
            if let Some(account) = list.accounts.get_mut(&name) {
                account.is_removed = true;
            }
        }
        list
    }

    fn get_or_add(&mut self, name: &str) -> &mut Account {
        self.accounts.entry(name.to_owned()).or_insert_with(|| Account { name: name.to_owned(), ..Account::default() })
    }

    pub fn get(&self, name: &str) -> Option<&Account> {
        self.accounts.get(name)
    }

    pub fn user(&self, name: &str) -> Option<&User> {
        self.get(name)?.user.as_ref()
    }

    pub fn accounts(&self) -> impl Iterator<Item = &Account> {
        self.accounts.values()
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.accounts.keys().map(String::as_str)
    }

    /// Returns a warning if the list may lack certificates that are in use.
    pub fn warning(&self) -> Option<&'static str> {
        match self.recording {
            CertificateRecording::Unspecified | CertificateRecording::Active => None,
            CertificateRecording::Full => {
                Some("certificates may be missing: the cluster has reached the limit of names that it records")
            }
        }
    }
}

/// The JSON output. Certificates have their own array, because scripts pass the entries of `users` to commands that
/// require a user.
#[derive(Default, Serialize)]
struct Report<'a> {
    users: Vec<ListedUser<'a>>,
    certificates: Vec<ListedCertificate<'a>>,
}

#[derive(Serialize)]
struct ListedUser<'a> {
    name: &'a str,
    role: String,
    roles: Vec<String>,
    disabled: bool,
    queues: Vec<String>,
    key_prefixes: Vec<String>,
    tokens: Vec<ListedToken<'a>>,
}

#[derive(Serialize)]
struct ListedToken<'a> {
    id: &'a str,
    expires_ms: u64,
}

#[derive(Serialize)]
struct ListedCertificate<'a> {
    name: &'a str,
    role: Option<&'a str>,
    roles_in_force: Vec<String>,
    trusted: bool,
    expires_ms: u64,
}

impl Serialize for AccessList {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut report = Report::default();
        for account in self.accounts() {
            report.users.extend(account.user.as_ref().map(listed_user));
            for (role, validity) in &account.certificates {
                report.certificates.push(ListedCertificate {
                    name: &account.name,
                    role: role.map(Role::as_str),
                    roles_in_force: account.roles_in_force(*role, *validity),
                    trusted: validity.is_trusted,
                    expires_ms: validity.expires_ms,
                });
            }
        }
        report.serialize(serializer)
    }
}

fn listed_user(user: &User) -> ListedUser<'_> {
    let grant = user.grant.clone().unwrap_or_default();
    let roles = grant.all_roles().to_vec();
    let Grant { role, queues, key_prefixes, .. } = grant;
    let tokens = user.tokens.iter().map(|token| ListedToken { id: &token.id, expires_ms: token.expires_ms }).collect();
    ListedUser { name: &user.name, role, roles, disabled: user.disabled, queues, key_prefixes, tokens }
}

impl Account {
    /// Returns whether the cluster refuses the certificates with this name.
    pub fn is_locked_out(&self) -> bool {
        self.is_removed || self.user.as_ref().is_some_and(|user| user.disabled)
    }

    /// Returns the roles in the trusted certificates. They apply unless a user of the same name overrides them.
    pub fn certified_roles(&self) -> BTreeSet<Role> {
        let mut roles = BTreeSet::new();
        for (role, validity) in &self.certificates {
            if validity.is_trusted {
                roles.extend(*role);
            }
        }
        roles
    }

    /// Describes the account's effective rights and its credentials.
    pub fn summary(&self) -> String {
        let mut parts = Vec::new();
        match &self.user {
            Some(user) if user.disabled => parts.push("disabled".to_owned()),
            Some(user) => {
                parts.push(describe_grant(&user.grant.clone().unwrap_or_default()));
                parts.push(count(user.tokens.len(), "token"));
            }
            None => {}
        }
        parts.extend(self.certificate_list().map(|list| format!("certificates: {list}")));
        parts.join("; ")
    }

    pub fn row(&self) -> Row {
        let row = match &self.user {
            Some(user) => user_row(user),
            None => self.row_without_user(),
        };
        row.field("certificates", self.certificate_list())
    }

    /// Returns the row for a name that has only certificates. We show it as if it were a user with their roles.
    fn row_without_user(&self) -> Row {
        let roles = if self.is_removed { BTreeSet::new() } else { self.certified_roles() };
        let mut grant = Grant { roles: roles.iter().map(Role::to_string).collect(), ..Grant::default() };
        let mut trusted = self.certificates.values().filter(|validity| validity.is_trusted);
        if !trusted.any(|validity| validity.has_all_keys) {
            grant.key_prefixes.push(CELERY_KEYS.to_owned());
        }
        let mut row = user_row(&User { name: self.name.clone(), grant: Some(grant), ..User::default() });
        if roles.is_empty() {
            let keys =
                if self.certificates.contains_key(&None) && !self.is_removed { "as etcd permits" } else { "none" };
            row.set("role", "none".into());
            row.set("queues", "none".into());
            row.set("keys", keys.into());
        }
        row
    }

    /// Returns the roles that a certificate really grants. If a user has the same name, the user's roles apply instead.
    fn roles_in_force(&self, certified: Option<Role>, validity: Validity) -> Vec<String> {
        let Some(role) = certified else { return Vec::new() };
        if !validity.is_trusted || self.is_locked_out() {
            return Vec::new();
        }
        match &self.user {
            Some(user) => user.grant.clone().unwrap_or_default().all_roles().to_vec(),
            None => vec![role.to_string()],
        }
    }

    /// Formats the certificates, such as `admin until 2030-01-31, viewer until 2030-06-30`.
    fn certificate_list(&self) -> Option<String> {
        if self.certificates.is_empty() {
            return None;
        }
        let mut parts = Vec::new();
        for (role, validity) in self.certificates.iter().rev() {
            let remark = match &self.user {
                _ if !validity.is_trusted => " (untrusted CA)",
                _ if self.is_locked_out() => " (refused)",
                Some(_) if role.is_some() => " (overridden)",
                Some(_) | None => "",
            };
            let role = role.map_or("etcd port", Role::as_str);
            parts.push(format!("{role} until {}{remark}", day(validity.expires_ms)));
        }
        Some(parts.join(", "))
    }
}

/// Returns the valid client certificates in the directory that the cluster file names.
pub async fn local_certificates(target: &Target) -> Result<Vec<ClientCertificate>, Failure> {
    let Some(file) = &target.file else { return Ok(Vec::new()) };
    let Some(tls) = &file.tls else { return Ok(Vec::new()) };
    let directory = tls.folder(&target.location.cluster_file("certificates")?);
    let cluster_id = file.cluster_id.clone();
    Ok(task::spawn_blocking(move || certificates::rows::issued_clients(&directory, &cluster_id)).await?)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_certificate_of_a_forgotten_ca_gives_no_role() {
        let certificate = |role: &str, issuer, expires_ms| ClientCertificate {
            name: "ann".into(),
            role: role.into(),
            expires_ms,
            issuer,
            celery_keys_only: false,
        };
        let certificates = vec![certificate("admin", 1, 0), certificate("viewer", 2, 0), certificate("viewer", 1, 9)];
        let list = AccessList::of(UsersReply { certificates, trusted_issuers: vec![2], ..UsersReply::default() });
        let row = list.get("ann").unwrap().row();
        assert_eq!(row.cell("role"), "viewer");
        assert!(row.cell("certificates").contains("(untrusted CA), viewer"));
        assert_eq!(json!(list)["certificates"][1]["roles_in_force"], json!([]));
    }
}
