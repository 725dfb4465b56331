//! Reads the plain stream of a backup of the state, as `swarm restore` does. An accepted state must
//! survive writing and reading.
#![cfg_attr(not(test), no_main)]

use swarm_state::State;
use swarm_types::backups::BackupHeader;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let mut stream = input;
    if BackupHeader::read(&mut stream).is_err() {
        return;
    }
    let Ok(state) = State::read_from(&mut stream) else { return };

    let mut written = Vec::new();
    state.write_to(&mut written).expect("a state can be written");
    State::read_from(&mut &written[..]).expect("a written state can be read");
});
