//! Tests the batches of writes that the agent sends.

use super::*;
use swarm_protocol::api_batch::{BatchedRequest, BatchedResponse};

fn request(method: &str, uri: &str, body: &Value) -> BatchedRequest {
    BatchedRequest {
        method: method.into(),
        uri: uri.into(),
        api_version: "1.41".into(),
        content_type: "application/json".into(),
        registry_auth: String::new(),
        body: body.to_string().into(),
    }
}

#[tokio::test]
async fn each_request_of_a_batch_succeeds_or_fails_alone() {
    let world = World::new();
    let config = |name: &str| json!({"Name": name, "Data": "YQ=="});
    let requests = [
        request("POST", "/configs/create", &config("a")),
        request("POST", "/configs/create", &config("a")),
        BatchedRequest { content_type: "text/plain".into(), ..request("POST", "/configs/create", &config("b")) },
        request("DELETE", "/configs/missing", &Value::Null),
        request("POST", "not a path", &Value::Null),
        request("POST", paths::INTERNAL_API_BATCH, &Value::Null),
        request("POST", "/services/create", &spec("web")),
    ];
    let batch = Request::post(paths::INTERNAL_API_BATCH).body(rmp_serde::to_vec_named(&requests[..]).unwrap().into()).unwrap();
    let body = world.send(batch).await.into_body().collect().await.unwrap().to_bytes();
    let responses: Vec<BatchedResponse> = rmp_serde::from_slice(&body).unwrap();
    assert_eq!(responses.iter().map(|response| response.status).collect::<Vec<_>>(), [201, 409, 400, 404, 404, 404, 201]);
    assert!(responses[0].headers.contains(&("content-type".into(), "application/json".into())));
    let (_, configs) = world.get("/configs").await;
    assert_eq!(configs.as_array().unwrap().len(), 1);
    assert_eq!(serde_json::from_slice::<Value>(&responses[0].body).unwrap()["ID"], configs[0]["ID"]);
}
