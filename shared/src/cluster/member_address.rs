//! The addresses of a member, in the form in which nodes exchange them.

use super::{Address, NodeEntry};
use crate::wire::MemberAddress;

impl From<&NodeEntry> for MemberAddress {
    fn from(entry: &NodeEntry) -> MemberAddress {
        MemberAddress {
            node: entry.id.0,
            name: entry.name.clone(),
            peer: entry.peer.to_string(),
            api: entry.api.to_string(),
            etcd: entry.etcd.as_ref().map(Address::to_string).unwrap_or_default(),
            http: entry.http.as_ref().map(Address::to_string).unwrap_or_default(),
            moved: false,
        }
    }
}

impl MemberAddress {
    /// Lists the member's addresses as (setting name, address), skipping optional ports that are not set.
    pub fn ports(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let required = [("peer", self.peer.as_str()), ("api", self.api.as_str())];
        let optional = [("etcd", self.etcd.as_str()), ("http", self.http.as_str())];
        required.into_iter().chain(optional.into_iter().filter(|(_, address)| !address.is_empty()))
    }

    /// Returns a text such as `peer a:7201, api a:7101`.
    #[must_use]
    pub fn describe_ports(&self) -> String {
        Vec::from_iter(self.ports().map(|(port, address)| format!("{port} {address}"))).join(", ")
    }
}
