//! Tests the `alert` commands.

use crate::support::FakeDaemon;
use serde_json::json;

#[test]
fn the_commands_send_their_requests_and_list_the_failures() {
    let daemon = FakeDaemon::new(|request| {
        let time = "2030-01-02T03:04:05.5Z";
        let silence = json!({"Subject": "shop", "Until": time});
        let channel = json!({"ID": "a".repeat(25), "Name": "ops", "Kind": "ntfy", "Host": "ntfy.sh", "Stacks": [], "After": 60_000_000_000_u64});
        let channels =
            json!([{"Channel": channel, "Failure": {"Since": time, "Error": "refused"}}]);
        match request.route.as_str() {
            "GET /swarm/alerts" => Some((
                200,
                json!({"Channels": channels, "Silences": [silence], "Alerts": []}).to_string(),
            )),
            "POST /swarm/alert-silences" => Some((200, silence.to_string())),
            "POST /swarm/alerts/ops"
            | "POST /swarm/alerts/ops/test"
            | "DELETE /swarm/alerts/ops" => Some((200, String::new())),
            _ => None,
        }
    });
    for (line, error) in [
        ("add ops", "2 arguments"),
        ("add ops http://a --after soon", "duration"),
        ("silence shop", "specify --for"),
    ] {
        let run = daemon.run(&format!("alert {line}"));
        assert!(
            run.code != 0 && run.err.contains(error) && daemon.writes().is_empty(),
            "{line}: {run:?}"
        );
    }
    for (line, output) in [
        ("add ops https://ntfy.sh/a --after 1s --stack shop,blog", "ops"),
        ("test ops", "has accepted"),
        ("silence shop --for 3d", "The alerts of shop are silent until 2030-01-02T03:04:05Z."),
        ("ls", "ops ntfy ntfy.sh (all) 1m0s refused"),
        ("rm ops", "ops"),
    ] {
        let run = daemon.run(&format!("alert {line}"));
        assert!(
            run.code == 0 && Vec::from_iter(run.out.split_whitespace()).join(" ").contains(output),
            "{line}: {run:?}"
        );
    }
}

#[test]
fn an_empty_subject_silences_nothing() {
    let daemon = FakeDaemon::new(|_| None);

    let output = daemon.command("alert silence --for 2h").arg("").output().unwrap();

    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains("the subject is empty"), "{error}");
    assert!(daemon.writes().is_empty());
}
