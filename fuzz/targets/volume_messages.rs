//! Decodes the messages of moves, imports and backups, which a worker sends. A decoded message must
//! survive encoding and decoding.
#![cfg_attr(not(test), no_main)]

use swarm_protocol::volumes::Message;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    if let Ok(message) = Message::decode(input) {
        Message::decode(&message.encode()).expect("an encoded message can be decoded");
    }

    // Most mutations would break a length prefix, so the input also serves as the body of a correct
    // frame.
    let length = u32::try_from(input.len()).expect("an input is small");
    swarm_backup::fuzzing::read_messages(input);
    swarm_backup::fuzzing::read_messages(&[&length.to_be_bytes(), input].concat());
});
