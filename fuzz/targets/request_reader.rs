//! Feeds the bytes of a client's connection to the gateway's request reader. The output must not
//! depend on how they arrive.
#![cfg_attr(not(test), no_main)]

use std::sync::LazyLock;
use swarm_gateway::request_reader::{ResponseProgress, normalize_requests};
use tokio::{
    io::AsyncReadExt as _,
    runtime::{Builder, Runtime},
    sync::watch,
};
use tokio_util::sync::CancellationToken;

/// Stands for a text that exceeds hyper's limit for a query. Inputs of that size would slow down
/// every mutation.
const LONG_TEXT_MARK: &[u8] = b"{long}";
const LONG_TEXT_BYTES: usize = 66_000;

/// The paused clock skips the reader's wait after a half-close.
static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime starts")
});

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let mut input = input.to_vec();
    if let Some(start) =
        input.windows(LONG_TEXT_MARK.len()).position(|window| window == LONG_TEXT_MARK)
    {
        input.splice(start..start + LONG_TEXT_MARK.len(), vec![b'a'; LONG_TEXT_BYTES]);
    }
    assert_eq!(read_in_two_parts(&input, 0), read_in_two_parts(&input, input.len() / 2));
});

fn read_in_two_parts(input: &[u8], first_bytes: usize) -> Vec<u8> {
    let (first, second) = input.split_at(first_bytes);
    // Without a sender, the reader does not wait for the response to an upgrade request.
    let (_, responses_rx) = watch::channel(ResponseProgress::default());
    let mut reader =
        normalize_requests(first.chain(second), responses_rx, CancellationToken::new());
    let mut output = Vec::new();
    RUNTIME.block_on(reader.read_to_end(&mut output)).expect("reading from memory succeeds");
    output
}
