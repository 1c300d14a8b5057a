//! Sends the token of a client with each of its calls.

use tonic::{
    Request, Status,
    metadata::AsciiMetadataValue,
    service::{Interceptor, interceptor::InterceptedService},
};

/// A connection to a node.
pub type Channel = InterceptedService<tonic::transport::Channel, Bearer>;

/// The header `authorization`, if the client has a token. `Debug` does not show it.
#[derive(Clone, Debug, Default)]
pub struct Bearer(Option<AsciiMetadataValue>);

impl Bearer {
    pub(super) fn new(token: &str) -> Result<Bearer, String> {
        let value = format!("Bearer {}", token.trim_start_matches('\u{feff}').trim()).parse();
        let mut value: AsciiMetadataValue =
            value.map_err(|_| "expected a token of printable characters in one line")?;
        value.set_sensitive(true);
        Ok(Bearer(Some(value)))
    }
}

impl Interceptor for Bearer {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(value) = &self.0 {
            request.metadata_mut().insert("authorization", value.clone());
        }
        Ok(request)
    }
}
