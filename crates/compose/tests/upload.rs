//! Converts stack files as a manager does for its clients.

use swarm_compose::{Dialect, Stack, Upload};
use swarm_types::deploy::{ConvertRequest, Diagnostic};

/// The stack `shop` has the secret and the config `shop_stored`.
fn convert(
    text: &str,
    files: &[(&str, &str)],
    variables: &[(&str, &str)],
) -> (Option<Stack>, Vec<Diagnostic>) {
    convert_as(Dialect::Stack, text, files, variables)
}

fn convert_as(
    dialect: Dialect,
    text: &str,
    files: &[(&str, &str)],
    variables: &[(&str, &str)],
) -> (Option<Stack>, Vec<Diagnostic>) {
    let request = ConvertRequest {
        text: text.to_owned(),
        files: files
            .iter()
            .map(|(path, text)| ((*path).to_owned(), text.as_bytes().to_vec().into()))
            .collect(),
        variables: variables
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect(),
    };
    Upload {
        host_options: swarm_types::host_access::HostOption::ALL,
        stack: "shop",
        dialect,
        request: &request,
        is_stored: &|_, name| name == "shop_stored",
        find_service: &|_| None,
        find_error: &|_| None,
        is_late: &|| false,
    }
    .convert()
}

fn error_of((stack, diagnostics): (Option<Stack>, Vec<Diagnostic>)) -> String {
    assert!(
        stack.is_none() && diagnostics.len() == 1 && diagnostics[0].is_error,
        "{diagnostics:?}"
    );
    diagnostics[0].message.clone()
}

const WEB: &str = "services:\n  web:\n    image: web\n";

#[test]
fn each_error_and_warning_has_its_line() {
    for (is_error, rest) in [
        (true, "    user: a: b # here"),
        (true, "    command: [a]\n\tuser: a # here"),
        (true, "    imagee: x # here"),
        (true, "servces: {} # here"),
        (true, "version: '2' # here"),
        (true, "    deploy:\n      mode: replicated\n      \"replicas\": many # here"),
        (true, "    ports:\n      - 80\n      - 80:http # here"),
        (true, "    ports:\n      - 80\n      - published: 81 # here"),
        (true, "    environment:\n      - A=1\n      - B=${B:?} # here"),
        (true, "    networks:\n      - default\n      - back # here"),
        (true, "    volumes:\n      - /a:/a\n      - data:/b # here"),
        (true, "    volumes:\n      - /a:/a\n      - ./b:/b # here"),
        (true, "    secrets:\n      - source: key # here"),
        (true, "    env_file:\n      - ./web.env # here"),
        (true, "    volumes_from: [db] # here"),
        (true, "    extends: web # here"),
        (true, "    depends_on:\n      - db # here\n  db:\n    image: db\n    depends_on: [web]"),
        (true, "  db: # here\n    tty: true"),
        (true, "    x-base: &base\n      tty: maybe # here\n    <<: *base"),
        (true, "secrets:\n  new:\n    file: key # here"),
        (false, "secrets:\n  stored:\n    file: key # here"),
        (false, "configs:\n  stored:\n    environment: KEY # here"),
        (false, "    container_name: web # here"),
        (false, "    links: [db] # here"),
        (false, "name: shop # here"),
        (false, "    depends_on:\n      - db # here"),
        (false, "    user: $UNSET # here"),
        (false, "    restart: no # here"),
        (false, "    environment:\n      - A=${A:-p$$w} # here"),
        (true, "    ports:\n      - 81:81\n      - 127.0.0.1:80:80 # here"),
        (false, "volumes:\n  data: # here\n    external: {name: old}"),
    ] {
        let text = format!("{WEB}{rest}\n");
        let line = text.lines().position(|line| line.ends_with("# here")).map(|index| index + 1);
        let (stack, mut diagnostics) = convert(&text, &[], &[]);
        // This warning concerns the whole file.
        diagnostics.retain(|found| !found.message.contains("With --compose"));
        assert_eq!(
            (stack.is_none(), diagnostics.is_empty()),
            (is_error, false),
            "{text}{diagnostics:?}"
        );
        assert!(
            diagnostics.iter().all(|found| (found.is_error, found.line) == (is_error, line)),
            "{text}{diagnostics:?}"
        );
    }
}

#[test]
fn sent_files_and_variables_are_read() {
    let text = "include: [sub/web.yml]\nsecrets: {new: {file: ../key}, stored: {file: key}}";
    let files = [
        (
            "./sub/web.yml",
            "services: {web: {extends: {file: ../base.yml, service: base}, env_file: web.env}}",
        ),
        ("base.yml", "services: {base: {image: 'web:$TAG'}}"),
        ("sub/web.env", "A=1\nTAG"),
        ("../key", "value"),
    ];
    let spec = convert(text, &files, &[("TAG", "2")]).0.expect("the file is valid").spec;
    let container =
        spec.services[0].spec.task_template.container_spec.as_ref().expect("a container");
    assert_eq!(
        (container.image.as_str(), container.env.join(" ").as_str()),
        ("web:2", "A=1 TAG=2")
    );
    assert_eq!(
        Vec::from_iter(spec.secrets.iter().map(|secret| secret.data.bytes())),
        [&b"value"[..], b""]
    );
}

#[test]
fn a_byte_order_mark_is_no_part_of_a_text_but_of_a_secret() {
    let text = "\u{feff}include: [web.yml]\nsecrets: {new: {file: key}}";
    let files = [
        ("web.yml", "\u{feff}services: {web: {image: 'web:2', env_file: web.env}}"),
        ("web.env", "\u{feff}A=1\r\n"),
        ("key", "\u{feff}value\r\n"),
    ];

    let spec = convert(text, &files, &[]).0.expect("the file is valid").spec;

    let container = spec.services[0].spec.task_template.container_spec.as_ref().unwrap();
    assert_eq!((container.image.as_str(), container.env.join(" ").as_str()), ("web:2", "A=1"));
    assert_eq!(spec.secrets[0].data.bytes(), "\u{feff}value\r\n".as_bytes());
}

#[test]
fn a_byte_order_mark_is_no_part_of_the_first_variable() {
    let text = "services: {web: {image: 'web:$TAG'}}";

    let (stack, _) = convert_as(Dialect::Compose, text, &[(".env", "\u{feff}TAG=2\r\n")], &[]);

    let spec = stack.expect("the file is valid").spec;
    let container = spec.services[0].spec.task_template.container_spec.as_ref().unwrap();
    assert_eq!(container.image, "web:2");
}

#[test]
fn the_dot_env_of_an_included_file_is_named_without_its_values() {
    let files =
        [("sub/web.yml", "services: {web: {image: 'web:${TAG:-1}'}}"), ("sub/.env", "TAG=hidden")];
    let error = error_of(convert("include: [sub/web.yml]", &files, &[]));
    assert!(error.starts_with("sub/.env defines TAG, ") && !error.contains("hidden"), "{error}");
    assert_eq!(convert("include: [sub/web.yml]", &files, &[("TAG", "2")]).1, []);
}

#[test]
fn a_value_of_the_dot_env_is_never_skipped() {
    let files = [(".env", "PW=hidden\nUNUSED=1")];
    for entry in ["A=${PW}", "A=${PW:-changeme}", "PW"] {
        let text = format!("services: {{db: {{image: db, environment: ['{entry}']}}}}");

        let error = error_of(convert(&text, &files, &[]));

        assert!(error.starts_with(".env defines PW, "), "{error}");
        assert!(convert(&text, &files, &[("PW", "own")]).0.is_some());
        assert!(convert(&text, &files, &[("COMPOSE_DISABLE_ENV_FILE", "1")]).0.is_some());
        assert!(convert_as(Dialect::Compose, &text, &files, &[]).0.is_some());
    }
}

#[test]
fn a_refused_key_has_its_line() {
    let text = "services:\n  a: {image: a, network_mode: host}\n  b:\n    image: b\n    network_mode: none";

    let (stack, diagnostics) = convert(text, &[], &[]);

    assert!(stack.is_none());
    assert_eq!(Vec::from_iter(diagnostics.iter().map(|error| error.line)), [Some(5)]);
}

#[test]
fn a_small_file_cannot_ask_for_much_work() {
    let repeat = |count: usize, item: &dyn Fn(usize) -> String| {
        Vec::from_iter((0..count).map(item)).join(", ")
    };
    let list = |count: usize, item: &str| vec![item; count].join(", ");
    let words = "a ".repeat(5000);
    let lines = "A=1\n".repeat(5000);
    for rest in [
        format!("x-a: &a {words}\nx-b: [{}]", list(50, "*a")),
        format!("    command: [{}]", list(50, "$WORDS")),
        format!("    command: [{}]", list(50, "$IN_FILE")),
        format!("    env_file: [{}]", list(50, "{path: lines, required: false}")),
        format!(
            "    command: {words}\n{}",
            String::from_iter((0..50).map(|index| format!("  s{index}: {{extends: web}}\n")))
        ),
        format!("  db: {{extends: web, dns: [{}]}}", repeat(5000, &|index| index.to_string())),
        format!(
            "    volumes: [{}]\nvolumes: {{v: {{labels: [{}]}}}}",
            list(100, "'v:/v'"),
            repeat(2500, &|index| format!("a{index}"))
        ),
        "    ports: [1-65535]".to_owned(),
        "    ports: [{target: 1, published: 1-65535}]".to_owned(),
        format!("    labels: {{{}: a}}", "k".repeat(600)),
        format!("    command: [{}]\n{}", list(100, "-"), "#".repeat(1 << 18)),
        "#".repeat(1 << 20),
    ] {
        let error = error_of(convert(
            &format!("{WEB}{rest}"),
            &[("lines", &lines), (".env", &format!("IN_FILE={words}"))],
            &[("WORDS", &words)],
        ));
        assert!(error.contains("too complex"), "{rest:.60}: {error}");
    }
    let nested = format!("{WEB}    user: {}{}", "${A:-".repeat(40), "}".repeat(40));
    assert!(error_of(convert(&nested, &[], &[])).starts_with("invalid interpolation format"));
    let chain = format!(
        "services: {{{}}}",
        repeat(70, &|index| format!("s{index}: {{extends: s{}}}", index + 1))
    );
    assert_eq!(
        error_of(convert(&chain, &[], &[])),
        "service s0: extends a chain of more than 64 services"
    );
}

#[test]
fn hundreds_of_services_are_within_the_budget() {
    let variables =
        String::from_iter((0..20).map(|index| format!("      VARIABLE_{index}: value\n")));
    let service = |index| {
        format!(
            "  s{index}:\n    image: web\n    command: [serve, --all]\n    environment:\n{variables}"
        )
    };
    let (stack, diagnostics) =
        convert(&format!("services:\n{}", String::from_iter((0..400).map(service))), &[], &[]);
    assert_eq!(
        (stack.map(|stack| stack.spec.services.len()), diagnostics),
        (Some(400), Vec::new())
    );
}

#[test]
fn the_variables_of_an_env_file_cannot_multiply_without_a_limit() {
    let doubling = format!("A=a b\n{}", "A=$A$A\n".repeat(20));
    for (file, rest) in [(".env", "    user: $A"), ("a.env", "    env_file: a.env")] {
        for dialect in [Dialect::Stack, Dialect::Compose] {
            assert!(
                error_of(convert_as(dialect, &format!("{WEB}{rest}"), &[(file, &doubling)], &[]))
                    .contains("too complex")
            );
        }
    }
}

#[test]
fn a_file_of_version_2_gets_its_limits_and_names_the_rest() {
    let text = "{version: '2.4', name: old, services: {a: {image: a, mem_limit: 1g, cpu_quota: 50000, cpu_shares: 73}}}";
    let (stack, diagnostics) = convert_as(Dialect::Compose, text, &[], &[]);
    let limits = stack
        .unwrap()
        .spec
        .services
        .remove(0)
        .spec
        .task_template
        .resources
        .unwrap()
        .limits
        .unwrap();
    assert_eq!((limits.memory_bytes, limits.nano_cpus), (1 << 30, 500_000_000));
    assert_eq!(diagnostics[0].message, "Ignoring unsupported option cpu_shares");
    assert!(diagnostics[1].message.ends_with("not that of the project old"), "{diagnostics:?}");
}

#[test]
fn each_secret_reads_the_dot_env_of_its_project_and_an_unused_one_needs_no_data() {
    let text = "{include: [a/c.yml, b/c.yml], secrets: {unused: {file: missing}}}";
    let files = [
        ("a/c.yml", "{services: {a: {image: a, secrets: [a]}}, secrets: {a: {environment: PW}}}"),
        ("b/c.yml", "secrets: {b: {environment: PW}}"),
        ("b/.env", "PW=2"),
        ("a/.env", "PW=1"),
    ];
    let secrets = convert_as(Dialect::Compose, text, &files, &[]).0.unwrap().spec.secrets;
    assert_eq!(Vec::from_iter(secrets.iter().map(|secret| secret.data.bytes())), [b"1", b"2"]);
    assert!(
        error_of(convert_as(Dialect::Compose, text, &files[..3], &[]))
            .contains("\"PW\" is not set")
    );
}

#[test]
fn a_compose_file_can_clear_the_entrypoint_and_disable_a_test() {
    let text = format!("{WEB}    entrypoint: []\n    healthcheck: {{test: a, disable: true}}");
    let spec = convert_as(Dialect::Compose, &text, &[], &[])
        .0
        .unwrap()
        .spec
        .services
        .remove(0)
        .spec
        .task_template
        .container_spec
        .unwrap();
    assert_eq!([spec.command, spec.healthcheck.unwrap().test], [[""], ["NONE"]]);
}
