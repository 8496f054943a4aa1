//! Lists the chart's values from its schema, against which Helm validates them.

use serde_json::Value;

use super::Items;

/// Returns a line for each type that a value may have, and for each of its choices.
pub fn values(schema: &str) -> Items {
    let schema: Value = serde_json::from_str(schema).expect("the schema is JSON");
    let mut items = Items::new();
    add(&schema, ".Values", &schema, &mut items);
    items
}

fn add(schema: &Value, path: &str, value: &Value, items: &mut Items) {
    let value = match value["$ref"].as_str() {
        Some(target) => schema.pointer(&target[1..]).expect("a reference within the schema"),
        None => value,
    };
    for (key, verb) in [("type", "has the type"), ("enum", "accepts")] {
        let choices =
            value[key].as_array().map_or(std::slice::from_ref(&value[key]), Vec::as_slice);
        let choices = choices.iter().filter(|choice| !choice.is_null());
        items.extend(choices.map(|choice| format!("{path} {verb} {choice}")));
    }
    for (name, property) in value["properties"].as_object().into_iter().flatten() {
        add(schema, &format!("{path}.{name}"), property, items);
    }
    for key in ["items", "additionalProperties"] {
        if value[key].is_object() {
            add(schema, &format!("{path}[]"), &value[key], items);
        }
    }
}
