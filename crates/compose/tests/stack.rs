//! Tests the conversion of complete compose files into stacks.

use std::path::{Path, PathBuf};
use swarm_compose::{LoadOptions, ReadError, Source, Stack, load};

const FILES: &[(&str, &str)] = &[
    ("/app/web.env", "# a comment\nA=file\nC=\"quoted\"\nHOME\nGONE\n"),
    ("/app/key.txt", "s3cret"),
    ("/app/seccomp.json", "{ }"),
    ("/app/part2.yml", "services: {b: {image: x}}"),
];

fn read(path: &Path) -> Result<Vec<u8>, ReadError> {
    let name = path.to_string_lossy();
    let file = FILES
        .iter()
        .find(|(file, _)| *file == name)
        .ok_or_else(|| ReadError::not_found("no such file or directory"))?;
    Ok(file.1.as_bytes().to_vec())
}

fn variable(name: &str) -> Option<String> {
    match name {
        "TAG" => Some("2".into()),
        "HOME" => Some("/root".into()),
        _ => None,
    }
}

fn with<T>(
    texts: &[&str],
    run: impl FnOnce(swarm_compose::Project, &LoadOptions<'_>) -> T,
) -> Result<T, String> {
    let load_options = LoadOptions {
        dialect: Default::default(),
        variables: &variable,
        read: &read,
        interpolate: true,
        budget: swarm_compose::Budget::default(),
        profiles: &[],
    };
    let source = |(at, text): (usize, &&str)| Source {
        name: format!("{at}.yml"),
        dir: PathBuf::from("/app"),
        text: (*text).to_owned(),
    };
    let sources: Vec<Source> = texts.iter().enumerate().map(source).collect();
    let project = load(&sources, &load_options).map_err(|error| error.to_string())?;
    Ok(run(project, &load_options))
}

fn stack(text: &str) -> Result<Stack, String> {
    with(&[text], |project, load_options| {
        project.stack("s", load_options).map_err(|error| error.to_string())
    })?
}

fn error(text: &str) -> String {
    stack(text).expect_err("the compose file is invalid")
}

const WEB: &str = r#"
version: "3.8"
services:
  web:
    image: web:${TAG}
    command: serve --port "80 81"
    entrypoint: [/entry]
    environment: {A: own, B: 2, D: null}
    env_file: web.env
    ports: ["8080:80", {target: 53, published: "5300", protocol: udp, mode: host}]
    volumes: ["data:/data:ro", "./conf:/etc/conf", "~/x:/x", {type: tmpfs, target: /t, tmpfs: {size: 64m}}]
    networks:
      front: {aliases: [www]}
      outer:
    secrets: [key, {source: key, target: /k, uid: "1", mode: 0400}]
    configs: [text]
    extra_hosts: {db: 10.0.0.1}
    healthcheck: {test: curl -f localhost, interval: 5s, retries: 2}
    cap_add: [net_admin]
    ulimits: {nofile: {soft: 1, hard: 2}, nproc: 5}
    logging: {driver: json-file, options: {max-size: 1m}}
    stop_grace_period: 1m
    sysctls: [net.core.somaxconn=10]
    labels: {c: d}
    deploy:
      replicas: "3"
      labels: [tier=front]
      endpoint_mode: VIP
      placement: {constraints: [node.role == worker], preferences: [{spread: node.labels.zone}], max_replicas_per_node: 2}
      resources:
        limits: {cpus: "0.5", memory: 64M, pids: 10}
        reservations: {generic_resources: [{discrete_resource_spec: {kind: GPU, value: 1}}]}
      restart_policy: {condition: on-failure, delay: 2s, max_attempts: 4}
      update_config: {parallelism: 2, order: start-first, failure_action: rollback, max_failure_ratio: 0.5}
  job:
    image: job:1
    deploy: {mode: replicated-job, replicas: 2}
networks:
  front: {driver_opts: {encrypted: ""}, ipam: {config: [{subnet: 10.9.0.0/24}]}}
  outer: {external: true}
  unused: {}
volumes:
  data: {driver: nfs, labels: {v: w}}
secrets:
  key: {file: ./key.txt}
configs:
  text: {content: "hello $TAG", template_driver: golang}
"#;

#[test]
fn a_sidecar_gets_its_labels_and_no_network() {
    let file = |keys: &str| format!("services: {{web: {{image: x}}, log: {{image: x, {keys}}}}}");
    let converted =
        stack(&file("network_mode: 'service:web', volumes_from: ['web:ro'], pid: 'service:web'"))
            .unwrap();
    let log = &converted.spec.services[0].spec;
    assert_eq!(
        ["-of", ".volumes", ".namespaces"].map(|end| &log.labels[&format!("swarm.sidecar{end}")]),
        ["s_web", "ro", "pid"]
    );
    assert!(
        log.task_template.networks.is_empty() && converted.warnings.is_empty(),
        "{converted:?}"
    );
    assert!(error(&file("network_mode: 'service:db'")).contains("undefined"));
    assert!(
        error(&file("network_mode: 'service:web', volumes_from: [db]"))
            .contains("must be web or web:ro")
    );
}

#[test]
fn service_options_are_converted() {
    let stack = stack(WEB).expect("the compose file is valid");
    let web = stack.spec.services.iter().find(|service| service.spec.name == "s_web").expect("web");
    let json = serde_json_of(&web.spec);
    for part in [
        r#""Name":"s_web","Labels":{"com.docker.stack.image":"web:2","com.docker.stack.namespace":"s","tier":"front"}"#,
        r#""Image":"web:2","Labels":{"c":"d","com.docker.stack.namespace":"s"},"Command":["/entry"],"Args":["serve","--port","80 81"]"#,
        r#""Env":["A=own","B=2","C=\"quoted\"","D","HOME=/root"]"#,
        r#"{"Type":"volume","Source":"s_data","Target":"/data","ReadOnly":true,"VolumeOptions":{"Labels":{"com.docker.stack.namespace":"s","v":"w"},"DriverConfig":{"Name":"nfs"}}}"#,
        r#"{"Type":"bind","Source":"/app/conf","Target":"/etc/conf"}"#,
        r#"{"Type":"bind","Source":"/root/x","Target":"/x"}"#,
        r#"{"Type":"tmpfs","Target":"/t","TmpfsOptions":{"SizeBytes":67108864}}"#,
        r#""StopGracePeriod":60000000000"#,
        r#""Healthcheck":{"Test":["CMD-SHELL","curl -f localhost"],"Interval":5000000000,"Retries":2}"#,
        r#""Hosts":["10.0.0.1 db"]"#,
        r#"{"File":{"Name":"/k","UID":"1","GID":"0","Mode":256},"SecretID":"","SecretName":"s_key"}"#,
        r#""Configs":[{"File":{"Name":"text","UID":"0","GID":"0","Mode":292},"ConfigID":"","ConfigName":"s_text"}]"#,
        r#""Sysctls":{"net.core.somaxconn":"10"},"CapabilityAdd":["CAP_NET_ADMIN"]"#,
        r#""Ulimits":[{"Name":"nofile","Hard":2,"Soft":1},{"Name":"nproc","Hard":5,"Soft":5}]"#,
        r#""Limits":{"NanoCPUs":500000000,"MemoryBytes":67108864,"Pids":10}"#,
        r#""Reservations":{"GenericResources":[{"DiscreteResourceSpec":{"Kind":"GPU","Value":1}}]}"#,
        r#""RestartPolicy":{"Condition":"on-failure","Delay":2000000000,"MaxAttempts":4}"#,
        r#""Constraints":["node.role == worker"],"Preferences":[{"Spread":{"SpreadDescriptor":"node.labels.zone"}}],"MaxReplicas":2"#,
        r#""Networks":[{"Target":"outer","Aliases":["web"]},{"Target":"s_front","Aliases":["www","web"]}]"#,
        r#""LogDriver":{"Name":"json-file","Options":{"max-size":"1m"}}"#,
        r#""Mode":{"Replicated":{"Replicas":3}}"#,
        r#""UpdateConfig":{"Parallelism":2,"FailureAction":"rollback","MaxFailureRatio":0.5,"Order":"start-first"}"#,
        r#""EndpointSpec":{"Mode":"vip","Ports":[{"Protocol":"udp","TargetPort":53,"PublishedPort":5300,"PublishMode":"host"},{"Protocol":"tcp","TargetPort":80,"PublishedPort":8080,"PublishMode":"ingress"}]}"#,
    ] {
        assert!(json.contains(part), "{part}\nis not in\n{json}");
    }
}

fn serde_json_of(value: &impl serde::Serialize) -> String {
    serde_json::to_string(value).expect("writing succeeds")
}

#[test]
fn a_stack_contains_the_objects_that_its_services_use() {
    let stack = stack(WEB).expect("the compose file is valid");
    let networks: Vec<String> = stack.spec.networks.iter().map(serde_json_of).collect();
    let names: Vec<&str> =
        stack.spec.networks.iter().map(|network| network.name.as_str()).collect();
    assert_eq!(names, ["s_default", "s_front"]);
    assert!(
        networks[1].contains(r#""Subnet":"10.9.0.0/24""#)
            && networks[1].contains(r#""Driver":"overlay""#),
        "{networks:?}"
    );
    let secret = &stack.spec.secrets[0];
    assert_eq!((secret.name.as_str(), secret.data.bytes()), ("s_key", &b"s3cret"[..]));
    let config = &stack.spec.configs[0];
    assert_eq!((config.name.as_str(), config.data.bytes()), ("s_text", &b"hello 2"[..]));
    assert_eq!(config.templating.as_ref().map(|driver| driver.name.as_str()), Some("golang"));
    let job = stack.spec.services.iter().find(|service| service.spec.name == "s_job").expect("job");
    assert!(
        serde_json_of(&job.spec.mode)
            .contains(r#"{"ReplicatedJob":{"MaxConcurrent":2,"TotalCompletions":2}}"#)
    );
    let differences = "would differ: quotes, comments or variables in env_file; relative binds";
    assert!(
        matches!(&stack.warnings[..], [only] if only.ends_with(differences)),
        "{:?}",
        stack.warnings
    );
}

#[test]
fn the_forms_of_a_build_merge() {
    let files = [
        "services: {A-_b: {build: ./web}}",
        "services: {A-_b: {build: {dockerfile: ../Web, args: [TAG, GONE, A=1], tags: [x]}}}",
    ];
    let stack =
        with(&files, |project, load_options| project.stack("s", load_options)).unwrap().unwrap();
    let source = &stack.builds["s_A-_b"];
    let build = source.build.clone().unwrap();
    assert_eq!((source.tag.as_str(), build.context), ("s_a_b:latest", "/app/web".into()));
    assert_eq!(build.dockerfile, swarm_compose::Dockerfile::Path("/app/Web".into()));
    assert_eq!(build.request.args, [("A".into(), "1".into()), ("TAG".into(), "2".into())].into());
    assert_eq!(build.ignored_keys, ["build.tags"]);
}

#[test]
fn the_tag_of_a_build_has_the_prefix_of_no_other_stack() {
    for (name, key, tag) in [
        ("shop_eu", "web", "stack.shop_eu_web"),
        ("Shop", "web", "stack.shop_web"),
        ("shop-eu", "a-_b", "stack.shop_eu_a_b"),
    ] {
        let stack = with(&[&format!("services: {{{key}: {{build: .}}}}")], |project, options| {
            project.stack(name, options)
        })
        .unwrap()
        .unwrap();
        assert_eq!(stack.builds[&format!("{name}_{key}")].tag, format!("{tag}:latest"));
    }
}

#[test]
fn an_unsupported_build_fails_only_the_build() {
    for (build, expected) in [
        ("{ssh: [default]}", "services.a.build.ssh is not supported"),
        ("{foo: 1}", "Additional property foo"),
        ("'https://git.example/a.git'", "local folder"),
        ("{dockerfile: a, dockerfile_inline: b}", "cannot have both"),
        ("{platforms: [linux/amd64, linux/arm64]}", "several platforms"),
        ("{secrets: [key]}", "undefined secret"),
    ] {
        let mut stack = stack(&format!("services: {{a: {{image: x, build: {build}}}}}")).unwrap();
        assert!(
            stack.builds["s_a"].build.as_ref().is_err_and(|error| error.contains(expected)),
            "{:?}",
            stack.builds
        );
        assert_eq!(
            stack.keep_deployed_images(|_| None).unwrap(),
            ["service a: is not built; `swarm stack deploy --build` builds it"]
        );
    }
}

#[test]
fn ignored_options_cause_warnings() {
    let stack = stack("services: {a: {image: x, build: ., container_name: y, restart: always, networks: {n: {ipv4_address: 1.2.3.4}}}}\nnetworks: {n: {external: {name: other}}}")
        .expect("the compose file is valid");
    assert_eq!(
        stack.warnings,
        [
            "Ignoring unsupported options: networks.ipv4_address\n",
            "Ignoring deprecated options:\n\ncontainer_name: Setting the container name is not supported.\n",
            "network n: network.external.name is deprecated. Please set network.name with external: true",
            "Reading the file as `docker stack` does. With --compose, these would differ: container_name",
        ]
    );
    assert!(stack.spec.networks.is_empty());
    assert_eq!(stack.spec.services[0].spec.task_template.networks[0].target, "other");
    assert!(
        serde_json_of(&stack.spec.services[0].spec.task_template.restart_policy).contains("any")
    );
}

#[test]
fn dependencies_are_converted_and_a_migration_runs_once() {
    let text = "services:
      app:
        image: x
        depends_on: {db: {condition: service_healthy, restart: true}, debug: {required: false},
                     migrate: {condition: service_completed_successfully, required: false}}
      db: {image: x}
      debug: {image: x, profiles: [debug]}
      migrate: {image: x, depends_on: [db, elsewhere]}";
    let Stack { spec, warnings, .. } = stack(text).expect("the file is valid");
    let entries = spec.services.iter().flat_map(|service| &service.depends_on);
    assert_eq!(
        Vec::from_iter(
            entries
                .map(|entry| format!("{} {} {}", entry.service, entry.condition, entry.optional))
        ),
        [
            "s_db service_healthy false",
            "s_migrate service_completed_successfully true",
            "s_db service_started false"
        ]
    );
    let migration = serde_json_of(&spec.services[2].spec);
    assert!(
        migration.contains("ReplicatedJob") && migration.contains(r#""Condition":"none""#),
        "{migration}"
    );
    assert_eq!(
        warnings,
        [
            "Ignoring services.app.depends_on.db.restart: an update of db restarts no other service",
            "Ignoring services.app.depends_on.debug: the service is undefined, or its profile is not enabled",
            "Ignoring services.migrate.depends_on.elsewhere: the service is undefined, or its profile is not enabled",
        ]
    );
    let over = "services: {app: {depends_on: [db]}}";
    let rendered = with(&[text, over], |project, options| project.to_yaml(options))
        .expect("loads")
        .expect("renders");
    assert!(rendered.contains("depends_on:\n      - db\n"), "{rendered}");
    assert_eq!(stack(&rendered).expect("the file is valid").spec.services, spec.services);
}

#[test]
fn impossible_dependencies_are_rejected() {
    for (entries, awaited, expected) in [
        ("[a]", "", "services.a.depends_on.a closes a dependency cycle: a -> a"),
        (
            "[b]",
            "depends_on: [c]",
            "services.c.depends_on.b closes a dependency cycle: b -> c -> b",
        ),
        ("{b: {condition: service_started}}", "profiles: [p]", "whose profile is not enabled"),
        ("{b: {condition: ready}}", "", "condition must be service_started"),
        (
            "{b: {condition: service_healthy}}",
            "healthcheck: {disable: true}",
            "health check is disabled",
        ),
        (
            "{b: {condition: service_completed_successfully}}",
            "deploy: {mode: global}",
            "change its mode to global-job",
        ),
    ] {
        let text = format!(
            "services: {{a: {{image: x, depends_on: {entries}}}, b: {{image: x, {awaited}}}, c: {{image: x, depends_on: [b]}}}}"
        );
        assert!(error(&text).contains(expected), "{}", error(&text));
    }
}

#[test]
fn errors_name_the_key_path() {
    for (text, expected) in [
        ("services: {a: {image: x, foo: 1}}", "services.a Additional property foo is not allowed"),
        ("services: {a: {tty: true}}", "invalid image reference for service a: no image specified"),
        (
            "services: {a: {image: 'x y'}}",
            "invalid image reference for service a: invalid reference format",
        ),
        ("services: {a b: {image: x}}", "service a b: name must be valid as a DNS name component"),
        ("services: {1: {image: x}}", "services must have keys that are strings"),
        ("services: {a: {image: x, networks: [n]}}", "service a: undefined network \"n\""),
        (
            "services: {a: {image: x, networks: [n]}}\nnetworks: {n: {driver: bridge}}",
            "networks.n.driver \"bridge\" creates a single-host network: omit the driver to create an overlay network, or pass --compose",
        ),
        ("services: {a: {image: x, volumes: ['v:/d']}}", "service a: undefined volume \"v\""),
        ("services: {a: {image: x, secrets: [k]}}", "service a: undefined secret \"k\""),
        (
            "services: {a: {image: x, ports: ['80:x']}}",
            "services.a.ports.0 invalid containerPort: x",
        ),
        (
            "services: {a: {image: x, deploy: {mode: global, replicas: 2}}}",
            "services.a.deploy.replicas replicas can only be used with replicated or replicated-job mode",
        ),
        (
            "services: {a: {image: x, stop_grace_period: 5}}",
            "services.a.stop_grace_period time: missing unit in duration \"5\"",
        ),
        (
            "services: {a: {image: x, env_file: no.env}}",
            "open /app/no.env: no such file or directory",
        ),
        (
            "services: {a: {image: '${NO:?give it}'}}",
            "required variable NO is missing a value: give it",
        ),
        (
            "services: {a: {image: x}}\nsecrets: {k: {}}",
            "secrets.k secret must have a file, content, environment or external",
        ),
    ] {
        assert_eq!(error(text), expected, "{text}");
    }
    assert!(
        error("services: {a: {image: x, volumes_from: [b]}}")
            .starts_with("compose file contains unsupported options:\n\nvolumes_from: ")
    );
}

#[test]
fn rendered_file_resolves_variables_and_paths() {
    let over = "version: '3.8'\nservices: {web: {env_file: !reset null, ports: ['10.1.1.1:80:80']}}\nnetworks: {outer: {external: {name: there}}}";
    let text = with(&[WEB, over], |project, load_options| {
        project.to_yaml(load_options).expect("writing succeeds")
    })
    .expect("the files load");
    for part in [
        "version: \"3.8\"\nservices:\n  job:\n    deploy:\n      mode: replicated-job\n      replicas: 2\n    image: job:1\n  web:\n",
        "    environment:\n      A: own\n      B: \"2\"\n      D: null\n",
        "      - mode: ingress\n        target: 80\n        published: 8080\n        protocol: tcp\n",
        "      - 10.1.1.1:80:80/tcp\n",
        "      - type: bind\n        source: /app/conf\n        target: /etc/conf\n",
        "      - source: key\n        target: /k\n        uid: \"1\"\n        mode: 256\n",
        "  outer:\n    name: there\n    external: true\n  unused: {}\n",
        "secrets:\n  key:\n    file: /app/key.txt\n",
    ] {
        assert!(text.contains(part), "{part}\nis not in\n{text}");
    }
    let again = with(&[&text], |project, load_options| {
        project.to_yaml(load_options).expect("writing succeeds")
    });
    assert_eq!(again, Ok(text));
}

#[test]
fn options_that_docker_ignores_change_no_spec_and_are_named() {
    let of = |keys: &str| {
        stack(&format!("services: {{a: {{image: x, {keys}}}}}")).expect("the compose file is valid")
    };
    let bind = "type: bind, source: /a, target: /a";
    let tmpfs = "type: tmpfs, target: /a";
    let volume = "type: volume, target: /a";
    let mount = |fields: &str, options: &str| format!("volumes: [{{{fields}, {options}}}]");
    for (keys, plain, name) in [
        ("network_mode: host".to_owned(), String::new(), "network_mode"),
        ("security_opt: [label=disable]".to_owned(), String::new(), "security_opt"),
        ("oom_score_adj: 3".to_owned(), String::new(), "oom_score_adj"),
        ("pre_start: [{command: a}]".to_owned(), String::new(), "pre_start"),
        ("scale: 2, deploy: {replicas: 3}".to_owned(), "deploy: {replicas: 3}".to_owned(), "scale"),
        (
            mount(bind, "bind: {create_host_path: true}"),
            mount(bind, ""),
            "volumes.bind.create_host_path",
        ),
        (mount(bind, "bind: {recursive: enabled}"), mount(bind, ""), "volumes.bind.recursive"),
        (
            mount(tmpfs, "tmpfs: {size: 9, mode: 0777}"),
            mount(tmpfs, "tmpfs: {size: 9}"),
            "volumes.tmpfs.mode",
        ),
        (mount(volume, "volume: {nocopy: true}"), mount(volume, ""), "volumes.volume.nocopy"),
    ] {
        assert_eq!(of(&keys).spec.services[0].spec, of(&plain).spec.services[0].spec, "{keys}");
        assert_eq!(of(&keys).warnings[0], format!("Ignoring unsupported options: {name}\n"));
    }
}

#[test]
fn the_keys_for_host_access_are_converted_only_where_allowed() {
    let reserve = |request: &str| {
        format!("deploy: {{resources: {{reservations: {{devices: [{{{request}}}]}}}}}}")
    };
    for (keys, expected) in [
        (
            "devices: [/dev/fuse, {source: /dev/a, target: /dev/b, permissions: r}]",
            r#""swarm.device":"/dev/fuse,/dev/a:/dev/b:r""#,
        ),
        (
            "gpus: all, shm_size: 1.5gb, privileged: false",
            r#""swarm.gpus":"all","swarm.shm-size":"1536m""#,
        ),
        ("gpus: [{device_ids: ['0', '2']}]", r#""swarm.gpus":"device=0,2""#),
        (
            &reserve("driver: nvidia, count: 1, capabilities: [gpu]"),
            r#""swarm.gpus":"1,driver=nvidia""#,
        ),
        (&reserve("capabilities: [gpu]"), r#""swarm.gpus":"all""#),
        (&reserve("driver: cdi, device_ids: [a.com/b=c]"), r#""swarm.device":"a.com/b=c""#),
        (
            "security_opt: ['seccomp:seccomp.json']",
            r#""Seccomp":{"Mode":"custom","Profile":"e30="}"#,
        ),
        (&reserve("capabilities: [tpu]"), "must include gpu"),
        ("gpus: [{count: 1}, {count: 2}]", "must be the only request"),
        ("pid: 'container:db'", "pid must be host"),
        ("pid: host, deploy: {labels: {swarm.pid: host}}", "conflicts with the label swarm.pid"),
    ] {
        let text = format!("services: {{a: {{image: x, {keys}}}}}");
        if keys.starts_with("security_opt") {
            assert!(error(&text).contains("--host-option security-opt"), "{keys}");
        } else {
            let ignored = stack(&text).unwrap();
            assert!(
                ignored.warnings[0].starts_with("Ignoring unsupported")
                    && !serde_json_of(&ignored.spec).contains(expected),
                "{keys}"
            );
        }
        let converted = with(&[&text], |mut project, options| {
            project.host_options = swarm_types::host_access::HostOption::ALL.to_vec();
            project
                .stack("s", options)
                .inspect(|stack| assert!(stack.warnings.is_empty(), "{:?}", stack.warnings))
        });
        let result = converted
            .unwrap()
            .map_or_else(|error| error.to_string(), |stack| serde_json_of(&stack.spec));
        assert!(result.contains(expected), "{result}");
    }
}

#[test]
fn an_incomplete_project_has_warnings_too() {
    let text = "name: n\nmodels: {m: {model: x}}\nservices: {a: {tmpfs: /a}}\nvolumes: {v: {external: true, driver: nfs}}";
    let warnings = with(&[text], |project, options| project.ignored_option_warnings(options))
        .expect("loads")
        .expect("is valid");
    assert_eq!(
        warnings[..2],
        [
            "Ignoring unsupported top-level options in 0.yml: models, name",
            "Ignoring unsupported options: tmpfs, volumes.v.driver\n"
        ]
    );
    assert!(warnings[2].contains("type: tmpfs"), "{warnings:?}");
}

#[test]
fn spec_matches_one_deployed_by_docker() {
    let of = |text: &str| {
        serde_json_of(
            &stack(text).expect("the compose file is valid").spec.services[0].spec.task_template,
        )
    };
    let listed = of(
        "services: {a: {image: x, extra_hosts: ['b:2.2.2.2', 'a:1.1.1.1'], environment: {PROXY: 1, PROXY2: 2}}}",
    );
    assert!(listed.contains(r#""Hosts":["2.2.2.2 b","1.1.1.1 a"]"#), "{listed}");
    assert!(listed.contains(r#""Env":["PROXY2=2","PROXY=1"]"#), "{listed}");
    let mapped = of(
        "services: {a: {image: x, extra_hosts: {db: 1.1.1.1, db-1: 2.2.2.2}, volumes: ['/x:/y:z', '/x:/z:cached']}}",
    );
    assert!(mapped.contains(r#""Hosts":["2.2.2.2 db-1","1.1.1.1 db"]"#), "{mapped}");
    let mounts = r#""Mounts":[{"Type":"bind","Source":"/x","Target":"/y"},{"Type":"bind","Source":"/x","Target":"/z"}]"#;
    assert!(mapped.contains(mounts), "{mapped}");
}

proptest::proptest! {
    #[test]
    fn conversion_never_panics(text in "[a-z0-9 :\\[\\]{}$\n&*<!'\"/.-]{0,60}") {
        let _ = stack(&text);
        let text = format!("services:\n  a:\n    image: x\n    {text}\n");
        let _ = stack(&text);
        let _ = with(&[&text], |project, load_options| project.to_yaml(load_options).map(drop));
    }
}

#[test]
fn the_first_document_counts_in_any_encoding() {
    let text = "version: '3.8'\nservices: {a: {image: x}}\n---\n";
    assert!(stack(text).expect("the file is valid").warnings.is_empty());
    for rest in ["services: {b: {image: x}}", "{"] {
        let stack = stack(&format!("{text}{rest}")).expect("the first document is valid");
        assert_eq!(
            (stack.spec.services.len(), stack.warnings),
            (1, vec!["Ignoring the YAML documents after the first one in 0.yml".to_owned()])
        );
    }
    assert_eq!(error(""), "(root) Top-level object must be a mapping");
}

#[test]
fn unquoted_numbers_get_dockers_text_also_after_rendering() {
    let cases = "1e3=1000,1.10=1.1,1.0=1,022=18,089=89,-1_000=-1000,0x1F=31,1000000.0=1e+06,0.00001=1e-05,1e=1e,1.2.3=1.2.3,\
                 '1e3'=1e3,\"022\"=022,'1_0'=1_0,!!str 022=022";
    for (written, expected) in cases.split(',').filter_map(|case| case.split_once('=')) {
        let text = format!(
            "x-é: &e {{A: {written}}}\nservices: {{a: {{image: x, command: [0755], environment: {{<<: *e}}, labels: *e}}}}"
        );
        let rendered = with(&[&text], |project, options| project.to_yaml(options))
            .expect("loads")
            .expect("renders");
        for text in [text, rendered] {
            let spec = stack(&text)
                .expect("the file is valid")
                .spec
                .services
                .remove(0)
                .spec
                .task_template
                .container_spec
                .expect("a container");
            assert_eq!(
                [&spec.env[0][2..], &spec.labels["A"], &spec.args[0]],
                [expected, expected, "0755"],
                "{text}"
            );
        }
    }
}

#[test]
fn an_unknown_mount_option_is_only_reported() {
    let with_mount = |mount: &str| {
        stack(&format!("services: {{a: {{image: x, volumes: ['{mount}']}}}}\nvolumes: {{data: }}"))
            .expect("valid")
    };
    assert_eq!(with_mount("data:/x:/y").warnings[0], "Ignoring unsupported options: volumes./y\n");
    for mount in ["data:/x:/y", "data:/x:ro,rw"] {
        assert_eq!(
            with_mount(mount).spec.services[0].spec,
            with_mount("data:/x").spec.services[0].spec
        );
    }
}

#[test]
fn included_paths_are_interpolated() {
    assert_eq!(
        stack("include: ['part${TAG}.yml']").expect("the file is valid").spec.services[0].spec.name,
        "s_b"
    );
}

#[test]
fn a_port_with_a_host_address_must_already_be_published() {
    let file = |port: &str| format!("services: {{db: {{image: x, ports: [{port}]}}}}");
    for (port, deployed, is_accepted) in [
        ("'127.0.0.1:5432:5432'", "", false),
        ("'[::1]:80:80'", "", false),
        ("'10.0.0.1::80'", "", false),
        ("{host_ip: 127.0.0.1, target: 80, mode: host}", "", false),
        ("'127.0.0.1:80-81:80-81'", "'80:80'", false),
        ("'127.0.0.1:80:81'", "'80:80'", false),
        ("'127.0.0.1:80:80/udp'", "'80:80'", false),
        ("'127.0.0.1:80:80'", "{published: 80, target: 80, mode: host}", false),
        ("'127.0.0.1:80:80', '81:81'", "'80:80'", true),
        ("'127.0.0.1::80'", "80", true),
        ("'0.0.0.0:80:80', '[::]:81:81'", "", true),
    ] {
        let old = stack(&file(deployed)).unwrap().spec.services.remove(0).spec;
        let rendered =
            with(&[&file(port)], |project, options| project.to_yaml(options)).unwrap().unwrap();
        for text in [file(port), rendered] {
            let new = stack(&text).unwrap();
            assert_eq!(
                new.check_host_addresses(|name| (name == old.name).then_some(&old)).is_ok(),
                is_accepted,
                "{text}"
            );
            assert_eq!(new.warnings.is_empty(), port.contains("0.0.0.0"), "{text}");
        }
    }
}

#[test]
fn restart_causes_a_warning_only_if_the_task_restarts_against_it() {
    let warnings = |keys: &str| {
        stack(&format!("services: {{a: {{image: x, restart: {keys}}}}}")).unwrap().warnings
    };
    let as_migration =
        "no}, b: {image: x, depends_on: {a: {condition: service_completed_successfully}}";
    for keys in [
        "always",
        "unless-stopped",
        "'on-failure:3'",
        "no, deploy: {restart_policy: {condition: none}}",
        as_migration,
    ] {
        assert!(warnings(keys).is_empty(), "{keys}");
    }
    assert!(warnings("no")[0].starts_with("Ignoring services.a.restart: "));
}

#[test]
fn aliases_have_limits_without_a_budget() {
    assert!(error("x-a: &a [*a]").contains("contains its own alias"));
    let chain = |count, item: &dyn Fn(usize) -> String| {
        format!("x-a: [&a0 a{}]", String::from_iter((0..count).map(item)))
    };
    assert!(
        error(&chain(130, &|at| format!(", &a{} [*a{at}]", at + 1))).contains("recursion limit")
    );
    assert!(
        error(&chain(14, &|at| format!(", &a{} [*a{at}, *a{at}]", at + 1)))
            .contains("repetition limit")
    );
}

#[test]
fn pre_stop_becomes_a_label_without_the_compose_flag() {
    let text = "services: {db: {image: x, pre_stop: [{command: a 'b c', environment: [TAG]}]}}";

    let converted = stack(text).expect("the file is valid");

    let label = r#"[{"command":["a","b c"],"environment":["TAG=2"]}]"#;
    assert_eq!(converted.spec.services[0].spec.labels["swarm.pre-stop"], label);
    assert!(error("services: {db: {image: x, pre_stop: [{user: a}]}}").contains("a command"));
}

#[test]
fn an_update_policy_names_a_failure_action_only_if_the_file_does() {
    for (policy, expected) in [
        ("{parallelism: 2, order: start-first}", None),
        ("{failure_action: pause}", Some(swarm_types::FailureAction::Pause)),
    ] {
        let text = format!("services: {{web: {{image: x, deploy: {{update_config: {policy}}}}}}}");

        let Stack { spec, .. } = stack(&text).expect("the file is valid");

        let config = spec.services[0].spec.update_config.as_ref().expect("the file has a policy");
        assert_eq!(config.failure_action, expected, "{policy}");
    }
}

#[test]
fn an_unreadable_dot_env_fails_a_file_with_an_unset_variable() {
    let denied = ReadError { kind: std::io::ErrorKind::PermissionDenied, reason: "denied".into() };
    let options = LoadOptions {
        dialect: Default::default(),
        variables: &variable,
        read: &|_| Err(denied.clone()),
        interpolate: true,
        budget: swarm_compose::Budget::default(),
        profiles: &[],
    };
    let refusal = "cannot read /app/.env, which may define PW: denied; make the file readable, or \
                   set the variable yourself";

    for (entry, expected) in [
        ("A=${PW}", Some(refusal)),
        ("A=${PW:-changeme}", Some(refusal)),
        ("PW", Some(refusal)),
        ("A=${TAG}", None),
    ] {
        let text = format!("services: {{db: {{image: db, environment: ['{entry}']}}}}");
        let source = Source { name: "0.yml".into(), dir: PathBuf::from("/app"), text };
        let project = load(&[source], &options).expect("the file is valid");

        let error = project.stack("shop", &options).err().map(|error| error.to_string());

        assert_eq!(error.as_deref(), expected, "{entry}");
    }
}
