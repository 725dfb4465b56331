//! Conflicts and references between services.

use crate::cluster::{Cluster, id, routed, service};
use swarm_types::STACK_LABEL;

#[test]
fn the_older_service_keeps_a_host_and_path_in_any_spelling() {
    for (route, rule) in [
        ("a.test", "Host(`A.test`) && PathPrefix(`/`)"),
        ("a.test", "Host(`b.test`, `a.test`)"),
        ("a.test/api", "PathPrefix(`/api`) && (Host(`a.test`) || Host(`b.test`))"),
    ] {
        let cluster = Cluster::new(&[
            service("old", &format!("swarm.route={route}")),
            routed("new", rule, ""),
        ]);
        assert_eq!(
            cluster.problems(),
            format!("error: the service old already has the route {route}")
        );
        assert_eq!(cluster.set.problems[0].service, id(1));
        assert_eq!(cluster.outcome("a.test/api"), "old");
        assert_eq!(
            cluster.outcome("b.test/api"),
            if rule.contains("b.test") { "new" } else { "404" }
        );
    }
}

#[test]
fn an_explicit_priority_turns_a_conflict_into_a_warning() {
    let cluster = Cluster::new(&[
        routed("old", "Host(`a.test`)", ""),
        routed("new", "Host(`a.test`)", "r.new.priority=99"),
    ]);
    assert!(
        cluster.problems().starts_with("warning: the service old already has the route a.test")
    );
    assert_eq!(cluster.outcome("a.test"), "new");
}

#[test]
fn services_with_equal_labels_share_one_route_and_can_change_one_at_a_time() {
    let labels = "r.app.rule=Host(`a.test`); r.app.tls=true; s.app.server.port=80";
    let cluster = Cluster::new(&[service("blue", labels), service("green", labels)]);
    assert_eq!(
        (
            cluster.problems().as_str(),
            cluster.set.routes.len(),
            cluster.set.routes[0].backends.len()
        ),
        ("", 1, 2)
    );
    let changed = format!(
        "{labels}; s.app.sticky.cookie=true; r.app.middlewares=x; m.x.ipallowlist.sourcerange=::1"
    );
    let cluster = Cluster::new(&[service("blue", labels), service("green", &changed)]);
    assert!(!cluster.problems().contains("error"));
    assert_eq!(cluster.outcome("a.test"), "green");
}

#[test]
fn a_guard_with_two_definitions_closes_only_the_routes_that_have_neither() {
    for (second_range, third_outcome) in [("::1", "c"), ("::2", "503")] {
        let cluster = Cluster::new(&[
            service("c", "swarm.route=c.test; swarm.route.middlewares=office@swarm"),
            routed(
                "a",
                "Host(`a.test`)",
                "r.a.middlewares=office; m.office.ipallowlist.sourcerange=::1",
            ),
            routed(
                "b",
                "Host(`b.test`)",
                &format!("r.b.middlewares=office; m.office.IPAllowList.sourceRange={second_range}"),
            ),
        ]);
        assert!(!cluster.problems().contains("error"));
        assert_eq!(
            ["a.test", "b.test", "c.test", "http://c.test"].map(|url| cluster.outcome(url)),
            ["a", "b", third_outcome, third_outcome]
        );
    }
}

#[test]
fn forwardauth_takes_an_alias_only_from_its_own_stack_or_network() {
    let auth_server = |stack: &str, network: &str| {
        let mut spec = service(&format!("{stack}_auth"), &format!("{STACK_LABEL}={stack}"));
        spec.task_template.networks[0].aliases.push("auth".into());
        spec.task_template.networks[0].target = network.into();
        spec
    };
    let resolve = |host: &str, servers: &[(&str, &str)]| {
        let labels = format!(
            "{STACK_LABEL}=shop; r.app.middlewares=sso; m.sso.forwardauth.address=http://{host}:9091/verify"
        );
        let servers = servers.iter().map(|(stack, network)| auth_server(stack, network));
        let route = Cluster::new(
            &servers.chain([routed("app", "Host(`a.test`)", &labels)]).collect::<Vec<_>>(),
        )
        .set
        .routes
        .remove(0);
        route.closed.is_none().then(|| {
            route.all_backends().find(|backend| backend.port == 9091).map(|backend| backend.service)
        })
    };
    assert_eq!(resolve("auth", &[("blog", "network-of-app"), ("shop", "n")]), Some(Some(id(1))));
    assert_eq!(resolve("auth", &[("blog", "network-of-app")]), Some(Some(id(0))));
    assert_eq!(resolve("tasks.blog_auth", &[("blog", "n")]), Some(Some(id(0))));
    assert_eq!(resolve("sso.example.com", &[]), Some(None));
    assert_eq!(resolve("auth", &[("blog", "n")]), None);
    assert_eq!(resolve("auth", &[("blog", "network-of-app"), ("wiki", "network-of-app")]), None);
}
