//! Generates the OpenAPI document and the paths of the CLI from the tables of endpoints, and checks
//! real responses against the document.

pub(crate) mod bodies;
mod unrouted;

use crate::{endpoints, port::routes, summaries::catalog::Summaries};
use schemars::{
    JsonSchema, Schema, SchemaGenerator, generate::SchemaSettings, transform::RecursiveTransform,
};
use serde_json::{Value, json};
use std::{collections::BTreeMap, fs, path::Path, sync::LazyLock};
use swarm_types::{access::Right, backups::BackupHeader, deploy::BuildRequest};

const JSON: &str = "application/json";
const SERVED_BY_AGENT: [&str; 5] =
    ["doctor", "build_image", "restore", "restore_from_target", "reconnect"];
/// The paths of `ENDPOINTS` that the Docker Engine API has too.
const DOCKER_PATHS: &str = "/swarm /swarm/unlockkey /swarm/update /events /nodes /nodes/{id} /nodes/{id}/update \
    /services /services/create /services/{id} /services/{id}/logs /services/{id}/update /tasks /tasks/{id} /tasks/{id}/logs \
    /networks /networks/create /networks/prune /networks/{id} /secrets /secrets/create /secrets/{id} /secrets/{id}/update \
    /configs /configs/create /configs/{id} /configs/{id}/update";

/// The document, and the source of the paths.
static GENERATED: LazyLock<(Value, String)> = LazyLock::new(generate);

/// The method, the path and the right.
type Row = (&'static str, &'static str, Right);

pub(crate) struct Document {
    /// A request may omit the fields that have a default. A response has them all.
    requests: SchemaGenerator,
    responses: SchemaGenerator,
    paths: Value,
    client_paths: BTreeMap<&'static str, String>,
    /// With its doc comment.
    current: Option<(Row, &'static str)>,
}

impl Document {
    pub(crate) fn begin(&mut self, row: Option<Row>, comment: &'static str) {
        self.current = row.zip(Some(comment));
    }

    pub(crate) fn add<Request: JsonSchema, Response: JsonSchema>(
        &mut self,
        name: &'static str,
        status: u16,
    ) {
        let schemas =
            [self.requests.subschema_for::<Request>(), self.responses.subschema_for::<Response>()];
        self.add_operation(name, status, schemas.map(to_content));
    }

    fn add_operation(
        &mut self,
        name: &'static str,
        status: u16,
        [request, response]: [Option<Value>; 2],
    ) {
        let ((method, path, right), comment) = self.current.unwrap();
        let mut parts =
            comment.split("\n - ").map(|part| Vec::from_iter(part.split_whitespace()).join(" "));
        let text = parts.next().unwrap();
        let (summary, description) =
            text.split_once('.').unwrap_or_else(|| panic!("{name} needs a doc comment"));
        let id = name
            .split('_')
            .map(str::to_owned)
            .reduce(|id, word| id + &word[..1].to_uppercase() + &word[1..]);
        let error = json!({"$ref": "#/components/responses/Error"});
        let mut responses =
            json!({status.to_string(): {"description": "Success."}, "default": error});
        let target = path.contains("{id}").then(
            || json!({"name": "id", "in": "path", "required": true, "schema": {"type": "string"}}),
        );
        let mut parameters = Vec::from_iter(target);
        for item in parts {
            let (head, text) = item.split_once(": ").unwrap_or((&item, ""));
            if head.parse::<u16>().is_ok() {
                responses.as_object_mut().unwrap().entry(head).or_insert(error.clone())["description"] =
                    text.into();
            }
            let kind = ["integer", "boolean"]
                .into_iter()
                .find(|kind| head.contains(kind))
                .unwrap_or("string");
            for name in head.split('`').skip(1).step_by(2) {
                let is_required = head.contains("required");
                parameters
                    .push(json!({"name": name, "in": "query", "required": is_required, "description": text, "schema": {"type": kind}}));
            }
        }
        let operation = &mut self.paths[path][method.to_lowercase()];
        *operation = json!({
            "operationId": id,
            "summary": summary,
            "description": description.trim(),
            "x-served-by": if SERVED_BY_AGENT.contains(&name) { "agent" } else { "manager" },
            "x-right": right,
            "parameters": parameters,
            "responses": responses,
        });
        if let Some(content) = request {
            operation["requestBody"] = json!({"required": true, "content": content});
        }
        if let Some(content) = response {
            operation["responses"][status.to_string()]["content"] = content;
        }
        let item = match path.replace("{id}", "{}") {
            same if same == path => format!("pub const {}: &str = {path:?};", name.to_uppercase()),
            format => format!(
                "pub fn {name}(id: &str) -> String {{\n    format!({format:?}, percent_encode(id))\n}}"
            ),
        };
        assert!(
            self.client_paths
                .insert(name, format!("/// `{method}`: {summary}.\n{item}\n"))
                .is_none(),
            "two rows are named {name}"
        );
    }
}

fn to_content(mut schema: Schema) -> Option<Value> {
    let media_type = schema.remove("contentMediaType").unwrap_or(JSON.into());
    schema
        .get("type")
        .is_none_or(|kind| kind != "null")
        .then(|| json!({media_type.as_str().unwrap(): {"schema": schema}}))
}

/// Removes what only makes sense in Rust.
fn tidy_schema(schema: &mut Schema) {
    schema.remove("default");
    if schema.get("format").and_then(Value::as_str).is_some_and(|format| format.starts_with("uint"))
    {
        schema.remove("format");
    }
    if let Some(Value::String(text)) = schema.get_mut("description") {
        *text = text
            .replace("`None`", "`null`")
            .replace("[`", "`")
            .replace("`]", "`")
            .replace('\n', " ");
    }
}

fn generate() -> (Value, String) {
    let settings = SchemaSettings::draft2020_12()
        .with(|settings| settings.definitions_path = "/components/schemas".into());
    let settings = settings.with_transform(RecursiveTransform(tidy_schema));
    let [requests, responses] = [settings.clone().for_deserialize(), settings.for_serialize()]
        .map(SchemaSettings::into_generator);
    let mut document = Document {
        requests,
        responses,
        paths: json!({}),
        client_paths: BTreeMap::new(),
        current: None,
    };
    for describe in [endpoints::describe, routes::describe, unrouted::describe] {
        describe(&mut document);
    }
    // Only descriptions name these.
    document.requests.subschema_for::<BuildRequest>();
    document.responses.subschema_for::<(Summaries, BackupHeader)>();
    let mut schemas = document.requests.take_definitions(true);
    schemas.extend(document.responses.take_definitions(true));
    assert_eq!(schemas.keys().find(|name| name.ends_with('2')), None, "two types have one name");
    let error = json!({"type": "object", "required": ["message"], "properties": {"message": {"type": "string"}}});
    let mut openapi = json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Swarm's additions to the Docker Engine API",
            "version": env!("CARGO_PKG_VERSION"),
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
            "description": include_str!("introduction.md"),
        },
        "servers": [{"url": "http://localhost", "description": "The Unix socket /run/swarm/swarm.sock. The host name is ignored."}],
        "paths": document.paths,
        "components": {
            "schemas": schemas,
            "responses": {"Error": {"description": "The request has failed.", "content": {JSON: {"schema": error}}}},
        },
    });
    // The order would otherwise depend on a feature of `serde_json`.
    openapi.sort_all_objects();
    (openapi, document.client_paths.into_values().collect())
}

/// Panics if a successful response of one of our own endpoints contradicts its row.
pub(super) fn check_response(method: &str, target: &str, status: u16, body: &Value) {
    let path = target.split('?').next().unwrap();
    if !path.starts_with("/swarm/") || status >= 300 {
        return;
    }
    let document = &GENERATED.0;
    let pattern = endpoints::find(&method.parse().unwrap(), path)
        .map_or(path, |(endpoint, ..)| endpoint.path);
    let Some(operation) = document["paths"][pattern].get(method.to_lowercase()) else { return };
    let response = operation["responses"]
        .get(status.to_string())
        .unwrap_or_else(|| panic!("{method} {path} does not declare {status}"));
    let schema = match path.strip_prefix("/swarm/summaries/") {
        Some(name) => &document["components"]["schemas"]["Summaries"]["properties"][name],
        None if response["content"].is_null() => &json!({"type": "null"}),
        None => &response["content"][JSON]["schema"],
    };
    assert!(
        has_shape(body, schema),
        "the row of {method} {path} declares {schema}, but the response is {body}"
    );
}

/// Unlike a validator of JSON Schema, it also rejects a field that the schema does not name.
fn has_shape(value: &Value, schema: &Value) -> bool {
    if let Some(pointer) = schema["$ref"].as_str() {
        return has_shape(value, GENERATED.0.pointer(&pointer[1..]).unwrap());
    }
    if let Some(choices) = schema["anyOf"].as_array().or(schema["oneOf"].as_array()) {
        return choices.iter().any(|choice| has_shape(value, choice));
    }
    let allows =
        |kind: &str| schema.get("type").is_none_or(|kinds| kinds.to_string().contains(kind));
    match value {
        Value::Null => allows("null"),
        Value::Bool(_) => allows("boolean"),
        Value::Number(_) => allows("integer") || allows("number"),
        Value::String(_) => {
            allows("string") && schema["enum"].as_array().is_none_or(|words| words.contains(value))
        }
        Value::Array(items) => {
            allows("array") && items.iter().all(|item| has_shape(item, &schema["items"]))
        }
        Value::Object(fields) => {
            let is_declared = |(name, field): (&String, &Value)| match schema.get("properties") {
                Some(properties) => {
                    properties.get(name).is_some_and(|schema| has_shape(field, schema))
                }
                None => has_shape(field, &schema["additionalProperties"]),
            };
            let mut required =
                schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
            allows("object")
                && required.all(|name| fields.contains_key(name))
                && fields.iter().all(is_declared)
        }
    }
}

#[test]
fn the_generated_files_are_current() {
    const NOTICE: &str =
        "`make reference` generates this file from `manager/api/src/endpoints.rs`.";
    let (document, paths) = &*GENERATED;
    let sections = ["openapi", "info", "servers", "paths", "components"].map(|key| {
        let options = serde_saphyr::ser_options! { folded_wrap_chars: usize::MAX };
        serde_saphyr::to_string_with_options(&json!({key: document[key]}), options).unwrap()
    });
    let paths = format!(
        "//! The paths that Docker lacks. {NOTICE}\n\nuse swarm_engine_api::percent_encode;\n\n{paths}"
    );
    for (file, text) in [
        ("docs/reference/openapi.yaml", format!("# {NOTICE}\n{}", sections.concat())),
        ("cli/client/src/paths.rs", paths),
    ] {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(file);
        if fs::read_to_string(&path).unwrap() != text {
            assert!(
                std::env::var_os("SWARM_WRITE_REFERENCE").is_some(),
                "{file} is stale; run `make reference`"
            );
            fs::write(path, text).unwrap();
        }
    }
}

#[test]
fn every_endpoint_that_docker_lacks_has_a_signature() {
    let own = endpoints::ENDPOINTS
        .iter()
        .map(|row| (row.method, row.path))
        .filter(|(_, path)| !DOCKER_PATHS.split(' ').any(|it| it == *path));
    for (method, path) in own.chain(
        routes::ROUTES
            .iter()
            .map(|row| (row.method, row.path))
            .filter(|(_, path)| path.starts_with("/swarm/")),
    ) {
        assert!(GENERATED.0["paths"][path].get(method.to_lowercase()).is_some(), "{method} {path}");
    }
}

#[test]
#[should_panic(expected = "but the response is")]
fn a_response_with_another_type_is_noticed() {
    check_response("POST", "/swarm/services/web/run", 200, &json!({"Number": 1, "Other": 2}));
}
