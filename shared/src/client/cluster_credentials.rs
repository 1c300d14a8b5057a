//! Binds a client to one cluster. Addresses are not enough, since another cluster may later reuse the hosts or ports.

use std::{sync::Arc, time::Duration};

use super::{Channel, Client, ClientError, Credentials, Dial, Keys, NotConnected, Passage, connection::Connector};

/// Credentials together with the cluster's id, if known.
///
/// Every call carries the id, and nodes of other clusters refuse the call. The client treats such nodes as down.
#[derive(Clone, Debug, Default)]
pub struct ClusterCredentials {
    pub(super) credentials: Credentials,
    cluster_id: Option<Arc<str>>,
    pub(super) passage: Option<Arc<dyn Passage>>,
}

impl Credentials {
    /// Restricts these credentials to the cluster with this `cluster_id` in its cluster file.
    #[must_use]
    pub fn for_cluster(self, cluster_id: &str) -> ClusterCredentials {
        ClusterCredentials { credentials: self, cluster_id: Some(cluster_id.into()), passage: None }
    }
}

/// Without a cluster id, the credentials accept whichever cluster answers.
impl From<Credentials> for ClusterCredentials {
    fn from(credentials: Credentials) -> ClusterCredentials {
        ClusterCredentials { credentials, cluster_id: None, passage: None }
    }
}

impl ClusterCredentials {
    #[must_use]
    pub fn cluster_id(&self) -> Option<&str> {
        self.cluster_id.as_deref()
    }

    /// Makes all connections lead through a node's passage.
    #[doc(hidden)]
    #[must_use]
    pub fn through(self, passage: Arc<dyn Passage>) -> ClusterCredentials {
        ClusterCredentials { passage: Some(passage), ..self }
    }

    /// Returns the credentials without the cluster id.
    #[doc(hidden)]
    #[must_use]
    pub fn unbound(&self) -> &Credentials {
        &self.credentials
    }

    #[doc(hidden)]
    #[must_use]
    pub fn has_tls(&self) -> bool {
        !matches!(self.credentials, Credentials::None)
    }

    /// Creates a client for this cluster. See [`Client::with_credentials`].
    ///
    /// # Errors
    /// The list is empty.
    pub fn client(&self, addresses: impl IntoIterator<Item = String>) -> Result<Client, ClientError> {
        Client::of_cluster(self.clone(), addresses.into_iter().collect())
    }

    /// Creates a key-value client for this cluster. See [`Keys::new`].
    ///
    /// # Errors
    /// The list is empty, an address is malformed, or the certificate cannot be used.
    pub fn keys(&self, addresses: impl IntoIterator<Item = String>) -> Result<Keys, ClientError> {
        Keys::of_cluster(self, addresses)
    }

    /// Creates a channel that connects on first use. See [`Credentials::channel`].
    ///
    /// # Errors
    /// The address or the id is malformed, or the certificate cannot be used.
    #[doc(hidden)]
    pub fn channel(&self, address: &str) -> Result<Channel, ClientError> {
        Ok(Connector::new(self, address, Dial::default())?.channel())
    }

    /// Connects immediately. See [`Credentials::connect`].
    ///
    /// # Errors
    /// The connection failed. The error gives the probable cause.
    #[doc(hidden)]
    pub async fn connect(&self, address: &str, dial: Dial) -> Result<(Channel, Option<Duration>), NotConnected> {
        Connector::connect_now(self, address, dial).await
    }
}
