//! Attaches the client's token and cluster id to every call, and a node's id to the calls of that node.

use tonic::{
    Request, Status,
    metadata::AsciiMetadataValue,
    service::{Interceptor, interceptor::InterceptedService},
};

use crate::calls::{CLUSTER_HEADER, NODE_HEADER};

/// A connection to a node.
pub type Channel = InterceptedService<tonic::transport::Channel, Bearer>;

/// The headers sent with every call. The `Debug` output hides the token.
#[derive(Clone, Debug, Default)]
pub struct Bearer {
    authorization: Option<AsciiMetadataValue>,
    pub(super) cluster_id: Option<AsciiMetadataValue>,
    pub(super) node: Option<AsciiMetadataValue>,
}

impl Bearer {
    pub(super) fn new(token: &str) -> Result<Bearer, String> {
        let token = token.trim();
        let expected = "expected a token of printable ASCII characters in one line";
        if !token.is_ascii() {
            return Err(expected.into());
        }
        let mut value: AsciiMetadataValue = format!("Bearer {token}").parse().map_err(|_| expected)?;
        value.set_sensitive(true);
        Ok(Bearer { authorization: Some(value), ..Bearer::default() })
    }
}

impl Interceptor for Bearer {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(value) = &self.authorization {
            request.metadata_mut().insert("authorization", value.clone());
        }
        if let Some(value) = &self.cluster_id {
            request.metadata_mut().insert(CLUSTER_HEADER, value.clone());
        }
        if let Some(value) = &self.node {
            request.metadata_mut().insert(NODE_HEADER, value.clone());
        }
        Ok(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_trimmed_and_must_be_one_line_of_ascii() {
        assert_eq!(Bearer::new(" abc\r\n").unwrap().authorization.unwrap(), "Bearer abc");
        assert!(Bearer::new("\u{feff}abc").is_err());
        assert!(Bearer::new("abc\ndef").is_err());
    }
}
