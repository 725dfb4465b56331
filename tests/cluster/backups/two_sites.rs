//! Two sites reach one bucket, but not each other. Host 1 is the old site, and host 2 the new one.

use super::ClusterWithBucket;
use anyhow::{Context as _, Result, ensure};
use std::path::PathBuf;
use swarm_testkit::{BUSYBOX, Cluster, Output};
use swarm_tests::LONG_TIMEOUT;
use swarm_tests::scenario::{Check, CheckOrder, Scenario};

const TARGET: &str = "s3://bucket/prod --key-file prod.key";
const CHECKS: &[Check<ClusterWithBucket>] = &[
    ("a bucket with versions is a problem until it has a rule", versions_need_a_rule),
    ("a trial leaves the bucket to the old site", a_trial_takes_nothing_over),
    ("the old site stops its backups, and both report it", the_old_site_stops),
    ("a restore keeps the newer files of its host", newer_files_need_a_choice),
    ("the next restore has the new rows, and --at the old ones", restores_choose_their_state),
    ("only --take-over returns the bucket to the old site", the_old_site_takes_over),
    ("a locked bucket survives a thief", a_locked_bucket_survives),
];

pub(super) fn scenario() -> Scenario {
    // The last check needs Object Lock, which only the MinIO of `make test-long` has.
    let checks = if find_minio().is_some() { CHECKS } else { &CHECKS[..CHECKS.len() - 1] };
    // The first one needs versions, which Garage and rclone lack.
    let has_versions = find_minio().is_some() || std::env::var_os("SWARM_S3_SERVER").is_none();
    let checks = if has_versions { checks } else { &checks[1..] };
    Scenario::new("two sites with one bucket", CheckOrder::Sequence, set_up, checks)
}

fn find_minio() -> Option<PathBuf> {
    std::env::var_os("SWARM_S3_SERVER").map(PathBuf::from).filter(|path| path.ends_with("minio"))
}

fn set_up() -> Result<ClusterWithBucket> {
    let site = ClusterWithBucket::new(Cluster::up(2)?.form(1, 0)?)?;
    let script = format!(
        "swarm service create --name db --no-resolve-image --sticky-volumes --stop-signal KILL \
            --update-monitor 1s --mount src=rows,dst=/data {BUSYBOX} sleep infinity
        swarm backup enable {TARGET} --schedule \"0 $(date -ud '12 hours' +%-H) * * *\"
        swarm service exec db touch /data/first
        swarm backup run
        swarm backup ls --format '{{{{.Time}}}}' state | head -n 1 >first-time"
    );
    site.shell(1, &script)?.ok()?;

    // A refused connection spares each restore the timeouts of its probes.
    let other = site.cluster.host(2).ip();
    let chain = format!("{{ type filter hook input priority -10; ip saddr {other} reject; }}");
    site.shell(1, &format!("echo 'table ip sites {{ chain apart {chain}; }}' | nft --file -"))?
        .ok()?;
    Ok(site)
}

/// Restores on host 2, and waits until the volume has exactly these files.
fn restore(site: &ClusterWithBucket, arguments: &str, files: &[&str]) -> Result<()> {
    let script = format!("swarm restore {arguments} --advertise-addr h2 --hosts-gone");
    site.shell(2, &script)?.ok()?;

    // The command has waited for the data.
    let restored = site.shell(2, &format!("ls '{}'", site.volume_dir(2, "rows")))?.lines()?;
    ensure!(restored == files, "the command has ended with {restored:?}");

    remove_former_nodes(site)?;
    expect_files(site, files)
}

/// The paused host takes no data, so the command does not wait for the former nodes.
fn restore_paused(site: &ClusterWithBucket) -> Result<Output> {
    site.shell(2, &format!("swarm restore {TARGET} --advertise-addr h2 --availability pause"))
}

fn remove_former_nodes(site: &ClusterWithBucket) -> Result<()> {
    let script = "swarm node rm --force $(swarm node ls --quiet --filter role=worker)";
    site.shell(2, script)?.ok().map(drop)
}

fn expect_files(site: &ClusterWithBucket, files: &[&str]) -> Result<()> {
    let found = site.cluster.until("the restored task", LONG_TIMEOUT, || {
        site.shell(2, "swarm service exec db ls /data")?.lines()
    })?;
    ensure!(found == files, "the volume has {found:?}");
    Ok(())
}

fn destroy_new_site(site: &ClusterWithBucket) -> Result<()> {
    site.shell(2, "swarm leave --force")?.ok()?;
    site.cluster.until("the removal of the volume", LONG_TIMEOUT, || {
        site.cluster.host(2).docker(&["volume", "rm", "rows"])?.ok().map(drop)
    })
}

fn expect_doctor(site: &ClusterWithBucket, host: u8, text: &str) -> Result<()> {
    site.cluster.until("the report of the doctor", LONG_TIMEOUT, || {
        let output = site.shell(host, "swarm doctor")?;
        ensure!(output.stdout.contains(text), "{output}");
        Ok(())
    })
}

/// Follows "Buckets with versions" of `docs/reference/backups.md`.
fn versions_need_a_rule(site: &ClusterWithBucket) -> Result<()> {
    const VERSIONING: &str =
        "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    const LIFECYCLE: &str = "<LifecycleConfiguration><Rule><ID>swarm</ID><Status>Enabled</Status>\
        <Filter><Prefix>prod/</Prefix></Filter><NoncurrentVersionExpiration>\
        <NoncurrentDays>30</NoncurrentDays></NoncurrentVersionExpiration></Rule>\
        </LifecycleConfiguration>";
    let enable = format!("swarm backup enable {TARGET}");
    let commands = [enable.as_str(), "swarm backup ls", "swarm doctor || true"];

    for (setting, document, is_problem) in
        [("versioning", VERSIONING, true), ("lifecycle", LIFECYCLE, false)]
    {
        configure_bucket(site, setting, document)?;

        for command in commands {
            let output = site.shell(1, &format!("exec 2>&1; {command}"))?.ok()?;
            let has_remedy = output.contains("lifecycle rule for the prefix");
            ensure!(has_remedy == is_problem, "after the {setting}, `{command}` says: {output}");
        }
    }
    Ok(())
}

fn configure_bucket(site: &ClusterWithBucket, setting: &str, document: &str) -> Result<()> {
    let script = format!(
        r#"value() {{ sed -n "s/^$1 = //p" .aws/config .aws/credentials; }}
        printf %s '{document}' >setting.xml
        curl --silent --show-error --fail --request PUT --data-binary @setting.xml \
            --aws-sigv4 "aws:amz:$(value region):s3" \
            --user "$(value aws_access_key_id):$(value aws_secret_access_key)" \
            --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' \
            --header 'Content-Type: application/xml' \
            --header "Content-MD5: $(openssl md5 -binary setting.xml | base64)" \
            "$(value endpoint_url)/bucket?{setting}=""#
    );
    site.shell(1, &script)?.ok().map(drop)
}

fn a_trial_takes_nothing_over(site: &ClusterWithBucket) -> Result<()> {
    let before = site.list_objects()?;

    let trial = restore_paused(site)?;

    for warning in ["this swarm saves no backups", "volume rows is on node h1"] {
        ensure!(trial.status.success() && trial.stderr.contains(warning), "{trial}");
    }
    site.shell(2, "swarm backup run")?.fails_with("run `swarm node rm --force")?;
    expect_doctor(site, 2, "this restored swarm saves no backups")?;
    ensure!(site.list_objects()? == before, "the trial has changed the bucket");

    site.shell(1, "swarm backup run")?.ok()?;
    site.shell(2, "swarm leave --force")?.ok().map(drop)
}

fn the_old_site_stops(site: &ClusterWithBucket) -> Result<()> {
    restore_paused(site)?.ok()?;
    site.shell(2, "swarm node update --availability active h2")?.ok()?;
    remove_former_nodes(site)?;
    expect_files(site, &["first"])?;
    let before = site.cluster.until("the claim of the new site", LONG_TIMEOUT, || {
        let objects = site.list_objects()?;
        ensure!(objects.iter().any(|(key, _)| key.contains("/epochs/claim-1-")), "{objects:?}");
        Ok(objects)
    })?;

    let stale_run = site.shell(1, "swarm service exec db touch /data/stale; swarm backup run")?;

    stale_run.fails_with("another swarm owns the target")?;
    expect_doctor(site, 1, "the swarm of h2 took over s3://bucket/prod")?;
    let mut after = site.list_objects()?;
    after.retain(|(key, _)| !key.contains("/epochs/notice-"));
    ensure!(after == before, "the old site has changed the backups");

    site.shell(2, "swarm service exec db touch /data/new; swarm backup run")?.ok()?;
    expect_doctor(site, 2, "the older swarm of h1 reached s3://bucket/prod")?;
    site.shell(2, "swarm backup accept state; ! swarm doctor | grep backup-owner")?.ok().map(drop)
}

fn newer_files_need_a_choice(site: &ClusterWithBucket) -> Result<()> {
    site.shell(2, "swarm service exec db touch /data/unsaved; swarm leave --force")?.ok()?;

    let script = format!("swarm restore {TARGET} --advertise-addr h2 --hosts-gone");
    let output = site.shell(2, &script)?;

    output.fails_with("volume rows already has files that are newer than the backup")?;
    let mut quoted = output.stderr.split('`');
    let advice = quoted.find(|text| text.starts_with("swarm volume restore"));
    site.shell(2, advice.with_context(|| output.to_string())?)?.ok()?;
    expect_files(site, &["first", "new"])
}

fn restores_choose_their_state(site: &ClusterWithBucket) -> Result<()> {
    destroy_new_site(site)?;
    restore(site, TARGET, &["first", "new"])?;

    destroy_new_site(site)?;
    site.shell(2, &format!("swarm restore {TARGET} --at 24h"))?
        .fails_with("its oldest one is of")?;
    restore(site, &format!("{TARGET} --at $(cat first-time)"), &["first"])
}

fn the_old_site_takes_over(site: &ClusterWithBucket) -> Result<()> {
    site.shell(1, &format!("swarm backup enable {TARGET}"))?.fails_with("pass --take-over")?;

    site.shell(1, &format!("swarm backup enable {TARGET} --take-over; swarm backup run"))?.ok()?;

    site.shell(2, "swarm backup run")?.fails_with("another swarm owns the target")?;
    site.restic("prod/state", "check").map(drop)
}

/// Follows "Survive a stolen manager" of `docs/guides/backup.md`.
fn a_locked_bucket_survives(site: &ClusterWithBucket) -> Result<()> {
    let rclone = find_minio().context("the server is not MinIO")?.with_file_name("rclone");
    let rclone = rclone.display();
    destroy_new_site(site)?;
    let theft = format!(
        "swarm backup disable
        {rclone} config create vault s3 provider=Minio env_auth=true \
            endpoint=$(sed -n 's/^endpoint_url = //p' .aws/config)
        date -u +%FT%T.%NZ >theft-time
        echo garbage | {rclone} rcat vault:bucket/prod/state/config
        {rclone} delete vault:bucket/prod
        ! {rclone} --retries 1 --low-level-retries 1 delete --s3-versions vault:bucket/prod"
    );
    site.shell(1, &theft)?.ok()?;
    site.shell(2, &format!("swarm restore {TARGET}"))?.fails_with("has no backups")?;

    let rescue =
        format!("{rclone} copy --s3-version-at $(cat theft-time) vault:bucket/prod rescued");
    site.shell(2, &rescue)?.ok()?;

    restore(site, "file://$PWD/rescued --key-file prod.key", &["first", "stale"])
}
