//! `swarm host add`. The agents run from the start, because the hosts have no systemd.
//! `make test-packages` tests real packages.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use swarm_testkit::{Cluster, DockerRelease};
use swarm_tests::TIMEOUT;

use super::laptop::{expect_no_processes, on_laptop};

/// Every login prints on both streams, and a connection has room for few sessions.
const NOISY_LOGIN: &str = r#"
printf '#!/bin/sh\nprintf Welcome; echo "You have mail." >&2; exec /bin/sh "$@"\n' >/usr/bin/noisy && chmod 755 /usr/bin/noisy
sed -i '/^ops:/s,/bin/sh$,/usr/bin/noisy,' /etc/passwd
echo 'MaxSessions 2' >>/etc/ssh/sshd_config
"#;

/// Makes a host look as if it had systemd and no Swarm. Its package waits for a file and then
/// brings the programs and the socket back.
const UNINSTALL: &str = r#"
set -e; cd; mkdir -p package/usr/bin /run/systemd/system
mv /usr/bin/swarm /usr/bin/swarm-* package/usr/bin
mv /run/swarm/swarm.sock /run/swarm/hidden
ln -sf /bin/true /usr/local/sbin/systemctl
mount -o remount,bind,noexec /var/tmp
cat >package/install.sh <<END
pwd >$HOME/installing
until [ -e $HOME/continue ]; do sleep 0.1; done
echo "A closed pipe would end this script here."
cp -P root/usr/bin/* /usr/bin
mv /run/swarm/hidden /run/swarm/swarm.sock
END
tar -czf swarm.tar.gz package
"#;

const KILL_DURING_INSTALLATION: &str = r#"
swarm --context swarm host add --package swarm.tar.gz root@h4 &
until [ -s installing ]; do kill -0 $!; sleep 0.1; done
kill -9 $!
"#;

/// The later sessions of ssh send Ctrl-C to the client's process group. The client ignores it, as
/// `adopt` does during a switch.
const ANSWER_PROMPT: &str = r#"
mkdir prompt; cd prompt
cat >ssh <<'END'
#!/bin/sh
[ "$1" != -oControlMaster=no ] || kill -INT "-$CLIENT"
exec env --default-signal=INT /usr/bin/ssh -oUserKnownHostsFile=/dev/null -oStrictHostKeyChecking=ask "$@"
END
chmod +x ssh
# ssh discards what was typed before its prompt.
{ until [ -e ended ] || grep -qs 'Are you sure' screen; do sleep 0.1; done; echo yes; } | {
trap 'touch ended' EXIT
PATH=$PWD:$PATH SHELL=/bin/sh script -qefc 'trap "" INT; export CLIENT=$$; exec swarm host add --dry-run stranger' screen
}
"#;

pub(super) fn all_problems_are_reported(cluster: &Cluster) -> Result<()> {
    const RULES: &str = "iptables -A INPUT -p tcp --dport 2377 -j REJECT && iptables -A INPUT -p udp --dport 51820 -j REJECT";
    cluster.host(2).sh(RULES)?.ok()?;
    cluster.host(4).sh("echo 'ops ALL=(ALL) PASSWD: ALL' >>/etc/sudoers")?.ok()?;
    cluster.host(1).sh(r"printf 'Host stranger\nHostName h3\nGlobalKnownHostsFile /dev/null\nHost *\n' >>/etc/ssh/ssh_config")?.ok()?;
    let output = on_laptop(cluster, "swarm host add ops@h1 ops@h2 root@h1 ops@h4 stranger h3:1")?;
    let blocked = cluster.host(2).ip();
    for problem in [
        &format!("ops@h1: it cannot reach TCP {blocked}:2377, UDP {blocked}:51820;"),
        "root@h1: it is the same host as ops@h1",
        "ops@h4: cannot become root",
        "stranger: its host key is unknown",
        "h3:1: ssh: connect to host h3 port 1: Connection refused",
        "No host was changed.",
    ] {
        output.fails_with(problem)?;
    }
    cluster.host(2).sh(&RULES.replace("-A", "-D"))?.ok()?;

    std::fs::write(cluster.host(1).docker_config(), r#"{"ip": "127.0.0.1"}"#)?;
    let plan = on_laptop(cluster, "swarm host add --dry-run ops@h1")?;
    std::fs::write(cluster.host(1).docker_config(), "{}")?;
    ensure!(plan.stderr.contains(r#"WARNING: ops@h1: dockerd's setting "ip" "#), "{plan}");

    let plan = plan.ok()?;
    ensure!(
        plan.contains("Plan for a new swarm") && plan.contains("add ops to the group docker; init"),
        "{plan}"
    );
    on_laptop(cluster, "swarm --context swarm info")?.fails_with("context not found")?;
    cluster.swarm(1, &["node", "ls"])?.fails_with("not a swarm manager")
}

pub(super) fn three_hosts_form_a_swarm(cluster: &Cluster) -> Result<()> {
    // sshd reads its configuration only when it starts.
    cluster
        .host(3)
        .sh(&format!("{NOISY_LOGIN}kill $(cat /run/sshd.pid); while [ -e /run/sshd.pid ]; do sleep 0.05; done; /usr/sbin/sshd"))?
        .ok()?;
    cluster.until("sshd", TIMEOUT, || cluster.host(3).sh("test -e /run/sshd.pid")?.ok())?;
    let output = on_laptop(cluster, "swarm host add --label zone=a ops@h1 ops@h2 ops@h3")?.ok()?;
    ensure!(
        output.contains("Hosts: 3, passed: ") && output.contains("export DOCKER_CONTEXT=swarm"),
        "{output}"
    );
    for number in 1..=3 {
        let spec = &cluster.node(number)?["Spec"];
        ensure!(
            spec["Role"] == "manager"
                && spec["Labels"] == json!({"zone": "a", "swarm.ssh": format!("ops@h{number}")}),
            "{spec}"
        );
    }
    ensure!(
        on_laptop(cluster, "swarm --context swarm doctor --all")?
            .stdout
            .contains("all traffic between the hosts is encrypted")
    );
    on_laptop(cluster, "swarm host add --encrypt=off ops@h1")?
        .fails_with("--encrypt applies only to a new swarm")?;
    // Older docker clients refuse the path of a socket in an ssh address.
    for client in [DockerRelease::Newest.client()?.display().to_string(), "swarm".into()] {
        let nodes =
            on_laptop(cluster, &format!("{client} --context swarm node ls --quiet"))?.lines()?;
        ensure!(nodes.len() == 3, "{nodes:?}");
    }
    Ok(())
}

pub(super) fn second_run_changes_nothing(cluster: &Cluster) -> Result<()> {
    let specs = || -> Result<Vec<Value>> {
        (1..=3)
            .map(|number| cluster.node(number).map(|node| json!([node["ID"], node["Spec"]])))
            .collect()
    };
    let before = specs()?;
    let output = on_laptop(cluster, "swarm host add --role worker ops@h2 ops@h1")?;
    ensure!(
        output.stdout.matches(" none\n").count() == 2
            && output.stderr.contains("ops@h2 stays a manager"),
        "{output}"
    );
    ensure!(output.status.success() && specs()? == before, "{output}");
    cluster.host(3).sh("sed -i 's,/usr/bin/noisy$,/bin/sh,' /etc/passwd")?.ok().map(drop)
}

pub(super) fn other_swarms_are_refused(cluster: &Cluster) -> Result<()> {
    on_laptop(cluster, "swarm host add root@h4")?.fails_with("the context \"swarm\" exists")?;
    on_laptop(cluster, "swarm --host ssh://h1:1 host add root@h4")?
        .fails_with("could not read the swarm of ssh://h1:1")?;
    cluster.init(4)?;
    on_laptop(cluster, "swarm --context swarm host add root@h4")?
        .fails_with("root@h4: it is a member of another swarm")?;
    cluster.swarm(4, &["leave", "--force"])?.ok().map(drop)
}

pub(super) fn interrupted_installation_continues(cluster: &Cluster) -> Result<()> {
    let host = cluster.host(4);
    host.sh(UNINSTALL)?.ok()?;
    let output = on_laptop(cluster, KILL_DURING_INSTALLATION)?.ok()?;
    ensure!(
        output.contains("of the context \"swarm\"") && output.contains("install Swarm 0."),
        "{output}"
    );
    host.sh("touch ~/continue")?.ok()?;
    cluster.until("the removal of the package", TIMEOUT, || {
        host.sh(r#"test ! -e "$(cat ~/installing)""#)?.ok()
    })?;
    host.sh("rmdir /run/systemd/system && rm /usr/local/sbin/systemctl")?.ok()?;

    let output =
        on_laptop(cluster, "swarm --context swarm host add --package swarm.tar.gz root@h4")?
            .ok()?;
    ensure!(
        output.contains("root@h4: ready as a worker") && !output.contains("install Swarm"),
        "{output}"
    );
    cluster.wait_ready(3, 1)?;
    expect_no_processes(cluster)
}

pub(super) fn prompted_login_survives_an_interrupt(cluster: &Cluster) -> Result<()> {
    let output = on_laptop(cluster, ANSWER_PROMPT)?.ok()?;
    ensure!(output.contains("Are you sure") && output.contains("Plan for a new swarm"), "{output}");
    Ok(())
}
