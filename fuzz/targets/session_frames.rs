//! Decodes the frames of sessions and log streams, in both directions. A decoded message must
//! survive encoding and decoding.
#![cfg_attr(not(test), no_main)]

use serde::de::DeserializeOwned;
use swarm_protocol::{
    FrameDecoder, FromAgent, FromManager, LogCommand, LogMessage, encode, frame::FORMAT,
};
use swarm_types::msgpack::MessagePack;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    // Most mutations would break a length prefix, so the input also serves as the body of a correct
    // frame.
    let length = u32::try_from(input.len() + 1).expect("an input is small");
    let frame = [&length.to_be_bytes()[..], &[FORMAT], input].concat();
    for stream in [input, &frame] {
        decode_stream::<FromAgent>(stream);
        decode_stream::<FromManager>(stream);
        decode_stream::<LogCommand>(stream);
        decode_stream::<LogMessage>(stream);
    }
});

fn decode_stream<T: MessagePack + DeserializeOwned>(stream: &[u8]) {
    let mut decoder = FrameDecoder::default();
    decoder.extend(stream);
    while let Ok(Some(message)) = decoder.next_value::<T>() {
        let mut receiver = FrameDecoder::default();
        receiver.extend(&encode(&message).expect("a decoded message can be encoded"));
        receiver
            .next_value::<T>()
            .expect("an encoded message can be decoded")
            .expect("the frame is complete");
    }
}
