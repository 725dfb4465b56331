//! Tests the import of files in a temporary folder.

use super::*;

/// Names the first file. Returns the request and the printed lines.
fn import(files: &[(&str, &str)]) -> Result<(RouteImport, String), String> {
    let dir = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = dir.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
    let load = || {
        TraefikConfig::load(&[dir.path().join(files[0].0).display().to_string()], None)
            .map_err(|error| error.to_string())
    };
    let mut config = load()?;
    let request = build_request(&mut config, &ProxySpec::default(), &[])
        .map_err(|error| error.to_string())?;
    let proxy = request.proxy.as_ref().unwrap();
    assert_eq!(
        build_request(&mut load()?, proxy, &[]).unwrap(),
        request,
        "a second import changes nothing"
    );
    let lines =
        [describe_changes(&ProxySpec::default(), proxy), config.omissions].concat().join("\n");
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
