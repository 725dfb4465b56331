//! Reads and decodes size-limited request bodies.

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::time::Duration;
use swarm_engine_api::{canonicalize_keys, decode_value};
use swarm_types::limits::REQUEST_BYTES_MAX;
use tokio::time::timeout;

/// The gateway drains an oversized body up to these limits, so that the client receives the error
/// and not a connection reset.
const DISCARD_MAX: usize = 512 << 20;
const DISCARD_TIMEOUT: Duration = Duration::from_secs(20);

/// The keys that handlers look up or set in an untyped body, by the path of their object. dockerd
/// ignores the case of keys, so another spelling would reach it unseen. The row of a key precedes
/// the rows below that key.
const KEYS: &[(&str, &str)] = &[
    // Containers.
    ("", "HostConfig Hostname Image Labels NetworkingConfig Volumes"),
    (
        "HostConfig",
        "Binds DeviceRequests Devices Dns DnsOptions DnsSearch ExtraHosts IpcMode Links Memory \
         MemoryReservation Mounts",
    ),
    ("HostConfig", "NetworkMode PidMode PortBindings Tmpfs UTSMode VolumesFrom"),
    ("HostConfig/Devices", "PathOnHost"),
    ("HostConfig/Mounts", "Source Target Type VolumeOptions"),
    ("HostConfig/Mounts/VolumeOptions", "DriverConfig Subpath"),
    ("HostConfig/Mounts/VolumeOptions/DriverConfig", "Options"),
    ("HostConfig/PortBindings/*", "HostIp HostPort"),
    ("NetworkingConfig", "EndpointsConfig"),
    ("NetworkingConfig/EndpointsConfig/*", ENDPOINT_KEYS),
    ("NetworkingConfig/EndpointsConfig/*/IPAMConfig", ADDRESS_KEYS),
    // Networks and volumes.
    ("", "Attachable ConfigOnly Container Driver DriverOpts EndpointConfig Ingress Name Scope"),
    ("EndpointConfig", ENDPOINT_KEYS),
    ("EndpointConfig/IPAMConfig", ADDRESS_KEYS),
    // Services.
    ("", "TaskTemplate"),
    ("TaskTemplate", "ContainerSpec Placement"),
    ("TaskTemplate/ContainerSpec", "Image"),
    ("TaskTemplate/Placement", "Platforms"),
];
const ENDPOINT_KEYS: &str = "Aliases DriverOpts IPAMConfig NetworkID";
const ADDRESS_KEYS: &str = "IPv4Address IPv6Address LinkLocalIPs";

#[derive(Debug, thiserror::Error)]
pub(crate) enum BodyError {
    #[error("request body too large: at most {0} bytes are accepted")]
    TooLarge(usize),
    #[error("could not read the request body: {0}")]
    Broken(String),
    #[error("got EOF while reading request body")]
    Empty,
    #[error("invalid request body: {0}")]
    Json(String),
    #[error("{0}")]
    InvalidValue(String),
}

/// Ignores the content type, as Docker does on these paths.
pub(crate) async fn read_json<T: DeserializeOwned>(body: Incoming) -> Result<T, BodyError> {
    decode(&read_up_to(body, REQUEST_BYTES_MAX).await?)
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, BodyError> {
    // Only the first value counts, as with Go's decoder.
    let first = serde_json::Deserializer::from_slice(bytes)
        .into_iter::<Value>()
        .next()
        .ok_or(BodyError::Empty)?;
    let mut value = first.map_err(|error| BodyError::Json(error.to_string()))?;
    if !value.is_object() {
        return Err(BodyError::Json("expected an object".to_owned()));
    }

    canonicalize(&mut value);
    decode_value(value).map_err(|error| BodyError::InvalidValue(error.to_string()))
}

/// Returns the client's bytes, unless they are JSON in which one of the [`KEYS`] has another case.
pub(crate) async fn read(body: Incoming) -> Result<Bytes, BodyError> {
    Ok(with_canonical_keys(read_up_to(body, REQUEST_BYTES_MAX).await?))
}

fn with_canonical_keys(bytes: Vec<u8>) -> Bytes {
    // The backend reports invalid JSON.
    let mut value = serde_json::from_slice(&bytes).unwrap_or_default();
    if canonicalize(&mut value) { value.to_string().into() } else { bytes.into() }
}

/// Returns whether it changed a key.
fn canonicalize(body: &mut Value) -> bool {
    let mut has_changed = false;
    for (path, names) in KEYS {
        let names: Vec<_> = names.split(' ').collect();
        has_changed |= canonicalize_keys(body, path, &names);
    }
    has_changed
}

pub(crate) async fn read_up_to(mut body: Incoming, bytes_max: usize) -> Result<Vec<u8>, BodyError> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| BodyError::Broken(error.to_string()))?;
        let Some(data) = frame.data_ref() else {
            continue;
        };

        if bytes.len() + data.len() > bytes_max {
            drop(timeout(DISCARD_TIMEOUT, discard(body)).await);
            return Err(BodyError::TooLarge(bytes_max));
        }
        bytes.extend_from_slice(data);
    }
    Ok(bytes)
}

async fn discard(mut body: Incoming) {
    let mut total = 0;
    while let Some(Ok(frame)) = body.frame().await {
        total += frame.data_ref().map_or(0, Bytes::len);
        if total > DISCARD_MAX {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use swarm_types::{InitRequest, JoinRequest};

    fn refused<T: DeserializeOwned>(text: &str) -> String {
        decode::<T>(text.as_bytes()).err().expect("is refused").to_string()
    }

    #[test]
    fn bodies_from_go_clients_are_decoded() {
        let text = r#"{"ListenAddr":"a","DefaultAddrPool":null,"Spec":{"Labels":null,"CAConfig":{}},"Other":1} {"#;
        let request: InitRequest = decode(text.as_bytes()).expect("reads");
        assert_eq!((request.listen_addr.as_str(), request.spec.labels.len()), ("a", 0));
        let request: JoinRequest =
            decode(br#"{"RemoteAddrs":null,"Availability":"DRAIN"}"#).expect("reads");
        assert_eq!(request.availability, swarm_types::Availability::Drain);
    }

    #[test]
    fn typed_bodies_ignore_the_case_of_keys() {
        let request: InitRequest =
            decode(br#"{"listenaddr":"a","SPEC":{"labels":{"name":"b"}}}"#).expect("reads");
        assert_eq!(request.listen_addr, "a");
        assert_eq!(request.spec.labels["name"], "b");
    }

    #[test]
    fn untyped_bodies_get_the_keys_that_handlers_look_up() {
        for (given, expected) in [
            (
                json!({"name": "n", "DRIVER": "overlay", "labels": {"name": "x"}}),
                json!({"Name": "n", "Driver": "overlay", "Labels": {"name": "x"}}),
            ),
            (
                json!({"hostconfig": {"networkmode": "blue", "mounts": [{"type": "bind"}], "portbindings": {"80/tcp": [{"hostport": "8"}]}}}),
                json!({"HostConfig": {"NetworkMode": "blue", "Mounts": [{"Type": "bind"}], "PortBindings": {"80/tcp": [{"HostPort": "8"}]}}}),
            ),
            (
                json!({"networkingconfig": {"endpointsconfig": {"aliases": null, "b": {"ipamconfig": {"ipv4address": "x"}}}}}),
                json!({"NetworkingConfig": {"EndpointsConfig": {"aliases": null, "b": {"IPAMConfig": {"IPv4Address": "x"}}}}}),
            ),
            (
                json!({"container": "c", "endpointconfig": {"aliases": []}}),
                json!({"Container": "c", "EndpointConfig": {"Aliases": []}}),
            ),
            (
                json!({"tasktemplate": {"containerspec": {"image": "i"}}}),
                json!({"TaskTemplate": {"ContainerSpec": {"Image": "i"}}}),
            ),
            (json!({"Driver": "bridge", "driver": "overlay"}), json!({"Driver": "bridge"})),
        ] {
            assert_eq!(with_canonical_keys(given.to_string().into()), expected.to_string());
            assert_eq!(decode::<Value>(given.to_string().as_bytes()).expect("reads"), expected);
        }
        for unchanged in ["", "{bad", r#"{ "Name": "n", "other": 1.0 }"#] {
            assert_eq!(with_canonical_keys(unchanged.into()), unchanged);
        }
    }

    #[test]
    fn errors_name_the_field() {
        assert_eq!(
            refused::<JoinRequest>(r#"{"ListenAddr":5}"#),
            "invalid JSON: cannot unmarshal number 5 into field ListenAddr of type a string"
        );
        assert_eq!(
            refused::<InitRequest>(r#"{"Availability":"foo"}"#),
            "invalid Availability: \"foo\""
        );
        assert_eq!(refused::<InitRequest>("[]"), "invalid request body: expected an object");
        assert_eq!(refused::<InitRequest>("  "), "got EOF while reading request body");
        assert!(
            refused::<InitRequest>("{bad")
                .starts_with("invalid request body: key must be a string")
        );
    }
}
