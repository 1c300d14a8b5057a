//! Routes the unary calls of tonic's generated clients and servers through `shared/src/unary.rs`, without changing
//! their signatures.
//!
//! Tonic has no option for this, so we edit its output. The generator panics if that output changes shape.

/// The line that starts a server's dispatch.
const DISPATCH: &str = "            match req.uri().path() {\n";

/// Inserted before the dispatch, and shared by all its unary calls.
const SERVER_SETTINGS: &str = "            let unary = tonic::server::Grpc::new(crate::unary::UntypedCodec)
                .apply_compression_config(self.accept_compression_encodings, self.send_compression_encodings)
                .apply_max_message_size_config(self.max_decoding_message_size, self.max_encoding_message_size);
";

pub(crate) fn with_shared_calls(code: &str) -> String {
    let code = code.replace(DISPATCH, &format!("{SERVER_SETTINGS}{DISPATCH}"));
    in_servers(in_clients(code))
}

fn in_clients(mut code: String) -> String {
    const FIRST: &str = "self.inner\n                .ready()";
    const LAST: &str = "self.inner.unary(req, path, codec).await";
    while let Some(last) = code.find(LAST) {
        let start = code[..last].rfind(FIRST).expect("a client first waits for its channel");
        let path = between(&code[start..last], "\"/", "\"");
        let body = format!("crate::unary::call(&mut self.inner, \"/{path}\", request.into_request()).await");
        code.replace_range(start..last + LAST.len(), &body);
    }
    assert!(!code.contains("inner.unary("), "a client has a unary call of an unknown form");
    code
}

fn in_servers(mut code: String) -> String {
    const FIRST: &str = "#[allow(non_camel_case_types)]";
    const LAST: &str = "Box::pin(fut)";
    while let Some(call) = code.find("grpc.unary(method, req)") {
        let start = code[..call].rfind(FIRST).expect("each arm of the dispatch declares a type");
        let end = call + code[call..].find(LAST).expect("each arm returns a future") + LAST.len();
        let method = between(&code[start..call], ">::", "(");
        let body = format!(
            "crate::unary::Handler::new(&self.inner, |service, request| T::{method}(service, request))
                        .serve(unary, req)"
        );
        code.replace_range(start..end, &body);
    }
    assert!(!code.contains("UnaryService"), "a server has a unary call of an unknown form");
    code
}

fn between<'a>(code: &'a str, before: &str, after: &str) -> &'a str {
    let found = code.split_once(before).and_then(|(_, rest)| rest.split_once(after));
    found.unwrap_or_else(|| panic!("expected {before}..{after} in: {code}")).0
}
