//! The HTTP API, from the OpenAPI document of `ordo web`: operations (`api post /api/v1/messages`), their parameters and
//! bodies (`api post /api/v1/messages query interface`), and the fields and values of schemas (`schema Node node_id`).

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::Items;

pub fn list(ordo: &Path) -> Result<Items> {
    let output = Command::new(ordo).args(["web", "--openapi"]).output()?;
    ensure!(output.status.success(), "`ordo web --openapi` failed");
    let document =
        serde_json::from_slice(&output.stdout).context("reading the OpenAPI document")?;
    Ok(items(&document))
}

fn items(document: &Value) -> Items {
    let items = Items::new();
    let mut list = List { document, items };
    for (path, operations) in entries(&document["paths"]) {
        for (method, operation) in entries(operations) {
            list.add_operation(&format!("api {method} {path}"), operation);
        }
    }
    for (name, schema) in entries(&document["components"]["schemas"]) {
        list.add_schema(&format!("schema {name}"), schema);
    }
    list.items
}

struct List<'a> {
    document: &'a Value,
    items: Items,
}

impl<'a> List<'a> {
    fn add_operation(&mut self, place: &str, operation: &'a Value) {
        self.items.insert(place.to_owned());
        for parameter in elements(&operation["parameters"]) {
            let parameter = self.resolve(parameter);
            let kind = word(&parameter["in"]);
            let name = word(&parameter["name"]);
            self.add_field(&format!("{place} {kind} {name}"), &parameter["schema"]);
        }
        self.add_body(&format!("{place} body"), &operation["requestBody"]);
        for (status, response) in entries(&operation["responses"]) {
            if status.starts_with('2') {
                self.add_body(&format!("{place} {status}"), response);
            }
        }
    }

    fn add_body(&mut self, place: &str, body: &'a Value) {
        for (media_type, content) in entries(&body["content"]) {
            self.items.insert(format!("{place} {media_type}"));
            self.add_schema(place, self.resolve(&content["schema"]));
        }
    }

    fn add_field(&mut self, place: &str, schema: &'a Value) {
        self.items.insert(place.to_owned());
        self.add_schema(place, schema);
    }

    /// Does not follow a reference, since that schema is listed under its own name, unless its fields are merged in.
    fn add_schema(&mut self, place: &str, schema: &'a Value) {
        for (name, field) in entries(&schema["properties"]) {
            self.add_field(&format!("{place} {name}"), field);
        }
        for value in elements(&schema["enum"]) {
            self.items.insert(format!("{place} = {}", word(value)));
        }
        for part in elements(&schema["allOf"]) {
            self.add_schema(place, self.resolve(part));
        }
        for inner in elements(&schema["oneOf"]).chain(schema.get("items")) {
            self.add_schema(place, inner);
        }
    }

    fn resolve(&self, value: &'a Value) -> &'a Value {
        let pointer = value["$ref"].as_str().and_then(|it| it.strip_prefix('#'));
        let target = pointer.and_then(|pointer| self.document.pointer(pointer));
        target.unwrap_or(value)
    }
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn elements(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

fn word(value: &Value) -> String {
    let text = value.as_str();
    text.map_or_else(|| value.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn operations_have_their_parameters_and_bodies_and_schemas_their_fields() {
        let to = |name: &str| json!({ "$ref": format!("#/components/{name}") });
        let body = |schema: Value| json!({ "content": { "json": { "schema": schema } } });
        let document = json!({
            "paths": { "/a": { "post": {
                "parameters": [to("parameters/Why"), { "in": "query", "name": "by", "schema": { "enum": ["age"] } }],
                "requestBody": body(to("schemas/Page")),
                "responses": { "200": body(to("schemas/Rows")), "404": body(to("schemas/Page")) },
            } } },
            "components": {
                "parameters": { "Why": { "in": "header", "name": "Why" } },
                "schemas": {
                    "Page": { "properties": { "next": {} } },
                    "Rows": { "allOf": [to("schemas/Page"), { "properties": { "rows": { "items": to("schemas/Rows") } } }] },
                },
            },
        });
        let expected = [
            "api post /a",
            "api post /a 200 json",
            "api post /a 200 next",
            "api post /a 200 rows",
            "api post /a body json",
            "api post /a body next",
            "api post /a header Why",
            "api post /a query by",
            "api post /a query by = age",
            "schema Page next",
            "schema Rows next",
            "schema Rows rows",
        ];
        assert_eq!(items(&document).into_iter().collect::<Vec<_>>(), expected);
    }
}
