//! Decodes a request body by Go's JSON rules. The encoding of an accepted value must be accepted
//! too.
#![cfg_attr(not(test), no_main)]

use serde::{Serialize, de::DeserializeOwned};
use swarm_engine_api::decode;
use swarm_types::{InitRequest, JoinRequest, NetworkCreate, NodeSpec, PayloadSpec, ServiceSpec};

libfuzzer_sys::fuzz_target!(|body: &[u8]| {
    decode_body::<ServiceSpec>(body);
    decode_body::<NetworkCreate>(body);
    decode_body::<NodeSpec>(body);
    decode_body::<PayloadSpec>(body);
    decode_body::<InitRequest>(body);
    decode_body::<JoinRequest>(body);
});

fn decode_body<T: Serialize + DeserializeOwned>(body: &[u8]) {
    if let Ok(value) = decode::<T>(body) {
        let encoded = serde_json::to_vec(&value).expect("a decoded value can be encoded");
        decode::<T>(&encoded).expect("an encoded value can be decoded");
    }
}
