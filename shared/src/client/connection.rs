//! Connections to nodes. Every client and every tool connects through [`Credentials::channel`].

use std::time::Duration;

use tonic::{Code, transport::Endpoint};

use super::{ClientError, Credentials, token::Channel};
use crate::{
    ids::NodeId,
    wire::{admin_client::AdminClient, jobs_client::JobsClient},
};

/// Largest message on the api listener: a bulk with 4 MiB of payload, and what is around it.
pub const API_MESSAGE_BYTES_MAX: usize = 6 << 20;

/// A channel without TLS. See [`Credentials::channel`].
///
/// # Errors
/// The address is malformed.
pub fn channel(address: &str) -> Result<Channel, ClientError> {
    Credentials::None.channel(address)
}

impl Credentials {
    /// A channel to `address` (`HOST:PORT`). It connects when it is first used, and again after the connection broke. A node
    /// that keeps the connection open but does not answer, such as a stopped process, is noticed within four seconds.
    ///
    /// # Errors
    /// The address is malformed, or the certificate cannot be used.
    pub fn channel(&self, address: &str) -> Result<Channel, ClientError> {
        self.channel_to(address, None)
    }

    /// As [`Credentials::channel`]. With TLS, only this node is accepted at the other end.
    ///
    /// # Errors
    /// The address is malformed, or the certificate cannot be used.
    pub fn channel_to_node(&self, address: &str, node: NodeId) -> Result<Channel, ClientError> {
        self.channel_to(address, Some(node))
    }

    fn channel_to(&self, address: &str, node: Option<NodeId>) -> Result<Channel, ClientError> {
        let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(|e| ClientError::Refused {
            code: Code::InvalidArgument,
            message: format!("address {address:?}: {e}"),
        })?;
        let endpoint = endpoint
            .connect_timeout(Duration::from_secs(1))
            .tcp_nodelay(true)
            .http2_keep_alive_interval(Duration::from_secs(2))
            .keep_alive_timeout(Duration::from_secs(2))
            .keep_alive_while_idle(true);
        self.connect(&endpoint, node).map_err(|message| ClientError::Refused { code: Code::Unauthenticated, message })
    }
}

/// The job service at the other end of a channel.
#[must_use]
pub fn jobs(channel: Channel) -> JobsClient<Channel> {
    JobsClient::new(channel)
        .max_decoding_message_size(API_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(API_MESSAGE_BYTES_MAX)
}

/// The admin service at the other end of a channel.
#[must_use]
pub fn admin(channel: Channel) -> AdminClient<Channel> {
    AdminClient::new(channel).max_decoding_message_size(API_MESSAGE_BYTES_MAX)
}
