//! The choice of a route for a request.

use crate::cluster::{Cluster, routed, service, with_request};
use proptest::prelude::*;
use swarm_routing::{normalize_host, normalize_path};

#[test]
fn swarm_route_prefers_the_exact_host_and_then_the_longest_path() {
    let routes = [
        ("any", "*.a.test"),
        ("docs", "*.a.test/docs"),
        ("site", "w.a.test"),
        ("api", "w.a.test/api"),
        ("ip", "[::1]"),
    ];
    let cluster =
        Cluster::new(&routes.map(|(name, route)| service(name, &format!("swarm.route={route}"))));
    assert_eq!(cluster.problems(), "");
    for (url, expected) in [
        ("W.a.test.:443/api", "api"),
        ("w.a.test/api/x", "api"),
        ("w.a.test/apiary", "site"),
        ("w.a.test/docs", "site"),
        ("x.a.test/docs", "docs"),
        ("x.a.test", "any"),
        ("x.y.a.test", "404"),
        ("a.test", "404"),
        ("[0::1]:443", "ip"),
    ] {
        assert_eq!(cluster.outcome(url), expected, "{url}");
    }
    assert!(cluster.route("http://w.a.test").unwrap().is_redirect_twin());
}

#[test]
fn each_spelling_of_a_guarded_path_meets_the_guard() {
    let guarded = |name, range| {
        service(
            name,
            &format!(
                "swarm.route=a.test/{name}; swarm.route.middlewares={name}; m.{name}.ipallowlist.sourcerange={range}"
            ),
        )
    };
    let cluster = Cluster::new(&[
        service("open", "swarm.route=a.test"),
        guarded("one", "::1"),
        guarded("two", "::2"),
    ]);
    for path in [
        "/%6Fne",
        "//one",
        "/x/../one",
        "/x/%2e%2E/one",
        "/one%2fx",
        "/%2Fone",
        "/one;v=1",
        "/one%5Cx",
        "/x%2F..%2Fone",
    ] {
        assert_eq!(cluster.outcome(&format!("a.test{path}")), "one", "{path}");
    }
    assert_eq!(cluster.outcome("a.test/%2Fx/one"), "one");
    assert_eq!(cluster.outcome("a.test/group%2Fone;v=1"), "open");
    assert_eq!(cluster.outcome("a.test/one/..%2Ftwo"), "404");
}

#[test]
fn a_guard_of_a_parameter_holds_for_both_separators_of_a_query() {
    let guard = "r.edit.middlewares=lan; m.lan.ipallowlist.sourcerange=::1";
    let cluster = Cluster::new(&[
        routed("open", "Host(`a.test`)", ""),
        routed("edit", "Host(`a.test`) && PathPrefix(`/wiki/`) && Query(`do`, `edit`)", guard),
    ]);

    for (target, expected) in [
        ("/wiki/?page=1&do=edit", "edit"),
        ("/wiki/?page=1;do=edit", "edit"),
        ("/wiki%2F?page=1;do=edit", "edit"),
        ("/wiki/?page=1;do=show", "open"),
    ] {
        assert_eq!(cluster.outcome(&format!("a.test{target}")), expected, "{target}");
    }
}

#[test]
fn a_rule_excludes_a_parameter_for_both_separators_of_a_query() {
    let cluster = Cluster::new(&[routed("wiki", "Host(`a.test`) && !Query(`do`, `edit`)", "")]);

    for (target, expected) in
        [("/?page=1&do=edit", "404"), ("/?page=1;do=edit", "404"), ("/?page=1;do=show", "wiki")]
    {
        assert_eq!(cluster.outcome(&format!("a.test{target}")), expected, "{target}");
    }
}

#[test]
fn no_dot_segment_leads_out_of_the_routed_paths() {
    let cluster = Cluster::new(&[service("app", "swarm.route=a.test/one")]);
    for (path, expected) in
        [("/one/..%2Ftwo", "404"), ("/one/x%2F..%2Fy", "app"), ("/one/x%2F%2Fy", "app")]
    {
        assert_eq!(cluster.outcome(&format!("a.test{path}")), expected, "{path}");
    }
}

#[test]
fn a_raw_path_is_unambiguous_only_if_all_its_readings_have_one_route() {
    let cluster = Cluster::new(&[
        service("open", "swarm.route=whole.test, a.test, part.test/one"),
        service(
            "guarded",
            "swarm.route=a.test/one/two; swarm.route.middlewares=m; m.m.ipallowlist.sourcerange=::1",
        ),
        routed("fallback", "PathPrefix(`/`)", "r.fallback.priority=1"),
    ]);
    for (host, paths, expected) in [
        ("whole.test", "//lead /x/../y /./x /%7e%2f%", true),
        ("a.test", "//lead /x//lead /one/two//x /x/%7e%2f%20;v=1 /x//..y", true),
        (
            "a.test",
            "/one//two //one/two /%6Fne/two /one/two/../x /one/two/%2e%2e /one/./two //x/one/two /one/%2ftwo /one;v//two",
            false,
        ),
        ("part.test", "/one//lead", true),
        ("part.test", "//one /two/../one /one//..%5Ctwo /one//..;/two", false),
    ] {
        for path in paths.split(' ') {
            assert_eq!(
                with_request(&format!("{host}{path}"), |request| cluster
                    .table
                    .is_unambiguous(request, path)),
                expected,
                "{host}{path}"
            );
        }
    }
}

#[test]
fn a_middleware_that_reads_the_path_gets_it_normalized() {
    for (option, keeps_path) in [
        ("ipallowlist.sourcerange=::1", true),
        ("forwardauth.address=http://sso.test", false),
        ("stripprefix.prefixes=/x", false),
        ("redirectregex.regex=x; m.m.redirectregex.replacement=y", false),
    ] {
        let cluster = Cluster::new(&[routed(
            "a",
            "Host(`a.test`)",
            &format!("swarm.route.keep-path=true; r.a.middlewares=m; m.m.{option}"),
        )]);
        assert_eq!(cluster.route("a.test").unwrap().keeps_path, keeps_path, "{option}");
        assert_eq!(cluster.problems().contains("keep-path has no effect"), !keeps_path, "{option}");
    }
}

fn rule() -> impl Strategy<Value = String> {
    let matcher = prop_oneof![
        "Host\\(`([ab*]\\.)?[ab]`\\)",
        "Path(Prefix)?\\(`/[xy]{0,2}`\\)",
        "HostRegexp\\(`\\^[ab]`\\)"
    ];
    matcher.prop_recursive(3, 8, 2, |inner| {
        prop_oneof![
            inner.clone().prop_map(|rule| format!("!{rule}")),
            (inner.clone(), "&&|\\|\\|", inner)
                .prop_map(|(left, operator, right)| format!("({left} {operator} {right})")),
        ]
    })
}

proptest! {
    #[test]
    fn the_index_finds_the_same_route_as_a_linear_scan(
        routers in prop::collection::vec((rule(), 0..3, any::<bool>()), 1..10),
        urls in prop::collection::vec("(http://)?([abc]\\.){0,2}[ab]/[xy]{0,2}", 12),
    ) {
        let specs = routers.iter().enumerate().map(|(n, (rule, priority, tls))| {
            routed(&format!("s{n}"), rule, &format!("r.s{n}.priority={priority}; r.s{n}.tls={tls}"))
        });
        let cluster = Cluster::new(&specs.collect::<Vec<_>>());
        prop_assert!(cluster.table.iter().is_sorted_by(|left, right| left.0.priority >= right.0.priority));
        for url in urls {
            let scanned = with_request(&url, |request| {
                let mut routes = cluster.table.iter().map(|(_, route)| route);
                let literal = swarm_routing::Reading { path: request.parts.uri.path(), query: request.query() };
                routes.find(|route| route.is_tls() == request.is_tls && route.rule.matches(request, literal))
            });
            prop_assert_eq!(cluster.route(&url), scanned);
        }
    }

    #[test]
    fn normalizing_twice_changes_nothing(path in "/(/|\\.|%|2|e|F|%2e|%32|é){0,12}", host in "[aB.]{0,5}(:80)?") {
        let path = normalize_path(&path);
        prop_assert_eq!(&normalize_path(&path), &path);
        prop_assert!(path.starts_with('/') && !path.contains("//") && !path.split('/').any(|segment| segment == ".."));
        let host = normalize_host(&host);
        prop_assert_eq!(&normalize_host(&host), &host);
    }
}

#[test]
fn the_web_ui_precedes_a_guarded_route_with_the_highest_priority() {
    let mut set = Cluster::new(&[routed("all", "PathPrefix(`/`)", "")]).set;
    set.routes[0].priority = i64::MAX;
    set.routes[0].closed = Some("a guard is missing".to_owned());
    let managers = swarm_routing::ManagerPorts {
        hosts: Vec::new(),
        port: 2376,
        ca_certificate: String::new(),
    };
    set.add_web_ui("ui.test", &managers, &Default::default());
    let cluster = Cluster {
        table: swarm_routing::RouteTable::new(
            set.routes.iter().map(|route| (route.clone().into(), route.clone())),
        ),
        set,
    };
    assert_eq!(
        ["ui.test/", "ui.test/a%2Fb", "other.test/"].map(|url| cluster.outcome(url)),
        ["(web-ui)", "(web-ui)", "503"]
    );
}
