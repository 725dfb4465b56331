//! Tests the import of files in a temporary folder.

use super::*;

/// Names the first file. Returns the request and the printed lines.
fn import(files: &[(&str, &str)]) -> Result<(RouteImport, String), String> {
    import_path(&write_files(files).path().join(files[0].0))
}

fn write_files(files: &[(&str, &str)]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = dir.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
    dir
}

fn import_path(path: &std::path::Path) -> Result<(RouteImport, String), String> {
    let load = || {
        TraefikConfig::load(&[path.display().to_string()], None).map_err(|error| error.to_string())
    };
    let mut config = load()?;
    let request = build_request(&mut config, &ProxySpec::default(), &[], &[])
        .map_err(|error| error.to_string())?;
    let proxy = request.proxy.as_ref().unwrap();
    assert_eq!(
        build_request(&mut load()?, proxy, &[], &[]).unwrap(),
        request,
        "a second import changes nothing"
    );
    let changes = describe_changes(&ProxySpec::default(), proxy);
    let lines = [changes, config.omissions, config.skipped].concat().join("\n");
    Ok((request, lines))
}

#[test]
fn all_forms_of_the_static_configuration_agree_and_the_file_wins() {
    let yaml = "entryPoints:\n  in: {address: ':80', http: {redirections: {entryPoint: {to: out}}}}\n  \
        out: {address: ':443', http: {tls: {}, middlewares: [a@file, b@file]}}";
    let toml = "[entryPoints.in]\naddress = ':80'\nhttp.redirections.entryPoint.to = 'out'\n\
        [entryPoints.out]\naddress = ':443'\nhttp.middlewares = ['a@file', 'b@file']\n[entryPoints.out.http.tls]";
    let flags = "services: {t: {image: 'traefik:v3', ports: ['80:81', '443:444'], command: '--entryPoints.in.address=:81 \
        --entrypoints.in.http.redirections.entrypoint.to=:443 --entrypoints.out.address=:444 --entrypoints.out.http.tls \
        --entrypoints.out.http.middlewares=a@file,b@file'}}";
    let variables = "services: {t: {image: traefik, environment: {TRAEFIK_ENTRYPOINTS_IN_ADDRESS: ':80', \
        TRAEFIK_ENTRYPOINTS_IN_HTTP_REDIRECTIONS_ENTRYPOINT_TO: out, TRAEFIK_ENTRYPOINTS_OUT_ADDRESS: ':443', \
        TRAEFIK_ENTRYPOINTS_OUT_HTTP_TLS: 'true', TRAEFIK_ENTRYPOINTS_OUT_HTTP_MIDDLEWARES: 'a@file,b@file'}}}";
    let expected = "Default Entry Point: both\nRedirect: permanent (was off)\nHTTP Names: in\nHTTPS Names: out\nHTTPS Middlewares: a@file, b@file";
    for file in [("t.yml", yaml), ("t.toml", toml), ("s.yml", flags), ("s.yml", variables)] {
        assert_eq!(import(&[file]).unwrap().1, expected, "{file:?}");
    }
    let both =
        "services: {t: {image: traefik, command: [--accesslog], volumes: ['./conf:/etc/traefik']}}";
    let (_, lines) = import(&[("s.yml", both), ("conf/traefik.toml", toml)]).unwrap();
    assert!(lines.starts_with(&format!("{expected}\nthe flags: ")), "{lines}");
}

#[test]
fn a_stack_file_leads_to_the_other_files_and_no_secret_is_shown() {
    let stack = "
services:
  edge:
    image: traefik:v2.11
    command:
      - --entrypoints.https.address=:443
      - --entrypoints.https.http.tls.domains[0].main=*.lab.example.co.uk
      - --entrypoints.secure.address=:8443
      - --providers.file.directory=/rules
      - --certificatesresolvers.le.acme.email=${CONTACT}
      - --certificatesresolvers.le.acme.storage=/data/acme.json
      - --certificatesresolvers.le.acme.dnschallenge.provider=desec
      - --pilot.token=hidden
    environment: {DESEC_TOKEN_FILE: /run/secrets/token, LAN: 10.0.0.0/8}
    volumes: ['./conf:/rules', 'data:/data']
    secrets: [token]
    deploy: {labels: ['traefik.http.middlewares.own.basicauth.users=b:$$hidden']}
volumes: {data: {}}
secrets: {token: {file: token.txt}}";
    let dynamic = "
http:
  routers: {nas: {rule: 'Host(`nas.test`)'}}
  middlewares:
    Auth: {basicAuth: {usersFile: /rules/users}}
    all: {chain: {middlewares: [Auth, own@docker]}}
    lan: {ipAllowList: {sourceRange: [{{ env \"LAN\" }}]}}
    ban: {plugin: {bouncer: {key: hidden}}}
tls: {certificates: [{certFile: /rules/users, keyFile: /run/secrets/token}]}";
    let acme = r#"{"le": {"Account": null, "Certificates": [{"domain": {"main": "a.example.org"}, "certificate": "YQ==", "key": "Yg=="}]}}"#;

    let (request, lines) = import(&[
        ("stack.yml", stack),
        (".env", "CONTACT=ops@example.org"),
        ("conf/a/b.yml", dynamic),
        ("conf/users", "# staff\na:hidden\n"),
        ("token.txt", "hidden\n"),
        ("acme.json", acme),
    ])
    .unwrap();

    for text in [
        "ops@example.org",
        "HTTPS Names: https",
        "the entry point secure:",
        "http.routers (nas)",
        "pilot.token",
    ] {
        assert!(lines.contains(text) && !lines.contains("hidden"), "{text} in {lines}");
    }

    let options = request.proxy.unwrap().middlewares.unwrap();
    assert_eq!(
        Vec::from_iter(options.values()),
        ["Auth@file,own@docker", "a:hidden", "", "10.0.0.0/8", "b:$hidden"]
    );
    assert_eq!(Vec::from_iter(request.zones.keys()), ["example.co.uk", "example.org"]);
    assert!(request.zones["example.co.uk"].domains.contains("*.lab.example.co.uk"));
    assert_eq!(request.zones["example.org"].variable("DESEC_TOKEN"), Some("hidden"));
    assert_eq!(request.acme_certificates["a.example.org (le[0])"].bytes(), b"a\nb");
    assert!(request.secrets.contains_key("traefik-rules-users"));
}

#[test]
fn an_input_that_would_lose_a_guard_is_refused() {
    for (name, text, message) in [
        (
            "t.yml",
            "tls: {options: {default: {clientAuth: {caFiles: [ca.pem]}}}}",
            "client certificates",
        ),
        (
            "t.yml",
            "entryPoints: {a: {address: ':443', http: {tls: {options: strict@file}}}}",
            "client certificates",
        ),
        ("t.yml", "entryPoints: {vpn: {address: ':81', asDefault: true}}", "private entry point"),
        ("t.yml", "http:\n  {{ if true }}\n", "template"),
        (
            "t.yml",
            "services: {t: {image: traefik, command: [--configFile=/absent/static.yml]}}",
            "name a copy",
        ),
        ("t.yml", "kind: Deployment", "neither"),
        ("t.toml", "[http]\nusers = 'hidden", "line 2"),
    ] {
        let error = import(&[(name, text)]).unwrap_err();
        assert!(error.contains(message) && !error.contains("hidden"), "{error}");
    }
}

/// Returns the exposures of a file in a swarm whose service `www` has a router for `a.test`.
fn find_exposures(text: &str, labels: &[(&str, &str)]) -> String {
    let rule = [("traefik.http.routers.www.rule", "Host(`a.test`)")];
    let labels = rule.iter().chain(labels).map(|&(key, value)| (key.to_owned(), value.to_owned()));
    let www = ServiceSpec { name: "www".into(), labels: labels.collect(), ..Default::default() };

    let dir = write_files(&[("t.yml", text)]);
    let arguments = [dir.path().join("t.yml").display().to_string()];
    let mut config =
        TraefikConfig::load(&arguments, None).map_err(|error| error.to_string()).unwrap();

    build_request(&mut config, &ProxySpec::default(), &[www], &[]).unwrap();
    config.exposures.join("\n")
}

#[test]
fn an_omitted_router_is_an_exposure_if_a_service_has_its_host() {
    for (rule, options, is_exposure) in [
        ("Host(`a.test`) && PathPrefix(`/admin`)", "middlewares: [auth]", true),
        ("PathPrefix(`/.git`)", "service: noop@internal", true),
        ("Host(`a.test`)", "middlewares: [https, elsewhere@swarm]", true),
        ("Host(`a.test`) && Path(`/admin`)", "service: other", true),
        ("HostRegexp(`.+[.]lan`)", "middlewares: [auth]", false),
        ("Host(`dashboard.test`)", "middlewares: [auth]", false),
        ("PathPrefix(`/`)", "middlewares: [https], service: noop@internal", true),
    ] {
        let file = format!(
            "http: {{routers: {{r: {{rule: '{rule}', {options}}}}}, middlewares: \
             {{auth: {{basicAuth: {{users: [a]}}}}, https: {{redirectScheme: {{scheme: https}}}}}}}}"
        );

        let exposures = find_exposures(&file, &[]);

        assert_eq!(exposures.contains("r@file may reach www"), is_exposure, "{rule}: {exposures}");
    }

    let replaced = "entryPoints: {web: {address: ':80', http: {redirections: {entryPoint: {to: ':443'}}}}}\n\
        http: {routers: {r: {rule: 'PathPrefix(`/`)', entryPoints: [web], middlewares: [https]}}, \
        middlewares: {https: {redirectScheme: {scheme: https}}}}";
    assert_eq!(find_exposures(replaced, &[]), "");
    assert_ne!(find_exposures(&replaced.replace("entryPoints: [web], ", ""), &[]), "");

    let own = "services: {t: {image: traefik, deploy: {labels: \
        ['traefik.http.routers.r.rule=Path(`/x`)', 'traefik.http.routers.r.middlewares=lan']}}}";
    assert!(find_exposures(own, &[]).contains("r@swarm may reach www"));
}

#[test]
fn a_service_that_traefik_hides_is_an_exposure() {
    let by_default = "providers: {swarm: {exposedByDefault: false}}";
    let by_label = "providers: {docker: {constraints: 'Label(`edge`, `public`)'}}";

    for (file, label, is_exposure) in [
        (by_default, ("other", ""), true),
        (by_default, ("traefik.enable", "true"), false),
        (by_default, ("traefik.enable", "false"), false),
        (by_label, ("edge", "private"), true),
        (by_label, ("edge", "public"), false),
        ("providers: {swarm: {exposedByDefault: true}}", ("other", ""), false),
    ] {
        let exposures = find_exposures(file, &[label]);

        assert_eq!(exposures.contains("www would be served"), is_exposure, "{file}, {label:?}");
    }
}

#[test]
fn a_port_that_is_private_or_lacks_the_guard_of_the_other_is_an_exposure() {
    let guarded = "{middlewares: [auth@file]}";
    let redirects = "{redirections: {entryPoint: {to: websecure}}}";

    for (address, http, https, expected) in [
        (":80", "{}", guarded, "HTTP may serve"),
        (":80", guarded, "{}", "HTTPS may serve"),
        ("127.0.0.1:80", "{}", "{}", "the address of"),
        (":80", "{redirections: {entryPoint: {to: ':4443'}}}", "{}", "Traefik serves no router"),
        (":80", redirects, guarded, ""),
        (":80", guarded, guarded, ""),
    ] {
        let file = format!(
            "entryPoints: {{web: {{address: '{address}', http: {http}}}, \
             websecure: {{address: ':443', http: {https}}}}}"
        );

        let exposures = find_exposures(&file, &[]);

        assert!(exposures.starts_with(expected), "{file}: {exposures}");
        assert_eq!(exposures.is_empty(), expected.is_empty(), "{file}: {exposures}");
    }

    let only_https = "entryPoints: {websecure: {address: ':443'}}";
    assert!(find_exposures(only_https, &[]).contains("serves no router over public HTTP"));
}

#[test]
fn a_router_that_gains_https_beside_a_guarded_one_is_an_exposure() {
    let guarded = [
        ("traefik.http.routers.admin.rule", "Host(`a.test`) && PathPrefix(`/admin`)"),
        ("traefik.http.routers.admin.entrypoints", "web"),
        ("traefik.http.routers.admin.middlewares", "auth"),
    ];

    for (https, own_label, is_exposure) in [
        ("", ("tls", "true"), true),
        ("websecure: {address: ':443'}", ("entrypoints", "web,websecure"), true),
        ("websecure: {address: ':443'}", ("tls", "true"), false),
        ("websecure: {address: ':443', http: {tls: {}}}", ("priority", "1"), false),
        ("", ("entrypoints", "web"), false),
    ] {
        let file = format!("entryPoints: {{web: {{address: ':80'}}, {https}}}");
        let key = format!("traefik.http.routers.www.{}", own_label.0);
        let labels = [&guarded[..], &[(key.as_str(), own_label.1)]].concat();

        let exposures = find_exposures(&file, &labels);

        assert_eq!(exposures.contains("www would also serve"), is_exposure, "{file}, {key}");
    }
}

#[test]
fn trusted_addresses_are_an_exposure_beside_an_allow_list() {
    let file = "entryPoints: {web: {address: ':80', forwardedHeaders: {trustedIPs: [10.0.0.0/8]}}}";
    let allow_list = ("traefik.http.middlewares.office.ipAllowList.sourceRange", "192.0.2.0/24");

    assert_eq!(find_exposures(file, &[]), "");
    assert!(find_exposures(file, &[allow_list]).contains("the allow lists office would check"));

    let by_rule = ("traefik.http.routers.office.rule", "ClientIP(`192.0.2.0/24`)");
    assert!(find_exposures(file, &[by_rule]).contains("ClientIP of www"));
}

#[test]
fn a_middleware_in_the_static_file_yields_to_the_dynamic_file() {
    let static_file =
        "providers: {file: {filename: /conf/d.yml}}\nhttp: {middlewares: {a: {compress: {}}}}";
    let (_, lines) = import(&[
        ("t.yml", static_file),
        ("d.yml", "http: {middlewares: {a: {basicAuth: {users: []}}}}"),
    ])
    .unwrap();
    assert!(lines.contains("middleware a@file: basicauth"), "{lines}");
}

const STACK: &str = "services: {t: {image: traefik, command: [--providers.file.directory=/rules], \
    volumes: ['./conf:/rules']}}";
const GUARD: (&str, &str) =
    ("conf/guard.yml", "http: {middlewares: {a: {basicAuth: {users: []}}}}");

#[test]
fn a_foreign_file_among_the_dynamic_ones_is_skipped_and_named() {
    for (name, text) in [
        ("conf/compose.yml", "services: {web: {image: traefik/whoami}}"),
        ("conf/broken-compose.yml", "services:\n  web: [\n    {{ x }}"),
        ("conf/grafana.yml", "apiVersion: 1\nproviders: [{name: default}]"),
        ("conf/crowdsec.yaml", "common: {}\napi: {server: {}}"),
        ("conf/registry.yml", "version: 0.1\nhttp: {addr: ':5000'}"),
        ("conf/playbook.yml", "- hosts: all"),
        ("conf/chart/pod.yaml", "{{ if .Values.on }}\nkind: Pod"),
        ("conf/other.yml", "key: {{ env \"UNSET_IN_THIS_TEST\" }}"),
        ("conf/Cargo.toml", "[package"),
    ] {
        let dir = write_files(&[("s.yml", STACK), GUARD, (name, text)]);

        for argument in ["s.yml", ".", "conf"] {
            let (_, lines) = import_path(&dir.path().join(argument)).unwrap();

            assert!(lines.contains("middleware a@file"), "{lines}");
            assert_eq!(lines.matches(&format!("{name}: it ")).count(), 1, "{lines}");
        }
    }
}

#[test]
fn a_named_stack_file_of_another_project_is_skipped() {
    let foreign = ("conf/compose.yml", "services: {web: {image: '${UNSET_IN_THIS_TEST:?}'}}");
    let dir = write_files(&[("s.yml", STACK), GUARD, foreign]);
    let names = ["s.yml", foreign.0, GUARD.0];
    let arguments = names.map(|name| dir.path().join(name).display().to_string());

    let config = TraefikConfig::load(&arguments, None).map_err(|error| error.to_string()).unwrap();

    let skipped = config.skipped.join("\n");
    assert!(skipped.contains("compose.yml: it is a stack file without Traefik's"), "{skipped}");
    assert!(config.paths.contains(&dir.path().join(GUARD.0)));
}

#[test]
fn an_unreadable_entry_of_a_folder_is_named() {
    let dir = write_files(&[("s.yml", STACK), GUARD]);
    let conf = dir.path().join("conf");
    std::fs::write(conf.join("._guard.yml"), b"\0\x05\x16\x07\xff").unwrap();
    std::os::unix::fs::symlink("absent", conf.join(".#guard.yml")).unwrap();
    std::os::unix::fs::symlink(".", conf.join("loop.yml")).unwrap();

    let (_, lines) = import_path(&dir.path().join("s.yml")).unwrap();

    for text in ["middleware a@file", "._guard.yml: ", ".#guard.yml: ", "loop.yml: "] {
        assert!(lines.contains(text), "{text} in {lines}");
    }
}

#[test]
fn an_unused_static_file_among_the_dynamic_ones_sets_nothing() {
    let unused = ("conf/traefik.old.yml", "entryPoints: {old: {address: ':80'}}");

    let (_, lines) = import(&[("s.yml", STACK), GUARD, unused]).unwrap();

    assert!(lines.contains("the static options in") && !lines.contains("Names"), "{lines}");
}

#[test]
fn a_broken_file_of_traefik_fails_the_import() {
    for (name, text) in [
        ("conf/a.yml", "http:\n  middlewares: ["),
        ("conf/a.yml", "http\n  middlewares:\n    a: {}"),
        ("conf/a.yml", "http:\n  routers: [\nservices:\n  a: {}"),
        ("conf/a.yml", "htpp: {middlewares: {a: {compress: {}}}}"),
        ("conf/a.yml", "{{ if true }}\ntls:\n  options: {}"),
        ("conf/a.yml", "{\"http\": {\"middlewares\": "),
        ("conf/a.toml", "[frontends.a]\nbackend = 'b'"),
        ("conf/a.toml", "  [http.middlewares.a\n"),
        ("compose.yml", "services:\n  t:\n    image: traefik:v3\n   ports: ["),
    ] {
        let dir = write_files(&[("s.yml", STACK), GUARD, (name, text)]);

        let error = import_path(dir.path()).expect_err(text);

        assert!(error.contains(name), "{error}");
    }
}

#[test]
fn a_script_in_dot_env_supplies_its_plain_assignments() {
    let stack = "
services:
  t:
    image: traefik
    command:
      - --certificatesresolvers.le.acme.email=${CONTACT}
      - --certificatesresolvers.le.acme.dnschallenge.provider=linodev4
      - --entrypoints.https.address=:443
      - --entrypoints.https.http.tls.domains[0].main=*.${ZONE}
    environment: [LINODE_TOKEN]
  app: {image: app, env_file: absent.env}";
    let script = "#!/bin/sh\nset -a\nexport ZONE=example.org # ours\nCONTACT=\"ops@${ZONE}\"\n\
        if false; then\n  ZONE=example.net\nfi\nLINODE_TOKEN='hidden'\nOTHER=$(cat hidden)";

    let (request, lines) = import(&[("s.yml", stack), (".env", script)]).unwrap();

    for text in ["ops@example.org", ".env, lines 2, 5, 6, 7, 9: ", "absent.env: "] {
        assert!(lines.contains(text) && !lines.contains("hidden"), "{text} in {lines}");
    }
    assert_eq!(request.zones["example.org"].provider.as_str(), "linode");
    assert_eq!(request.zones["example.org"].variable("LINODE_TOKEN"), Some("hidden"));
}

#[test]
fn a_command_in_dot_env_is_no_value() {
    let stack = "services: {t: {image: traefik, command: \
        ['--certificatesresolvers.le.acme.email=${CONTACT}']}}";
    for (text, is_skipped) in [
        ("CONTACT=$(whoami)@a.test", true),
        ("CONTACT=\"`whoami`@a.test\"", true),
        ("CONTACT=ops@a.test # `whoami`\nOTHER='$(text)'\nTHIRD=two words", false),
    ] {
        let (request, lines) = import(&[("s.yml", stack), (".env", text)]).unwrap();

        assert_eq!(request.proxy.unwrap().acme.email.is_empty(), is_skipped, "{text}");
        assert_eq!(lines.contains(".env, lines "), is_skipped, "{lines}");
    }
}

#[test]
fn the_env_file_of_traefik_must_be_readable() {
    let stack = "services: {t: {image: traefik, env_file: absent.env}}";

    let error = import(&[("s.yml", stack)]).unwrap_err();

    assert!(error.contains("absent.env") && error.contains("Traefik's service"), "{error}");
}

#[test]
fn a_provider_takes_a_key_from_its_path_and_names_a_setting_that_it_lacks() {
    let import_provider = |provider: &str, variables: &str| {
        let stack = format!(
            "services: {{t: {{image: traefik, environment: {{{variables}}}, command: [\
             '--certificatesresolvers.le.acme.dnschallenge.provider={provider}', \
             '--entrypoints.a.address=:443', '--entrypoints.a.http.tls.domains[0].main=a.test']}}}}"
        );
        import(&[("s.yml", &stack), ("key.pem", "first\nsecond\n")]).unwrap()
    };

    let (request, _) =
        import_provider("transip", "TRANSIP_ACCOUNT_NAME: a, TRANSIP_PRIVATE_KEY_PATH: /key.pem");
    let (refused, lines) =
        import_provider("inwx", "INWX_USERNAME: a, INWX_PASSWORD: b, INWX_SHARED_SECRET: c");

    assert_eq!(request.zones["a.test"].variable("TRANSIP_PRIVATE_KEY"), Some("first\nsecond"));
    assert!(refused.zones.is_empty() && lines.contains("with INWX_SHARED_SECRET"), "{lines}");
}

#[test]
fn only_the_static_configuration_lets_the_proxy_run_beside_traefik() {
    let is_imported = |text| import(&[("t.yml", text)]).unwrap().0.proxy.unwrap().traefik_imported;

    assert!(is_imported("entryPoints: {web: {address: ':80'}}"));
    assert!(!is_imported("http: {middlewares: {zip: {compress: {}}}}"));
}

#[test]
fn a_swarm_without_traefik_imports_only_the_flag_of_the_provider() {
    let flags = ["--providers.swarm".to_owned()];
    let mut config = TraefikConfig::load(&flags, None).map_err(|error| error.to_string()).unwrap();

    let request = build_request(&mut config, &ProxySpec::default(), &[], &[]).unwrap();

    assert!(request.proxy.unwrap().traefik_imported && config.exposures.is_empty());
}
