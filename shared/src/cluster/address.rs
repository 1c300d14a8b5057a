//! The address of a node: `HOST:PORT`, where the host is a name or an IP address.
//!
//! A name is resolved on every connection, so a node is still found if it comes back with a different IP address.

use std::{fmt, net::SocketAddr};

use serde::{Deserialize, Serialize};

/// An address by which clients or other nodes reach a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Address(String);

impl Address {
    #[must_use]
    pub fn port(&self) -> u16 {
        self.0.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).unwrap_or_default()
    }

    /// Returns the host name or IP address.
    #[must_use]
    pub fn host(&self) -> &str {
        self.0.rsplit_once(':').map_or(&*self.0, |(host, _)| host.trim_matches(['[', ']']))
    }

    /// Returns the socket address, or `None` if the host is a name.
    #[must_use]
    pub fn socket(&self) -> Option<SocketAddr> {
        self.0.parse().ok()
    }

    /// Returns true if the host is `localhost` or a loopback address.
    #[must_use]
    pub fn is_local(&self) -> bool {
        self.socket().map_or_else(|| self.0.starts_with("localhost:"), |address| address.ip().is_loopback())
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl From<Address> for String {
    fn from(address: Address) -> String {
        address.0
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Address {
        Address(address.to_string())
    }
}

impl TryFrom<String> for Address {
    type Error = String;

    fn try_from(text: String) -> Result<Address, String> {
        check_address(&text)?;
        let address = Address(text);
        if address.socket().is_some_and(|address| address.ip().is_unspecified()) {
            return Err(format!(
                "{address} does not say where the node is reached: give a name or an IP address, and listen on this one with \
                 listen_api or listen_peer"
            ));
        }
        Ok(address)
    }
}

/// Checks that an address is `HOST:PORT`.
///
/// # Errors
/// The address is malformed.
pub fn check_address(text: &str) -> Result<(), String> {
    let refuse = || Err(format!("{text:?} is not HOST:PORT"));
    if text.parse::<SocketAddr>().is_ok() {
        return Ok(());
    }
    let Some((host, port)) = text.rsplit_once(':') else { return refuse() };
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    if host.is_empty() || host.len() > 253 || !host.chars().all(plain) || port.parse::<u16>().is_err() {
        return refuse();
    }
    Ok(())
}
