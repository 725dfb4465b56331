use crate::{Dialect, LoadOptions, Source, Stack, load};
use serde_json::{Value, json};

fn convert(dialect: Dialect, text: &str) -> Result<Stack, String> {
    let options = LoadOptions {
        dialect,
        variables: &|_| None,
        read: &|path| {
            Ok(match path.to_str() {
                Some("/app/s/c.yml") => "services: {a: {image: x, environment: {A: }}}".into(),
                Some("/app/s/.env") => "A=1".into(),
                _ => Vec::new(),
            })
        },
        interpolate: true,
        profiles: &[],
        budget: Default::default(),
    };
    let source = Source { name: "a.yml".into(), dir: "/app".into(), text: text.into() };
    load(&[source], &options)
        .map_err(|error| error.to_string())?
        .stack("s", &options)
        .map_err(|error| error.to_string())
}

fn file(keys: &str) -> String {
    format!("services: {{a: {{image: x, {keys}}}, b: {{image: x}}, c: {{image: x}}}}")
}

#[test]
fn each_key_has_its_effect_and_no_warning() {
    const RESTART: &str = "/TaskTemplate/RestartPolicy/Condition";
    const TMPFS: &str = "/TaskTemplate/ContainerSpec/Mounts/0/TmpfsOptions";
    const CREATES: &str = "/TaskTemplate/ContainerSpec/Mounts/0/BindOptions/CreateMountpoint";
    const PORT: &str = "/Labels/traefik.http.services.s_a.loadbalancer.server.port";
    for (keys, pointer, expected) in [
        (
            "networks: {default: {ipv4_address: 10.5.0.7, ipv6_address: 'fd00::7'}}",
            "/Labels/swarm.address",
            json!("10.5.0.7,fd00::7"),
        ),
        (
            "ports: ['127.0.0.1:1:2', '[::1]::3/udp']",
            "/Labels/swarm.publish",
            json!("127.0.0.1:1:2/tcp,[::1]:0:3/udp"),
        ),
        ("ports: [{host_ip: 127.0.0.1, target: 2}]", "/EndpointSpec/Ports", Value::Null),
        ("ports: ['0.0.0.0:1:2']", "/EndpointSpec/Ports/0/PublishMode", json!("ingress")),
        ("restart: 'no'", RESTART, json!("none")),
        ("restart: always", RESTART, json!("any")),
        ("restart: 'no', deploy: {restart_policy: {condition: any}}", RESTART, json!("any")),
        ("init: true", RESTART, json!("on-failure")),
        ("network_mode: host", "/TaskTemplate/Networks", json!([{"Target": "host"}])),
        ("network_mode: none", "/TaskTemplate/Networks", json!([{"Target": "none"}])),
        ("container_name: my.app", "/TaskTemplate/Networks/0/Aliases", json!(["a", "my.app"])),
        (
            "tmpfs: '/t:rw,noexec,size=1k,mode=700,uid=7'",
            TMPFS,
            json!({"SizeBytes": 1024, "Mode": 0o700, "Options": [["uid", "7"]]}),
        ),
        (
            "volumes: [{type: tmpfs, target: /t, tmpfs: {mode: 0700}}]",
            TMPFS,
            json!({"Mode": 0o700}),
        ),
        ("volumes: ['/run/postgresql:/a']", CREATES, json!(true)),
        ("volumes: ['/var/run/docker.sock:/a']", CREATES, Value::Null),
        ("volumes: ['/run/dbus/system_bus_socket:/a']", CREATES, Value::Null),
        ("shm_size: 1gb", TMPFS, json!({"SizeBytes": 1 << 30, "Mode": 0o1777})),
        (
            "security_opt: ['no-new-privileges:true']",
            "/TaskTemplate/ContainerSpec/Privileges/NoNewPrivileges",
            json!(true),
        ),
        (
            "labels: [traefik.http.routers.r.rule=x], expose: [81, 53/udp], ports: ['127.0.0.1:1:81']",
            PORT,
            json!("81"),
        ),
        ("labels: [traefik.http.routers.r.rule=x], expose: [81], ports: [82]", PORT, json!("81")),
        ("labels: [traefik.http.routers.r.service=other], expose: [81]", PORT, Value::Null),
        (
            "labels: [traefik.http.services.s_a.loadBalancer.server.port=1], expose: [81]",
            PORT,
            Value::Null,
        ),
        (
            "labels: [traefik.http.services.s_a.loadbalancer.server.scheme=h2c], expose: [81]",
            PORT,
            json!("81"),
        ),
        (
            "labels: [traefik.a=1, traefik.b=1], deploy: {labels: [traefik.a=2]}",
            "/Labels/traefik.a",
            json!("2"),
        ),
        ("labels: [traefik.a=1, swarm.privileged=true]", "/Labels/swarm.privileged", Value::Null),
    ] {
        let stack = convert(Dialect::Compose, &file(keys)).expect(keys);
        assert_eq!(
            json!(stack.spec.services[0].spec).pointer(pointer).unwrap_or(&Value::Null),
            &expected,
            "{keys}"
        );
        assert!(
            stack.warnings.is_empty() && !stack.has_host_addresses(),
            "{keys}: {:?}",
            stack.warnings
        );
    }
}

#[test]
fn the_manager_learns_each_pull_policy_and_each_missing_port() {
    let project = |keys: &str| {
        let stack = convert(Dialect::Compose, &file(keys))?;
        assert!(stack.warnings.is_empty(), "{keys}: {:?}", stack.warnings);
        Ok::<_, String>(json!(stack.spec.project))
    };

    for (policy, expected) in [
        ("if_not_present", json!("Missing")),
        ("always", json!("Always")),
        ("never", json!("Never")),
        ("build", json!("Build")),
        ("daily", json!({"RefreshAfter": 86_400})),
        ("weekly", json!({"RefreshAfter": 604_800})),
        ("every_1d2h3m4s", json!({"RefreshAfter": 93_784})),
        ("refresh, pull_refresh_after: 1h", json!({"RefreshAfter": 3600})),
    ] {
        let project = project(&format!("pull_policy: {policy}")).unwrap();
        assert_eq!(project["PullPolicies"]["s_a"], expected, "{policy}");
    }
    for invalid in ["often", "every_", "every_12", "every_h", "every_1ä"] {
        assert!(project(&format!("pull_policy: {invalid}")).is_err(), "{invalid}");
    }

    let routed = project("labels: [traefik.http.routers.r.rule=x]").unwrap();
    let label = "traefik.http.services.s_a.loadbalancer.server.port";
    assert_eq!(routed["DetectedPortLabels"], json!({"s_a": [label]}));
}

#[test]
fn a_remaining_difference_is_a_warning_or_an_error() {
    let with_option = |option: &str| {
        format!(
            "{}\nnetworks: {{default: {{driver_opts: {{com.docker.network.bridge.{option}}}}}}}",
            file("init: true")
        )
    };
    for (text, expected) in [
        ("include: [s/c.yml]".into(), "the included .env fills A"),
        (
            "services: {a: {image: x, ports: ['1:2']}, b: {extends: a, ports: ['1:3']}}".into(),
            "Compose keeps both",
        ),
        (file("ports: ['127.0.0.1:1:2', '3:4']"), "only on the node of each task"),
        (file("network_mode: host, ports: ['3:4']"), "Ignoring services.a.ports"),
        (file("network_mode: host, networks: [default]"), "both network_mode and networks"),
        (file("tmpfs: ['/t:suid']"), "options: tmpfs.suid"),
        (file("tmpfs: ['/t:uid=me']"), "invalid option uid=me"),
        (
            file("security_opt: [no-new-privileges, 'seccomp:unconfined']"),
            "--host-option security-opt",
        ),
        (file("links: ['b:c']"), "makes c a name of both c and b"),
        (file("links: [d]"), "is undefined"),
        (with_option("name: br0"), "driver_opts.com.docker.network.bridge.name"),
        (with_option("host_binding_ipv4: 127.0.0.1"), "write the address before each port"),
        ("services: {a.b: {image: x}, a-b: {image: x}}".to_owned(), "a dash replaces each dot"),
    ] {
        let message = convert(Dialect::Compose, &text)
            .map_or_else(|error| error, |stack| stack.warnings.concat());
        assert!(message.contains(expected), "{text}: {message}");
    }
}

#[test]
fn a_key_that_confines_is_applied_or_refused() {
    let bind = "type: bind, source: /a, target: /a";
    let recursive = format!("volumes: [{{{bind}, bind: {{recursive: readonly}}}}]");
    let mode = "volumes: [/a, {type: tmpfs, target: /t, tmpfs: {mode: 0700}}]";
    for (keys, name, is_applied_with_flag) in [
        ("network_mode: none", "network_mode", true),
        ("network_mode: 'container:vpn'", "network_mode", false),
        ("network_mode: vpn", "network_mode", false),
        ("tmpfs: /t", "tmpfs", true),
        ("tmpfs: '/t:size=1%'", "tmpfs", false),
        (mode, "volumes.tmpfs.mode", true),
        ("security_opt: [no-new-privileges, 'seccomp:unconfined']", "security_opt", true),
        ("security_opt: [apparmor=strict]", "security_opt", false),
        ("runtime: runsc", "runtime", false),
        ("ipc: none", "ipc", false),
        ("userns_mode: auto", "userns_mode", false),
        ("cgroup: private", "cgroup", false),
        ("cgroup_parent: small.slice", "cgroup_parent", false),
        ("storage_opt: {size: 1g}", "storage_opt", false),
        ("blkio_config: {device_write_bps: [{path: /dev/a, rate: 1m}]}", "blkio_config", false),
        ("volumes: ['/a:/a:readonly']", "volumes.readonly", false),
        (recursive.as_str(), "volumes.bind.recursive", false),
    ] {
        let refusal = convert(Dialect::Stack, &file(keys)).expect_err(keys);
        let with_flag = convert(Dialect::Compose, &file(keys));

        assert!(refusal.contains(&format!("services.a.{name}: ")), "{refusal}");
        assert_eq!(with_flag.is_ok(), is_applied_with_flag, "{keys}: {with_flag:?}");
    }
}

#[test]
fn a_value_that_confines_nothing_is_no_error() {
    for keys in [
        "network_mode: bridge",
        "network_mode: host",
        "network_mode: '${UNSET:-}'",
        "tmpfs: []",
        "security_opt: ['seccomp:unconfined', label=disable, 'no-new-privileges:false']",
        "runtime: nvidia",
        "ipc: host, userns_mode: host, cgroup: host",
        "blkio_config: {weight: 300}",
        "volumes: [{type: tmpfs, target: /t, tmpfs: {mode: 01777}}]",
    ] {
        for dialect in [Dialect::Stack, Dialect::Compose] {
            convert(dialect, &file(keys)).expect(keys);
        }
    }
}

#[test]
fn a_network_setting_that_confines_is_applied_or_refused() {
    for (settings, refused) in [
        ("external: true, internal: true", Some("internal")),
        ("external: true, driver_opts: {encrypted: ''}", Some("driver_opts.encrypted")),
        ("driver_opts: {com.docker.network.bridge.enable_icc: 'false'}", Some("driver_opts.com")),
        ("driver_opts: {com.docker.network.bridge.enable_icc: 'true'}", None),
        ("internal: true, driver_opts: {encrypted: ''}", None),
        ("external: true, internal: false", None),
    ] {
        let text = format!("{}\nnetworks: {{net: {{{settings}}}}}", file("networks: [net]"));

        for dialect in [Dialect::Stack, Dialect::Compose] {
            let error = convert(dialect, &text).err();

            match refused {
                Some(key) => assert!(
                    error.is_some_and(|error| error.contains(&format!("networks.net.{key}"))),
                    "{settings}"
                ),
                None => assert_eq!(error, None),
            }
        }
    }
}

#[test]
fn the_relative_device_of_a_volume_starts_at_the_project() {
    let text = file("volumes: ['v:/v']")
        + "\nvolumes: {v: {driver: local, driver_opts: {o: bind, device: ./data}}}";
    for (dialect, expected) in [(Dialect::Compose, "/app/data"), (Dialect::Stack, "./data")] {
        let stack = convert(dialect, &text).unwrap();
        let container = json!(stack.spec.services[0].spec.task_template.container_spec);
        assert_eq!(
            container["Mounts"][0]["VolumeOptions"]["DriverConfig"]["Options"]["device"],
            expected
        );
    }
}

#[test]
fn a_link_orders_and_names_a_service_with_dots() {
    let text = "services: {a: {image: x, links: ['b.c:db'], networks: [n.1]}, b.c: {image: x, networks: [default, n.1]}}
networks: {n.1: {driver: bridge}}";
    let spec = convert(Dialect::Compose, text).unwrap().spec;
    assert_eq!(
        [&spec.services[0].depends_on[0].service, &spec.services[1].spec.name],
        ["s_b-c"; 2]
    );
    assert_eq!([&spec.networks[1].name, &spec.networks[1].driver], ["s_n-1", "overlay"]);
    let expected = json!([{"Target": "s_default", "Aliases": ["b.c"]}, {"Target": "s_n-1", "Aliases": ["b.c", "db"]}]);
    assert_eq!(json!(spec.services[1].spec.task_template.networks), expected);
}

#[test]
fn without_the_flag_the_keys_change_nothing_and_one_warning_names_them() {
    let keys = "container_name: y, links: [b], network_mode: host, restart: 'no', shm_size: 1m";
    let [plain, stack] = ["", keys].map(|keys| convert(Dialect::Stack, &file(keys)).unwrap());
    assert_eq!(json!(stack.spec), json!(plain.spec));
    let subjects = "container_name; links; network_mode; restart: \"no\"; shm_size";
    assert!(stack.warnings.last().unwrap().ends_with(subjects), "{:?}", stack.warnings);
}
