//! Tests which buckets count as keeping deleted data, or as deleting live data.

use super::*;
use swarm_backup_job::LifecycleFault;

type Verdict = Option<Option<LifecycleFault>>;

const KEEPS: Verdict = Some(Some(LifecycleFault::KeepsVersions));
const EXPIRES: Verdict = Some(Some(LifecycleFault::ExpiresObjects));
const FREES: Verdict = Some(None);
const UNKNOWN: Verdict = None;
const EXPIRY: &str = "<NoncurrentVersionExpiration><NoncurrentDays>30</NoncurrentDays>\
    </NoncurrentVersionExpiration>";

fn versioning(status: &str) -> Response {
    let document = format!(
        "<?xml version=\"1.0\"?>\n<VersioningConfiguration xmlns=\"s3\">\
         <Status>{status}</Status></VersioningConfiguration>"
    );
    respond_with(200, &document)
}

fn lifecycle(rules: &str) -> Response {
    respond_with(200, &format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>"))
}

fn rule(filter: &str, action: &str) -> String {
    format!("<Rule><ID>a</ID>{filter}<Status>Enabled</Status>{action}</Rule>")
}

fn rule_for(prefix: &str) -> String {
    rule(&format!("<Filter><Prefix>{prefix}</Prefix></Filter>"), EXPIRY)
}

fn inspect(
    fixture: &Fixture,
    script: &Script,
    versioning: Response,
    lifecycle: Response,
) -> Verdict {
    *script.lock().unwrap() = vec![("?versioning", versioning), ("?lifecycle", lifecycle)];
    fixture.run(Operation::InspectDeletions).ok().map(|report| report.lifecycle_fault)
}

#[test]
fn a_failed_look_up_means_neither_no_versions_nor_no_rule() {
    let no_versions = || respond_with(200, "<VersioningConfiguration/>");
    let no_rules = || fail(404, "NoSuchLifecycleConfiguration");
    let failures = [
        fail(403, "AccessDenied"),
        fail(429, "TooManyRequests"),
        fail(501, "NotImplemented"),
        fail(503, "SlowDown"),
        respond_with(404, PROXY_PAGE),
        respond_with(200, PROXY_PAGE),
        respond_with(200, "<ListBucketResult/>"),
    ];

    with_script(None, |fixture, script| {
        let inspect = |versioning, lifecycle| inspect(fixture, script, versioning, lifecycle);

        assert_eq!(inspect(no_versions(), no_rules()), FREES);
        assert_eq!(inspect(versioning("Enabled"), no_rules()), KEEPS);
        assert_eq!(inspect(versioning("Suspended"), no_rules()), KEEPS);
        for failure in failures {
            assert_eq!(inspect(failure.clone(), no_rules()), UNKNOWN);
            assert_eq!(inspect(versioning("Enabled"), failure.clone()), UNKNOWN);
            assert_eq!(inspect(no_versions(), failure.clone()), FREES);
            assert_eq!(inspect(failure, lifecycle(&rule_for("state"))), UNKNOWN);
        }
        assert_eq!(inspect(fail(403, "AccessDenied"), lifecycle(&rule_for(""))), FREES);
        assert_eq!(inspect(versioning("Enabled"), lifecycle(&folder_rules(""))), FREES);
    });
}

fn folder_rules(prefix: &str) -> String {
    ["state/", "images/", "volumes/", "binds/"]
        .map(|folder| rule_for(&format!("{prefix}{folder}")))
        .concat()
}

#[test]
fn only_a_rule_that_removes_each_deleted_object_counts() {
    let with_filter = |filter: &str| rule(&format!("<Filter>{filter}</Filter>"), EXPIRY);
    let spares_one = EXPIRY.replace(
        "</NoncurrentDays>",
        "</NoncurrentDays><NewerNoncurrentVersions>1</NewerNoncurrentVersions>",
    );
    let markers =
        "<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>";
    let cases = [
        (rule_for("prod/"), FREES),
        (rule_for("pro"), FREES),
        (rule_for(""), FREES),
        (rule("<Filter/>", EXPIRY), FREES),
        (rule("<Prefix>prod/</Prefix>", EXPIRY), FREES),
        (with_filter("<And><Prefix>prod/</Prefix></And>"), FREES),
        (with_filter("<Prefix/><And/><Tag/><ObjectSizeLessThan/>"), FREES),
        (rule("", markers) + &rule_for("prod/"), FREES),
        (folder_rules("prod/"), FREES),
        (String::new(), KEEPS),
        (rule_for("production/"), KEEPS),
        (rule_for("prod/state/"), KEEPS),
        (rule_for("/prod/"), KEEPS),
        (rule("<Prefix>logs/</Prefix>", EXPIRY), KEEPS),
        (rule_for("prod/").replace("Enabled", "Disabled"), KEEPS),
        (rule("", markers), KEEPS),
        (rule("", &spares_one), KEEPS),
        (with_filter("<And><Prefix>logs/</Prefix></And>"), KEEPS),
        (with_filter("<And><Tag><Key>a</Key><Value>b</Value></Tag></And>"), KEEPS),
        (with_filter("<ObjectSizeLessThan>1024</ObjectSizeLessThan>"), KEEPS),
        ("<Rule><Action><Delete/></Action></Rule>".to_owned(), UNKNOWN),
    ];

    with_script(None, |fixture, script| {
        fixture.location.target.url = "s3://bucket/prod".to_owned();

        for (rules, expected) in cases {
            let outcome = inspect(fixture, script, versioning("Enabled"), lifecycle(&rules));

            assert_eq!(outcome, expected, "{rules}");
        }
    });
}

#[test]
fn a_rule_that_expires_objects_of_the_backups_is_a_fault_with_and_without_versions() {
    let by_age = "<Expiration><Days>90</Days></Expiration>";
    let by_date = "<Expiration><Date>2030-01-01T00:00:00Z</Date></Expiration>";
    let with_filter = |filter: &str| rule(&format!("<Filter>{filter}</Filter>"), by_age);
    let cases = [
        (with_filter(""), EXPIRES),
        (rule("<Prefix>prod/</Prefix>", by_date), EXPIRES),
        (with_filter("<Prefix>prod/volumes/db</Prefix>"), EXPIRES),
        (with_filter("<And><ObjectSizeGreaterThan>9</ObjectSizeGreaterThan></And>"), EXPIRES),
        (with_filter("<Prefix>logs/</Prefix>"), FREES),
        (with_filter("<Prefix>prod/notes/</Prefix>"), FREES),
        (with_filter("<Tag><Key>a</Key><Value>b</Value></Tag>"), FREES),
        (with_filter("").replace("Enabled", "Disabled"), FREES),
    ];

    with_script(None, |fixture, script| {
        fixture.location.target.url = "s3://bucket/prod".to_owned();

        for (rules, expected) in cases {
            for status in ["", "Enabled"] {
                let all_rules = lifecycle(&(rule_for("prod/") + &rules));

                let outcome = inspect(fixture, script, versioning(status), all_rules);

                assert_eq!(outcome, expected, "{status} {rules}");
            }
        }
    });
}
