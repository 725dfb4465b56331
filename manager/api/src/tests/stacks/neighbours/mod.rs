//! Tests that a stack takes neither the capacity nor the names of another.

mod budget_properties;
mod budgets;
mod names;

use super::*;

/// Returns the causes and the advice of one check.
async fn problems(client: &Client, check: &str) -> String {
    let page = allowed(client.get("/swarm/summaries/problems").await);
    let rows = page["Rows"].as_array().unwrap().iter().filter(|row| row["Check"] == check);
    rows.flat_map(|row| ["Cause", "Advice"].map(|field| row[field].as_str().unwrap())).collect()
}

fn config(name: &str, bytes: usize) -> Value {
    with(named(name), "/Data", json!(swarm_types::Payload::from(vec![b'x'; bytes])))
}

fn with_targets(spec: Value, id: &Value, count: usize) -> Value {
    let target = |number| json!({"ConfigID": id, "ConfigName": "shop_conf", "File": {"Name": format!("/{number}")}});
    with_container(spec, "Configs", (0..count).map(target).collect())
}
