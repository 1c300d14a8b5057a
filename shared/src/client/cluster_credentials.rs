//! Ties a client to one cluster. Addresses alone do not: another cluster may use the same ports or hosts later.

use std::{sync::Arc, time::Duration};

use super::{Channel, Client, ClientError, Credentials, Dial, Keys, NotConnected, connection::Connector};

/// Credentials, and the id of the cluster if it is known.
///
/// Every call names that id, and a node of another cluster refuses it. A client treats such a node like one that is down.
#[derive(Clone, Debug, Default)]
pub struct ClusterCredentials {
    pub(super) credentials: Credentials,
    cluster_id: Option<Arc<str>>,
}

impl Credentials {
    /// Uses these credentials only with the cluster that has this `cluster_id` in its file.
    #[must_use]
    pub fn for_cluster(self, cluster_id: &str) -> ClusterCredentials {
        ClusterCredentials { credentials: self, cluster_id: Some(cluster_id.into()) }
    }
}

/// For whichever cluster answers.
impl From<Credentials> for ClusterCredentials {
    fn from(credentials: Credentials) -> ClusterCredentials {
        ClusterCredentials { credentials, cluster_id: None }
    }
}

impl ClusterCredentials {
    #[must_use]
    pub fn cluster_id(&self) -> Option<&str> {
        self.cluster_id.as_deref()
    }

    /// The credentials without the id.
    #[must_use]
    pub fn unbound(&self) -> &Credentials {
        &self.credentials
    }

    #[must_use]
    pub fn has_tls(&self) -> bool {
        !matches!(self.credentials, Credentials::None)
    }

    /// As [`Client::with_credentials`].
    ///
    /// # Errors
    /// The list is empty.
    pub fn client(&self, addresses: impl IntoIterator<Item = String>) -> Result<Client, ClientError> {
        Client::of_cluster(self.clone(), addresses.into_iter().collect())
    }

    /// As [`Keys::new`].
    ///
    /// # Errors
    /// The list is empty, an address is malformed, or the certificate cannot be used.
    pub fn keys(&self, addresses: impl IntoIterator<Item = String>) -> Result<Keys, ClientError> {
        Keys::of_cluster(self, addresses)
    }

    /// As [`Credentials::channel`].
    ///
    /// # Errors
    /// The address or the id is malformed, or the certificate cannot be used.
    pub fn channel(&self, address: &str) -> Result<Channel, ClientError> {
        Ok(Connector::new(&self.credentials, self.cluster_id(), address, Dial::default())?.channel())
    }

    /// As [`Credentials::connect`].
    ///
    /// # Errors
    /// Has the probable cause.
    pub async fn connect(&self, address: &str, dial: Dial) -> Result<(Channel, Option<Duration>), NotConnected> {
        self.credentials.connect_to_cluster(self.cluster_id(), address, dial).await
    }
}
