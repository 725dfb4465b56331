//! Tests that no failed request counts as a missing object.

use super::*;

const SNAPSHOT_REQUEST: &str = "/snapshots/";
const SNAPSHOT_LISTING: &str = "snapshots%2F";

fn with_backup(test: impl FnOnce(&Fixture, &Script, Snapshot)) {
    with_script(None, |fixture, script| {
        fixture.run(Operation::Prepare).unwrap();
        test(fixture, script, fixture.save_file(b"data"));
    });
}

#[test]
fn the_404_of_a_proxy_hides_no_snapshot() {
    with_backup(|fixture, script, _| {
        script.lock().unwrap().push((SNAPSHOT_REQUEST, respond_with(404, PROXY_PAGE)));

        assert_fails(fixture.run(Operation::List), "404");
    });
}

#[test]
fn the_404_of_a_proxy_confirms_no_deletion() {
    with_backup(|fixture, script, snapshot| {
        script.lock().unwrap().push((SNAPSHOT_REQUEST, respond_with(404, PROXY_PAGE)));

        assert_fails(fixture.run(Operation::Forget(vec![snapshot.id])), "404");
    });
}

#[test]
fn the_404_of_a_proxy_lets_no_other_key_replace_the_repository() {
    with_script(None, |fixture, script| {
        fixture.run(Operation::Prepare).unwrap();
        fixture.location.key = BackupKey::from_random([8; 32]);
        script.lock().unwrap().push(("/config", respond_with(404, PROXY_PAGE)));

        assert_fails(fixture.run(Operation::Prepare), "404");
    });
}

#[test]
fn a_page_in_place_of_a_listing_is_no_empty_folder() {
    with_backup(|fixture, script, _| {
        for page in [PROXY_PAGE, "<Error><Code>SlowDown</Code></Error>"] {
            script.lock().unwrap().push((SNAPSHOT_LISTING, respond_with(200, page)));

            assert_fails(fixture.run(Operation::List), "not the one of an S3 service");
        }
    });
}

#[test]
fn a_truncated_listing_without_a_token_is_no_whole_folder() {
    with_backup(|fixture, script, _| {
        let page = "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>";
        script.lock().unwrap().push((SNAPSHOT_LISTING, respond_with(200, page)));

        assert_fails(fixture.run(Operation::List), "only a part of the objects");
    });
}

#[test]
fn a_refused_read_is_no_lost_index() {
    with_backup(|fixture, script, _| {
        // An interrupted backup leaves a pack that no index lists.
        fixture.open().add(Folder::Packs, vec![0; 64]).unwrap();
        script.lock().unwrap().push(("/data/", fail(403, "AccessDenied")));

        assert_fails(fixture.run(Operation::Verify(None)), "AccessDenied");
    });
}

#[test]
fn a_refusal_fails_and_a_busy_service_is_asked_again() {
    with_backup(|fixture, script, snapshot| {
        for request in [SNAPSHOT_REQUEST, SNAPSHOT_LISTING] {
            script.lock().unwrap().push((request, fail(403, "AccessDenied")));
            assert_fails(fixture.run(Operation::List), "AccessDenied");
        }

        script.lock().unwrap().push((SNAPSHOT_REQUEST, fail(429, "TooManyRequests")));
        script.lock().unwrap().push((SNAPSHOT_LISTING, fail(503, "SlowDown")));
        let listed = fixture.run(Operation::List).unwrap().into_snapshot().unwrap();

        assert_eq!(listed.id, snapshot.id);
        assert!(script.lock().unwrap().is_empty());
    });
}
