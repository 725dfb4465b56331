//! Tests how the `user` commands treat credentials and rights.

use crate::support::FakeDaemon;
use serde_json::json;
use std::os::unix::fs::PermissionsExt as _;

/// Knows the operator `ada` of the stack `shop`.
fn daemon() -> FakeDaemon {
    FakeDaemon::new(|request| {
        let time = "2030-01-02T03:04:05Z";
        let user = json!({
            "ID": "a".repeat(25), "Version": {"Index": 7}, "CreatedAt": time, "UpdatedAt": time, "Name": "ada",
            "Rights": {"Role": "operator", "Stacks": ["shop"]}, "Credentials": [],
        });
        let issued = json!({
            "User": user, "ExpiresAt": time, "Addresses": ["10.0.0.1:2376"], "CACertificate": "root", "Certificate": "leaf",
            "Key": "key", "Token": "", "Warnings": [],
        });
        match request.route.as_str() {
            "GET /swarm/users/ada" => Some((200, user.to_string())),
            "POST /swarm/users/ada/rotate" => Some((200, issued.to_string())),
            _ => None,
        }
    })
}

#[test]
fn a_mistake_changes_no_user() {
    let daemon = daemon();
    for (line, error) in [
        ("create ada --stack shop --token", "specify --role"),
        ("create ada --role admin --token", "either --stack or --cluster"),
        ("rotate ada", "specify --output"),
        ("rotate ada -o /missing/ada.tar", "cannot write /missing/ada.tar: no such file"),
        ("rotate ada -o /dev/null", "not a regular file"),
        ("rotate ada -o - --token", "cannot both"),
        ("rotate ada --token --expiry 0d", "positive duration"),
        ("rotate ada --token --host https://a", "HOST:PORT"),
        ("update ada --stack-rm shpo", "does not apply to stack shpo"),
        ("update ada --allow-rm logs", "the role operator includes"),
    ] {
        let run = daemon.run(&format!("user {line}"));
        assert!(
            run.code != 0 && run.err.contains(error) && daemon.writes().is_empty(),
            "{line}: {run:?}"
        );
    }
}

#[test]
fn only_a_new_credential_replaces_the_file() -> std::io::Result<()> {
    let daemon = daemon();
    let file = daemon.socket().with_file_name("ada.tar");
    std::fs::write(&file, "old")?;
    assert_eq!(daemon.run(&format!("user rotate missing -o {}", file.display())).code, 1);
    assert_eq!(std::fs::read_to_string(&file)?, "old");
    assert_eq!(daemon.run(&format!("user rotate ada -o {}", file.display())).code, 0);
    assert_eq!(file.metadata()?.permissions().mode() & 0o777, 0o600);
    assert_eq!(std::fs::read_to_string(&file)?, daemon.run("user rotate ada -o -").out);
    Ok(())
}

#[test]
fn the_context_has_the_chosen_host() {
    for (host, address) in [
        ("a.example", "a.example:2376"),
        ("tcp://a:443", "a:443"),
        ("fd00::1", "[fd00::1]:2376"),
        ("[::1]:1", "[::1]:1"),
    ] {
        assert!(
            daemon()
                .run(&format!("user rotate ada -o - --host {host}"))
                .out
                .contains(&format!("\"tcp://{address}\"")),
            "{host}"
        );
    }
}

#[test]
fn a_token_is_not_sent_without_tls() -> std::io::Result<()> {
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_swarm"));
    command.env_clear().env("DOCKER_CUSTOM_HEADERS", "Authorization=Bearer text").args([
        "-H",
        "tcp://127.0.0.1:1",
        "stack",
        "ls",
    ]);
    assert!(
        String::from_utf8_lossy(&command.output()?.stderr).contains("a token needs verified TLS")
    );
    Ok(())
}
