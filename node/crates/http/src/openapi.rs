//! Generates the OpenAPI 3.1 description of the routes.

use raftdeck_types::limits::KEY_BYTES_MAX;
use schemars::{SchemaGenerator, generate::SchemaSettings};
use serde_json::{Map, Value, json};

use crate::{
    error::Error,
    route::{Route, has_body},
};

/// The pattern of a name, such as that of a handler or a worker.
pub(crate) const NAME: &str = "^[A-Za-z0-9._:-]{1,128}$";

/// The pattern of a queue's name, which may have a tag in braces and a number of partitions.
pub(crate) const QUEUE: &str = r"^[A-Za-z0-9._:\{\}@-]{1,128}$";

/// The error responses, which we list for every route.
const ERRORS: [(u16, &str); 11] = [
    (400, "A field is wrong"),
    (401, "The token is missing or not valid"),
    (403, "The user may not do this, or the request comes from a web page"),
    (404, "There is no such job or schedule"),
    (408, "The body came too slowly"),
    (409, "The state of the job does not allow it, its lease has ended, or a key or a name is taken"),
    (413, "The body, the payload or the result is too large"),
    (415, "The body is not application/json"),
    (429, "A limit is reached; try again later"),
    (503, "Nothing was done, because there is no leader; try again"),
    (504, "The outcome is unknown: the request may have taken effect"),
];

pub(crate) fn describe(routes: &[Route]) -> Value {
    let settings =
        SchemaSettings::draft2020_12().with(|settings| settings.definitions_path = "/components/schemas".into());
    // Requests and replies need separate generators, because a type's schema can depend on the direction.
    let mut inputs = settings.clone().into_generator();
    let mut outputs = settings.for_serialize().into_generator();
    let mut paths = json!({});
    for route in routes {
        paths[route.path][route.method.as_str().to_lowercase()] = operation(route, &mut inputs, &mut outputs);
    }
    let error = outputs.subschema_for::<Error>();
    let errors =
        Map::from_iter(ERRORS.map(|(status, description)| (status.to_string(), content(description, &json!(error)))));
    let schemas = Map::from_iter(inputs.take_definitions(true).into_iter().chain(outputs.take_definitions(true)));
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Raftdeck", "version": env!("CARGO_PKG_VERSION"), "description": "Jobs and schedules. Times are unix milliseconds." },
        "paths": paths,
        "components": { "schemas": schemas, "responses": errors, "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } } },
        // The token is optional, because none is needed without TLS or with a client certificate.
        "security": [{ "token": [] }, {}],
    })
}

/// Builds a response with a JSON body.
fn content(description: &str, schema: &Value) -> Value {
    json!({ "description": description, "content": { "application/json": { "schema": schema } } })
}

/// Describes one route as an OpenAPI operation.
fn operation(route: &Route, inputs: &mut SchemaGenerator, outputs: &mut SchemaGenerator) -> Value {
    let input = (route.input)(inputs).to_value();
    let output = (route.output)(outputs).to_value();
    // Derive the operation id from the method and the path after `/v1`, e.g. `post_jobs_id_cancel`.
    let words = route.path.split('/').skip(2).map(|word| word.trim_matches(['{', '}']));
    let name = Vec::from_iter([route.method.as_str()].into_iter().chain(words)).join("_").to_lowercase();
    let mut operation =
        json!({ "operationId": name, "summary": route.summary, "responses": { "200": content("Done", &output) } });
    let mut parameters = Vec::new();
    for (name, schema) in [("id", json!({ "type": "integer", "minimum": 1 })), ("name", json!({ "type": "string" }))] {
        let is_in_path = route.path.contains(&format!("{{{name}}}"));
        if is_in_path {
            parameters.push(json!({ "name": name, "in": "path", "required": true, "schema": schema }));
        }
    }
    if route.rpc.starts_with("Submit") {
        let description = "Repeating a request with the same key within 24 hours creates no second job";
        parameters.push(
            json!({ "name": "Idempotency-Key", "in": "header", "description": description, "schema": { "type": "string", "minLength": 1, "maxLength": KEY_BYTES_MAX } }),
        );
    }
    // The route's input is either a JSON body, or one query parameter for each of its fields.
    if has_body(&route.method) {
        operation["requestBody"] = json!({ "required": input.get("required").is_some(), "content": { "application/json": { "schema": input } } });
    } else {
        for (name, schema) in input["properties"].as_object().into_iter().flatten() {
            let mut schema = schema.clone();
            // An optional query parameter is omitted rather than null, so drop `null` from its type.
            if let Some(kind) = schema["type"].get(0).cloned() {
                schema["type"] = kind;
            }
            parameters.push(json!({ "name": name, "in": "query", "schema": schema }));
        }
    }
    if route.creates {
        operation["responses"]["201"] = content("Created; the header Location has its path", &output);
    }
    for (status, _) in ERRORS {
        operation["responses"][status.to_string()] = json!({ "$ref": format!("#/components/responses/{status}") });
    }
    operation["parameters"] = parameters.into();
    operation
}

#[cfg(test)]
mod tests {
    use raftdeck_types::limits::{ATTEMPTS_MAX, NAME_BYTES_MAX};

    use super::*;
    use crate::new_job::NewJob;

    #[test]
    fn the_schema_of_a_job_states_its_limits() {
        let schema = schemars::schema_for!(NewJob).to_value();
        let fields = &schema["properties"];
        assert_eq!(fields["max_attempts"]["minimum"], 1);
        assert_eq!(fields["max_attempts"]["maximum"], ATTEMPTS_MAX);
        assert_eq!(fields["handler"]["pattern"], NAME);
        assert_eq!(fields["needs"]["items"]["pattern"], NAME);
    }

    #[test]
    fn the_patterns_allow_the_longest_name() {
        for pattern in [NAME, QUEUE] {
            assert!(pattern.ends_with(&format!("{{1,{NAME_BYTES_MAX}}}$")));
        }
    }
}
