use super::*;
use swarm_backup_job::GrowthLimit;

const MIB: usize = 1 << 20;

fn measure(fixture: &Fixture) -> u64 {
    fixture.run(Operation::Measure).unwrap().stored_bytes
}

struct FailingDump;

impl Read for FailingDump {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(io::Error::other("the dump has failed"))
    }
}

#[test]
fn a_stream_without_an_end_stops_at_the_limit_and_leaves_no_pack() {
    let fixture = Fixture::new();
    let limit = GrowthLimit { bytes: 12 * MIB as u64, refusal: "the quota is used up".to_owned() };
    let access = Access::Append {
        time: Timestamp::from_nanos(1),
        hostname: "h1".to_owned(),
        limit: Some(limit),
        preloaded_bytes: 0,
    };
    let transfer = Transfer::SaveStream { name: "dump".to_owned(), labels: Labels::new() };

    let outcome = fixture.run_with_input(
        Operation::Local(access, transfer),
        fs::File::open("/dev/urandom").unwrap(),
    );

    assert_fails(outcome, "the quota is used up");
    assert_eq!(fixture.stored_chunks(), 0);
}

#[test]
fn the_data_of_a_failed_dump_is_measured_and_then_deleted_with_its_repository() {
    let fixture = Fixture::new();
    assert_eq!(measure(&fixture), 0);

    // The input is larger than all packs that the node holds in memory.
    let dump = fs::File::open("/dev/urandom").unwrap().take(100 * MIB as u64).chain(FailingDump);
    fixture.save_stream(dump).unwrap_err();
    assert!(measure(&fixture) >= 8 * MIB as u64);

    assert!(fixture.run(Operation::Forget(Vec::new())).unwrap().has_retired_data);
    fixture.run(Operation::RemoveIfEmpty).unwrap();
    assert!(measure(&fixture) >= 8 * MIB as u64);

    fixture.forget(&[], 1);
    fixture.run(Operation::RemoveIfEmpty).unwrap();
    assert_eq!(measure(&fixture), 0);
}

#[test]
fn a_target_that_is_not_mounted_has_no_size() {
    let fixture = Fixture::new();
    fixture.save_file(b"rows");

    fs::rename(fixture.path("target"), fixture.path("elsewhere")).unwrap();

    assert_fails(fixture.run(Operation::Measure), "has no backups any more");
}
