//! Tests admission together with the steps of the API around it: defaults, labels, templates and
//! references. `manager/core/access/tests/it/admission.rs` tests the rules alone.

use super::*;

const FREE: &str = "free";
const NEVER: &str = "never";

/// Each case is `[POINTER, VALUE, OUTCOME]`. A relative pointer starts at the container. The
/// outcome is [`FREE`], [`NEVER`], or the flags that the refusal must offer and that must cure it.
async fn check_cases((world, deployer): &(World, Client), kind: &str, cases: Value) {
    for (pointer, value, outcome) in
        serde_json::from_value::<Vec<(String, Value, String)>>(cases).unwrap()
    {
        println!("{pointer} = {value}");
        let base = if kind == "services" { service("shop_x") } else { named("shop_x") };
        let spec = if pointer.starts_with('/') {
            with(base, &pointer, value)
        } else {
            with_container(base, &pointer, value)
        };
        let create = async || deployer.post(&format!("/{kind}/create"), &spec).await;
        if outcome == NEVER {
            assert!(!denied(create().await, "").contains("swarm stack grant"));
            continue;
        } else if outcome != FREE {
            denied(
                create().await,
                &format!("an admin grants this with `swarm stack grant shop {outcome}`"),
            );
            grant(world, &outcome).await;
        }
        allowed(create().await);
        allowed(world.delete(&format!("/{kind}/shop_x")).await);
        set_policy(world, json!({"Revoke": grants(&outcome)})).await;
    }
}

/// The label needs the version gate, which the other rows do not set up.
#[tokio::test]
async fn backup_retention() {
    let shop = shop().await;
    shop.0.log.set_versions([(1, env!("CARGO_PKG_VERSION"))]);

    let cases = json!([
        ["/Labels/swarm.backup.keep", "last=7,daily=7,weekly=4,monthly=6", FREE],
        ["/Labels/swarm.backup.keep", "daily=30", FREE],
        ["/Labels/swarm.backup.keep", "last=1", "--field BackupRetention"],
        ["/Labels/swarm.backup.keep", "daily=3,weekly=4", "--field BackupRetention"],
    ]);
    check_cases(&shop, "services", cases).await;
}

macro_rules! rows {
    ($($name:ident: $kind:ident $cases:tt)+) => {$(
        #[tokio::test]
        async fn $name() {
            check_cases(&shop().await, stringify!($kind), json!($cases)).await;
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
    attachments: services [
        ["/TaskTemplate/Networks", [{"Target": "none"}], FREE],
        ["/TaskTemplate/Networks", [{"Target": "ingress"}], NEVER],
        ["/TaskTemplate/Networks", [], "--network bridge"],
        ["/TaskTemplate/Networks", [{"Target": "host"}], "--network host --host-access"],
        ["/TaskTemplate/Networks", [{"Target": "bank_net"}], "--network bank_net"],
        ["/TaskTemplate/Networks", [{"Target": "shop_net", "DriverOpts": {"a": "b"}}], "--field Networks.DriverOpts"],
    ]
    aliases_and_hostname: services [["/TaskTemplate/Networks", [{"Target": "shop_net", "Aliases": ["db"]}], FREE], ["Hostname", "db", FREE]]
    ports: services [
        ["/EndpointSpec/Ports", [{"TargetPort": 80, "PublishedPort": 8080}], "--port 8080"],
        ["/EndpointSpec/Ports", [{"TargetPort": 80, "Protocol": "udp"}], "--port 0/udp"],
        ["/EndpointSpec/Ports", [{"TargetPort": 80, "PublishedPort": 8080, "PublishMode": "host"}], "--host-port 8080"],
    ]
    log_driver: services [
        ["/TaskTemplate/LogDriver", {"Name": "local", "Options": {"max-size": "100m", "tag": "{{.Name}}"}}, FREE],
        ["/TaskTemplate/LogDriver", {"Options": {"max-size": "1g"}}, "--field LogDriver.Options"],
        ["/TaskTemplate/LogDriver", {"Name": "syslog"}, "--log-driver syslog"],
    ]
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
}

#[tokio::test]
async fn secrets_and_configs() {
    let setup = shop().await;
    for (kind, noun) in [("secret", "Secret"), ("config", "Config")] {
        let create = async |name| {
            allowed(setup.0.post(&format!("/{kind}s/create"), &named(name)).await)["ID"].clone()
        };
        let own = create("shop_key").await;
        let foreign = create("bank_key").await;
        let file = |id: &Value, name, mode| json!([{format!("{noun}ID"): id, format!("{noun}Name"): name, "File": {"Name": "a", "Mode": mode}}]);
        let field = format!("{noun}s");
        let cases = json!([
            [field, file(&own, "shop_key", 0o444), FREE],
            [field, file(&own, "shop_key", 0o1444), "--field File.Mode"],
            [field, file(&foreign, "bank_key", 0o444), format!("--{kind} bank_key")],
        ]);
        check_cases(&setup, "services", cases).await;
        denied(
            setup
                .1
                .create(&with_container(service("shop_x"), &field, file(&foreign, "shop_key", 0)))
                .await,
            "not found",
        );
        let path = format!("/{kind}s/shop_key/update?version=1");
        denied(
            setup.1.post(&path, &with(named("shop_key"), "/Labels/com.docker.a", json!(""))).await,
            "--label",
        );
        denied(
            setup.1.post(&path, &with(named("shop_key"), "/Labels", json!({}))).await,
            "only an admin",
        );
    }
}

#[tokio::test]
async fn the_fields_of_standalone_containers_are_not_stored() {
    let (world, deployer) = shop().await;
    let fields = [
        "Privileged",
        "Devices",
        "DeviceRequests",
        "PidMode",
        "IpcMode",
        "UsernsMode",
        "CgroupParent",
        "Runtime",
    ];
    allowed(
        deployer
            .create(&fields.iter().fold(service("shop_x"), |spec, field| {
                with_container(spec, field, json!("marker"))
            }))
            .await,
    );
    assert!(!format!("{:?}", stored(&world, "shop_x")).contains("marker"));
}

#[tokio::test]
async fn one_refusal_lists_everything_and_reveals_nothing() {
    let (world, deployer) = shop().await;
    let publish = |spec| {
        with(spec, "/EndpointSpec/Ports", json!([{"TargetPort": 80, "PublishedPort": 8080}]))
    };
    let mut spec =
        with_container(with_bind(publish(service("shop_x"))), "Env", json!(["NVIDIA_A=hidden"]));
    spec["Name"] = json!("bank_x");
    spec["TaskTemplate"]["Networks"] = json!([]);
    spec["Networks"] = json!([{"Target": "bank_new"}]);
    let before = denied(
        deployer.create(&spec).await,
        "`swarm stack grant shop --network bank_new --bind /srv/shop --port 8080 --field Env`",
    );
    allowed(world.post("/networks/create", &named("bank_new")).await);
    allowed(world.post("/services/create", &publish(service("bank_x"))).await);
    assert_eq!(denied(deployer.create(&spec).await, ""), before);
    assert!(!before.contains("hidden"));
}

#[tokio::test]
async fn a_deployer_of_the_cluster_cannot_mix_two_stacks() {
    let (world, _) = shop().await;
    let deployer = Client::user(&world, UserRole::Deployer, None).await;
    let id = world.store.state().network_named("bank_net").unwrap().id;
    denied(
        deployer
            .create(&with(
                service("shop_x"),
                "/TaskTemplate/Networks",
                json!([{"Target": id.as_str()[..20]}]),
            ))
            .await,
        "bank_net",
    );
    allowed(deployer.create(&service("bank_x")).await);
    denied(
        deployer
            .update("bank_x", "", |spec| with(spec, "/Labels", json!({STACK_LABEL: "shop"})))
            .await,
        "only an admin",
    );
    let nested = with(named("shop_eu_net"), "/Labels", json!({STACK_LABEL: "shop_eu"}));
    denied(deployer.post("/networks/create", &nested).await, "dashes");
    allowed(world.post("/networks/create", &nested).await);
    denied(deployer.create(&service("shop_eu_web")).await, "another stack");
}

#[tokio::test]
async fn a_service_account_needs_a_scope() {
    let world = World::new();
    for (value, status) in
        [("viewer", StatusCode::BAD_REQUEST), ("viewer:cluster", StatusCode::CREATED)]
    {
        assert_eq!(
            world
                .post("/services/create", &with(spec("web"), "/Labels/swarm.api", json!(value)))
                .await
                .0,
            status
        );
    }
}
