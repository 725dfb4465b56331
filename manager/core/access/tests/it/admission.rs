//! Tests the fields of a spec, by the rows of the table in `docs/reference/admission.md`.

use crate::world::{World, assert_denied, grants, named, parse, service, with};
use serde_json::{Value, json};
use swarm_access::{Admission, Denial, check_stack};
use swarm_types::{STACK_LABEL, access::GrantKind, validate};

const FREE: &str = "free";
const NEVER: &str = "never";

/// Each case is `[POINTER, VALUE, OUTCOME]`. A relative pointer starts at the container. The
/// outcome is [`FREE`], [`NEVER`], or the flags that the refusal must offer and that must cure it.
fn check_cases(world: &World, kind: &str, cases: Value) {
    for (pointer, value, outcome) in parse::<Vec<(String, Value, String)>>(&cases) {
        println!("{pointer} = {value}");
        let mut world = world.clone();
        let base = if kind == "services" { service("shop_x") } else { named("shop_x") };
        let spec = with(base, &pointer, value);
        if kind == "services" {
            assert_valid_container(&spec);
        }

        let verdict = admit_object(&world, kind, &spec);

        match outcome.as_str() {
            FREE => verdict.unwrap(),
            NEVER => assert!(!assert_denied(verdict, "").contains("swarm stack grant")),
            flags => {
                let advice = format!("an admin grants this with `swarm stack grant shop {flags}`");
                assert_denied(verdict, &advice);

                world.grant(flags);
                admit_object(&world, kind, &spec).unwrap();

                world.update_policy("shop", json!({"Revoke": grants(flags)})).unwrap();
                assert_denied(admit_object(&world, kind, &spec), &advice);
            }
        }
    }
}

/// The API validates first, so admission never sees an invalid container.
fn assert_valid_container(spec: &Value) {
    let container = parse(&spec["TaskTemplate"]["ContainerSpec"]);
    validate::check_container_form(&container).unwrap();
    validate::check_container(&container).unwrap();
}

fn admit_object(world: &World, kind: &str, spec: &Value) -> Result<(), Denial> {
    let view = world.deployer();
    let admission = Admission::of(&view, &parse(&spec["Labels"]), None)?.unwrap();
    match kind {
        "services" => admission.admit_service(&parse(spec)),
        "networks" => admission.admit_network(&parse(spec)),
        "secrets" => admission.admit_payload(GrantKind::Secret, &parse(spec), &[]),
        _ => panic!("unknown kind {kind}"),
    }
}

macro_rules! rows {
    ($($name:ident: $kind:ident $cases:tt)+) => {$(
        #[test]
        fn $name() {
            check_cases(&World::new(), stringify!($kind), json!($cases));
        }
    )+};
}

rows! {
    name_and_stack: services [
        ["/Name", "bank_x", NEVER], ["/Name", "SHOP_x", NEVER], ["/Name", "shopx", NEVER], ["/Name", "", NEVER],
        ["/Labels", {}, NEVER], ["/Labels", {STACK_LABEL: "bank"}, NEVER], ["/Labels", {STACK_LABEL: "Shop"}, NEVER],
    ]
    labels: services [
        ["/Labels/team", "a", FREE],
        ["/Labels/com.docker.stack.image", "nginx", FREE],
        ["/Labels/swarm.min-release", "0.1", "--label swarm.min-release"],
        ["/Labels/swarm.*", "", NEVER],
        ["/Labels/caddy", "a.test", "--label caddy"],
        ["Labels", {"com.docker.compose.project": "a"}, "--label com.docker.compose.project"],
        ["Labels", {STACK_LABEL: "bank"}, NEVER],
        ["Mounts", [{"Target": "/d", "VolumeOptions": {"Labels": {STACK_LABEL: "bank"}}}], NEVER],
    ]
    service_account: services [
        ["/Labels/swarm.api", "viewer", FREE],
        ["/Labels/swarm.api", "operator", "--api operator"],
        ["/Labels/swarm.api", "viewer:cluster", "--api viewer:cluster"],
    ]
    routing_labels_while_the_proxy_is_off: services [
        ["/Labels/swarm.route", "A.test/api,b.test", "--host a.test --host b.test"],
        ["/Labels/traefik.http.routers.shop_a.rule", "Host(`a.test`) && Path(`/`)", "--host a.test"],
        ["/Labels/traefik.http.routers.shop_a.rule", "Host(`a.test`) || Path(`/`)", NEVER],
        ["/Labels/traefik.http.routers.shop_a.rule", "!Host(`a.test`)", NEVER],
        ["Labels/Traefik.http.routers.shop_a.Rule", "Host(`a.test`)", "--host a.test"],
        ["/Labels/traefik.http.routers.shop_a.tls.domains[0].main", "a.test", "--host a.test"],
        ["/Labels/traefik.http.routers.shop_a.middlewares", "shop_m,sso@swarm", "--middleware sso"],
        ["/Labels/traefik.http.routers.shop_a.service", "other@file", "--label traefik.http.services.other@file"],
        ["/Labels/traefik.http.services.web.loadbalancer.server.port", "80", "--label traefik.http.services.web"],
        ["/Labels/traefik.http.middlewares.shop_m.forwardauth.address", "http://auth", "--forwardauth http://auth/"],
        ["/Labels/traefik.tcp.routers.shop_a.tls", "true", "--label traefik.tcp.routers.shop_a.tls"],
    ]
    mount_types: services [
        ["Mounts", [{"Type": "tmpfs", "Target": "/d"}], FREE],
        ["Mounts", [{"Type": "tmpfs", "Target": "/d", "TmpfsOptions": {"Options": [["exec"]]}}], "--field TmpfsOptions"],
        ["Mounts", [{"Type": "npipe", "Source": "a", "Target": "/d"}], NEVER],
    ]
    binds: services [
        ["Mounts", [{"Type": "bind", "Source": "/srv//a/", "Target": "/d"}], "--bind /srv/a"],
        ["Mounts", [{"Type": "bind", "Source": "/srv/a", "Target": "/d", "ReadOnly": true}], "--bind /srv/a:ro"],
        ["Mounts", [{"Type": "bind", "Source": "/a", "ReadOnly": true, "BindOptions": {"ReadOnlyNonRecursive": true}}], "--bind /a"],
        ["Mounts", [{"Type": "bind", "Source": "/a", "BindOptions": {"Propagation": "slave"}}], "--bind /a --field BindOptions.Propagation"],
        ["Mounts", [{"Type": "bind", "Source": "/srv/a/../b", "Target": "/d"}], NEVER],
        ["Mounts", [{"Type": "bind", "Source": "/srv/{{.Task.Slot}}", "Target": "/d"}], NEVER],
    ]
    volume_source: services [
        ["Mounts", [{"Target": "/a"}, {"Source": "shop_{{.Task.Slot}}", "Target": "/b"}], FREE],
        ["Mounts", [{"Source": "bank_data", "Target": "/d"}], "--volume bank_data"],
        ["Mounts", [{"Source": "shop{{.Task.Slot}}_data", "Target": "/d"}], NEVER],
    ]
    volume_driver: services [
        ["Mounts", [{"Target": "/d", "VolumeOptions": {"DriverConfig": {"Name": "local"}}}], FREE],
        ["Mounts", [{"Target": "/d", "VolumeOptions": {"DriverConfig": {"Name": "other"}}}], "--field VolumeOptions.DriverConfig"],
        ["Mounts", [{"Target": "/d", "VolumeOptions": {"DriverConfig": {"Options": {"a": "b"}}}}], "--field VolumeOptions.DriverConfig"],
    ]
    attachments: services [
        ["/TaskTemplate/Networks", [{"Target": "none"}], FREE],
        ["/TaskTemplate/Networks", [{"Target": "ingress"}], NEVER],
        ["/TaskTemplate/Networks", [], "--network bridge"],
        ["/TaskTemplate/Networks", [{"Target": "host"}], "--network host --host-access"],
        ["/TaskTemplate/Networks", [{"Target": "bank_net"}], "--network bank_net"],
        ["/TaskTemplate/Networks", [{"Target": "shop_net", "DriverOpts": {"a": "b"}}], "--field Networks.DriverOpts"],
    ]
    aliases_and_hostname: services [["/TaskTemplate/Networks", [{"Target": "shop_net", "Aliases": ["db"]}], FREE], ["Hostname", "db", FREE]]
    name_servers: services [
        ["DNSConfig/Search", ["a.test"], FREE],
        ["DNSConfig/Search", ["a\tb"], NEVER],
        ["DNSConfig/Nameservers", ["192.0.2.1"], "--dns 192.0.2.1"],
    ]
    ports: services [
        ["/EndpointSpec/Ports", [{"TargetPort": 80, "PublishedPort": 8080}], "--port 8080"],
        ["/EndpointSpec/Ports", [{"TargetPort": 80, "Protocol": "udp"}], "--port 0/udp"],
        ["/EndpointSpec/Ports", [{"TargetPort": 80, "PublishedPort": 8080, "PublishMode": "host"}], "--host-port 8080"],
    ]
    capabilities: services [
        ["CapabilityAdd", ["CAP_CHOWN", "kill"], FREE],
        ["CapabilityAdd", ["cap_net_raw", "IPC_LOCK"], "--capability IPC_LOCK --capability NET_RAW"],
    ]
    privileges: services [
        ["Privileges", {"NoNewPrivileges": true, "CredentialSpec": null, "Seccomp": {"Mode": "default"}}, FREE],
        ["Privileges/Seccomp/Mode", "custom", "--field Privileges"],
        ["Privileges/AppArmor/Mode", "disabled", "--field Privileges"],
        ["Privileges/SELinuxContext/User", "a", "--field Privileges"],
        ["Privileges/CredentialSpec/File", "a", "--field Privileges"],
    ]
    sysctls: services [["Sysctls/net.ipv4.tcp_syncookies", "1", FREE], ["Sysctls/net.core.somaxconn", "64", "--sysctl net.core.somaxconn"]]
    ulimits_and_oom_score: services [
        ["Ulimits", [{"Name": "nofile", "Soft": 1024, "Hard": 65536}], FREE],
        ["Ulimits", [{"Name": "nofile", "Soft": 1024, "Hard": -1}], "--field Ulimits"],
        ["Ulimits", [{"Name": "rtprio", "Soft": 1, "Hard": 1}], "--field Ulimits"],
        ["OomScoreAdj", -1, "--field OomScoreAdj"],
    ]
    log_driver: services [
        ["/TaskTemplate/LogDriver", {"Name": "local", "Options": {"max-size": "100m", "tag": "{{.Name}}"}}, FREE],
        ["/TaskTemplate/LogDriver", {"Options": {"max-size": "1g"}}, "--field LogDriver.Options"],
        ["/TaskTemplate/LogDriver", {"Name": "syslog"}, "--log-driver syslog"],
    ]
    environment: services [["Env", ["A=b"], FREE], ["Env", ["NVIDIA_A=b"], "--field Env"], ["Env", ["DOCKER_RESOURCE_A"], "--field Env"]]
    image: services [["Image", "team/app", FREE], ["Image", "r.test:5000/app", "--registry r.test:5000"], ["Image", "sha256:abcd", NEVER]]
    placement: services [
        ["/TaskTemplate/Placement/Constraints", ["node.labels.zone==a"], FREE],
        ["/TaskTemplate/Placement/Constraints", ["node.role == manager"], "--managers"],
        ["/TaskTemplate/Placement/Constraints", ["node.hostname==m1"], "--managers"],
    ]
    resources_and_mode: services [
        ["/Mode", {"ReplicatedJob": {}}, FREE], ["/Mode", {"Global": {}}, "--global"], ["/Mode", {"GlobalJob": {}}, "--global"],
        ["/TaskTemplate/Resources", {"Limits": {"MemoryBytes": 1 << 30}, "SwapBytes": -1}, "--field SwapBytes"],
        ["/TaskTemplate/Resources/Limits/Pids", 20_000, "--field Limits.Pids"],
        ["/TaskTemplate/Resources/Reservations/GenericResources", [{"DiscreteResourceSpec": {"Kind": "gpu"}}], "--generic-resource gpu"],
    ]
    durations_and_templates: services [
        ["StopGracePeriod", 601_000_000_000_i64, "--field StopGracePeriod"],
        ["/TaskTemplate/RestartPolicy/Delay", 0, "--field RestartPolicy.Delay"],
        ["Healthcheck/Interval", 1_000_000, "--field Healthcheck"],
        ["Env", ["A={{.Node.ID}}-{{ index .Service.Labels \"a\" }}"], FREE],
        ["Env", ["A={{range .Service.Labels}}a{{end}}"], "--field Templates"],
        ["Env", ["A={{\"{{\"}}{{range .Service.Labels}}a{{end}}"], "--field Templates"],
    ]
    network_settings: networks [
        ["/Options", {"encrypted": "", "com.docker.network.driver.mtu": "1400"}, FREE],
        ["/IPAM", {"Driver": "default", "Options": {}, "Config": []}, FREE],
        ["/Name", "bank_net", NEVER], ["/Driver", "macvlan", NEVER], ["/Scope", "local", NEVER], ["/Ingress", true, NEVER],
        ["/IPAM/Config", [{"Subnet": "192.0.2.0/24"}], "--field IPAM"],
        ["/Options/com.docker.network.driver.overlay.vxlanid_list", "9000", "--field Options"],
    ]
    secret_settings: secrets [["/Labels/a", "b", FREE], ["/Name", "bank_key", NEVER], ["/Labels/com.docker.a", "", "--label com.docker.a"]]
    backup_retention: services [
        ["/Labels/swarm.backup.keep", "last=7,daily=7,weekly=4,monthly=6", FREE],
        ["/Labels/swarm.backup.keep", "daily=30", FREE],
        ["/Labels/swarm.backup.keep", "last=1", "--field BackupRetention"],
    ]
    labels_of_features: services [
        ["/Labels/swarm.placement.with", "db", FREE],
        ["/Labels/swarm.pin", "old", FREE],
        ["/Labels/swarm.autoscale.paused", "true", FREE],
        ["/Labels/swarm.canary", "1", FREE],
    ]
    size: services [["Args", ["a".repeat(128 << 10)], "--field Size"]]
}

#[test]
fn secrets_and_configs() {
    let mut world = World::new();
    let secrets = ["shop_key", "bank_key"].map(|name| json!(world.add_secret(&named(name))));
    let configs = ["shop_key", "bank_key"].map(|name| json!(world.add_config(&named(name))));

    for (kind, noun, [own, foreign]) in
        [("secret", "Secret", secrets), ("config", "Config", configs)]
    {
        let [field, id, name] = ["s", "ID", "Name"].map(|suffix| format!("{noun}{suffix}"));
        let cases = json!([
            [field, [{&id: own, &name: "shop_key", "File": {"Mode": 0o777}}], FREE],
            [field, [{&id: own, &name: "shop_key", "File": {"Mode": 0o1444}}], "--field File.Mode"],
            [field, [{&id: foreign, &name: "bank_key"}], format!("--{kind} bank_key")],
        ]);
        check_cases(&world, "services", cases);

        let disguised = with(service("shop_x"), &field, json!([{id: foreign, name: "shop_key"}]));
        assert_denied(world.admit(&disguised), "not found");
    }
}

#[test]
fn a_grant_allows_no_similar_value() {
    let mut world = World::new();
    world.grant(
        "--bind /srv:ro --port 8000-8010 --registry r.test/shop --host *.a.test --api deployer",
    );

    let cases = json!([
        ["Mounts", [{"Type": "bind", "Source": "/srv"}], "--bind /srv"],
        ["Mounts", [{"Type": "bind", "Source": "/srv:ro"}], NEVER],
        ["Mounts", [{"Type": "bind", "Source": "/srv/a", "ReadOnly": true}], "--bind /srv/a:ro"],
        ["/EndpointSpec/Ports", [{"TargetPort": 80, "PublishedPort": 8010}], FREE],
        ["/EndpointSpec/Ports", [{"TargetPort": 80, "PublishedPort": 8010, "Protocol": "udp"}], "--port 8010/udp"],
        ["Image", "r.test/shop/app", FREE],
        ["Image", "r.test/shopping/app", "--registry r.test"],
        ["/Labels/swarm.route", "a.test,b.a.test,c.b.a.test", "--host a.test --host c.b.a.test"],
        ["/Labels/swarm.api", "operator", FREE],
        ["/Labels/swarm.api", "viewer:cluster", "--api viewer:cluster"],
    ]);
    check_cases(&world, "services", cases);
}

#[test]
fn a_cluster_without_workers_needs_the_grant_for_managers() {
    check_cases(&World::without_workers(), "services", json!([["Dir", "/", "--managers"]]));
}

#[test]
fn a_refusal_says_which_grant_equals_root() {
    let spec = with(service("shop_x"), "CapabilityAdd", ["IPC_LOCK", "SYS_TIME"]);

    let verdict = World::new().admit(&spec);

    let refusal =
        assert_denied(verdict, "SYS_TIME is not granted (its grant equals root on the hosts)");
    assert_eq!(refusal.matches("equals root").count(), 1);
}

#[test]
fn a_stack_file_may_refer_to_the_objects_that_it_declares() {
    let networks = json!([{"Target": "shop_new"}, {"Target": "edge"}]);
    let spec = with(service("shop_x"), "/TaskTemplate/Networks", networks);
    let file = json!({"Services": [spec], "Networks": [named("shop_new")]});

    let violations = check_stack(&World::new().deployer(), "shop", &parse(&file));

    assert_eq!(violations.len(), 1);
    assert_eq!(violations[0].message, "network edge not found in stack shop");
}

#[test]
fn a_certificate_needs_a_grant_for_each_of_its_hosts() {
    let mut world = World::new();
    world.grant("--host a.test");
    let view = world.deployer();
    let spec = with(named("shop_tls"), "/Labels/swarm.certificate", "");
    let admission = Admission::of(&view, &parse(&spec["Labels"]), None).unwrap().unwrap();

    let hosts = ["a.test".into(), "b.test".into()];
    let verdict = admission.admit_payload(GrantKind::Secret, &parse(&spec), &hosts);

    assert_denied(verdict, "`swarm stack grant shop --host b.test`");
}
