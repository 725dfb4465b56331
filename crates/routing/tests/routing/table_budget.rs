//! The size of the table for any labels, and the limits of admission.

use crate::cluster::{Cluster, id, routed, service};
use proptest::prelude::*;
use std::{
    alloc::{GlobalAlloc, Layout, System},
    cell::Cell,
};
use swarm_routing::{RouteSet, STACK_BYTES_MAX, TABLE_BYTES_MAX, compile};
use swarm_types::{ProxySpec, STACK_LABEL, ServiceSpec};

/// The peak of memory while compiling, as a multiple of the limit on the table.
const MEMORY_FACTOR: usize = 3;

thread_local! {
    /// The current and the highest number of bytes.
    static ALLOCATED: Cell<(usize, usize)> = const { Cell::new((0, 0)) };
}

struct CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

// SAFETY: both methods pass their arguments to the system's allocator.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let (current, peak) = ALLOCATED.get();
        ALLOCATED.set((current + layout.size(), peak.max(current + layout.size())));
        // SAFETY: the caller keeps the same contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        let (current, peak) = ALLOCATED.get();
        ALLOCATED.set((current.saturating_sub(layout.size()), peak));
        // SAFETY: the caller keeps the same contract.
        unsafe { System.dealloc(pointer, layout) }
    }
}

/// Asserts the budget of one stack if admission accepts the specs, and otherwise that of the table.
/// Returns whether it accepts them.
fn check_budget(specs: &[ServiceSpec]) -> bool {
    let services =
        Vec::from_iter(specs.iter().enumerate().map(|(position, spec)| (id(position), spec)));
    ALLOCATED.set((0, 0));
    let set = compile(&services, &ProxySpec::default());
    let (_, memory) = ALLOCATED.get();
    let sent: usize = set
        .routes
        .iter()
        .map(|route| rmp_serde::to_vec_named(&(&route.name, route)).unwrap().len())
        .sum();
    let is_accepted = set.list_new_excesses(RouteSet::default).is_empty();
    let budget = if is_accepted { STACK_BYTES_MAX } else { TABLE_BYTES_MAX };
    assert!(
        sent <= budget && memory <= MEMORY_FACTOR * budget,
        "{sent} bytes sent and {memory} in memory, for a budget of {budget}"
    );
    is_accepted
}

fn list(count: usize, item: impl Fn(usize) -> String) -> String {
    Vec::from_iter((0..count).map(item)).join(",")
}

/// Each path names a header of 20 KB `references` times.
fn with_headers(name: &str, stack: &str, paths: usize, references: usize) -> ServiceSpec {
    let routes = list(paths, |n| format!("{name}.test/{n}"));
    let header = format!("m.h.headers.customresponseheaders.x={}", "x".repeat(20_000));
    service(
        name,
        &format!(
            "{STACK_LABEL}={stack}; swarm.route={routes}; swarm.route.middlewares={}; {header}",
            "h,".repeat(references)
        ),
    )
}

fn refusals(before: &[ServiceSpec], after: &[ServiceSpec]) -> String {
    Cluster::new(after)
        .set
        .list_new_excesses(|| Cluster::new(before).set)
        .into_iter()
        .map(|excess| excess.message)
        .collect()
}

#[test]
fn only_the_routes_that_overflow_the_table_close() {
    let specs = [
        with_headers("huge", "shop", 1000, 60),
        with_headers("small", "shop", 1, 1),
        with_headers("other", "bank", 50, 1),
    ];
    assert!(!check_budget(&specs));
    let cluster = Cluster::new(&specs);
    assert_eq!(
        ["huge.test/0", "huge.test/999", "small.test/0", "other.test/9"]
            .map(|url| cluster.outcome(url)),
        ["huge", "503", "small", "other"]
    );
    assert!(cluster.set.problems.iter().all(|problem| problem.service == id(0)));
}

#[test]
fn many_stacks_fit_the_table_and_leave_space_for_small_ones() {
    let stacks = |count| {
        Vec::from_iter((0..count).map(|n| with_headers(&format!("s{n}"), &format!("s{n}"), 90, 1)))
    };
    let with_small = |count| [stacks(count), vec![with_headers("small", "small", 1, 1)]].concat();
    assert!(refusals(&stacks(8), &stacks(9)).contains("while the proxy's table is this full"));
    assert_eq!(refusals(&stacks(9), &with_small(9)), "");
    assert!(!check_budget(&with_small(14)));
    assert_eq!(Cluster::new(&with_small(14)).outcome("small.test/0"), "small");
}

#[test]
fn a_stored_route_beyond_a_limit_works_with_a_warning_and_cannot_grow() {
    let with_middleware =
        |options: String| routed("a", "Host(`a.test`)", &format!("r.a.middlewares=m; {options}"));
    let cases: [(&str, &dyn Fn(usize) -> ServiceSpec); 6] = [
        ("the limit is 4096 KiB", &|more| with_headers("a", "shop", 120 + more, 1)),
        ("the headers that a route sets", &|more| with_headers("a", "shop", 1, 2 + more)),
        ("regular expressions", &|more| {
            routed("a", &format!("PathRegexp({})", list(300 + more, |n| format!("`{n}`"))), "")
        }),
        ("bcrypt", &|more| {
            with_middleware(format!("m.m.basicauth.users=ann:$2y${}${}", 16 + more, ".".repeat(53)))
        }),
        ("references to groups", &|more| {
            with_middleware(format!(
                "m.m.replacepathregex.regex=(.*); m.m.replacepathregex.replacement={}",
                "$1".repeat(3000 + more)
            ))
        }),
        ("ports", &|more| {
            service(
                "a",
                &format!("swarm.route={}", list(33 + more, |n| format!("a.test/{n}:{}", n + 1))),
            )
        }),
    ];
    for (text, build) in cases {
        let [smaller, larger] = [0, 1].map(|more| [build(more)]);
        let cluster = Cluster::new(&larger);
        assert!(
            cluster.problems().starts_with("warning") && cluster.problems().contains(text),
            "{}",
            cluster.problems()
        );
        assert_eq!(cluster.outcome("a.test/0"), "a");
        assert!(refusals(&smaller, &larger).contains(text), "{text}");
        assert_eq!(refusals(&larger, &larger) + &refusals(&larger, &smaller), "");
    }
}

#[test]
fn unused_and_invalid_expressions_count_but_close_no_stored_route() {
    let cases = [
        ("m.qN.stripprefixregex.regex", "a{999},".repeat(10), "a"),
        ("m.qN.stripprefixregex.regex", "a,".repeat(200), "a"),
        ("m.qN.headers.accessControlAllowOriginListRegex", list(3, |_| "a".repeat(900)), "a"),
        ("m.qN.stripprefixregex.regex", "a{999},".repeat(5) + "(", "503"),
        ("r.qN.rule", "PathRegexp(`a{999}`) || ".repeat(5), "503"),
    ];
    for (label, value, outcome) in cases {
        let build_label = |n: usize| format!("{}={value};", label.replace('N', &n.to_string()));
        let [few, many] = [1, 28].map(|count| {
            [routed("a", "Host(`a.test`)", &String::from_iter((0..count).map(build_label)))]
        });
        assert_eq!(refusals(&[], &few), "");
        assert!(refusals(&few, &many).contains("the limit is 4096 KiB"), "{label}={value}");
        assert_eq!(Cluster::new(&many).outcome("a.test"), outcome);
    }
}

#[test]
fn a_service_that_is_too_large_to_read_leaves_no_task_unguarded() {
    let labels = format!(
        "r.g.rule=Path(`/admin`); r.g.service=app; r.g.middlewares=m; m.m.ipallowlist.sourcerange={}",
        "::1,".repeat(70_000)
    );
    let cluster = Cluster::new(&[
        routed("app", "Host(`a.test`)", ""),
        routed("other", "Host(`b.test`)", ""),
        service("guard", &labels),
    ]);
    assert_eq!(["a.test/admin", "b.test"].map(|url| cluster.outcome(url)), ["503", "other"]);
    assert!(cluster.problems().contains("error: the service has no routes"));
}

/// Each option of a middleware, with the end of each item in its list.
const OPTIONS: [(&str, &str); 9] = [
    ("errors.status=500; m.m.errors.service=p0; m.m.errors.errorrequestheaders", ""),
    ("headers.customrequestheaders.x", ""),
    ("headers.accesscontrolalloworiginlist", ""),
    ("headers.accesscontrolalloworiginlistregex", "(b){9}"),
    ("stripprefix.prefixes", "/"),
    ("addprefix.prefix", ""),
    ("compress.includedcontenttypes", "/b"),
    ("basicauth.users", ":{SHA}AAAAAAAAAAAAAAAAAAAAAAAAAAA="),
    ("forwardauth.address=http://sso.test; m.m.forwardauth.authresponseheaders", ""),
];

fn up_to(exponent: u32) -> impl Strategy<Value = usize> {
    (0..=exponent).prop_map(|exponent| 1 << exponent)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(std::env::var("PROPTEST_CASES").map_or(12, |cases| cases.parse().unwrap())))]

    /// Each case doubles its routers until admission refuses them, so it ends near the limit.
    #[test]
    fn the_memory_and_the_bytes_for_a_node_stay_within_the_budget(
        (option, suffix) in prop::sample::select(&OPTIONS[..]),
        (items, text_bytes, references) in (up_to(5), up_to(9), up_to(5)),
        (services, hosts, paths) in (up_to(2), up_to(4), up_to(4)),
        (is_pooled, has_conflicts, uses_traefik) in any::<(bool, bool, bool)>(),
    ) {
        let text = "a".repeat(text_bytes);
        let build = |number: usize, routers: usize| {
            let pool = if is_pooled { 0 } else { number };
            let host = |n: usize| format!("h{n}.s{}.test", if has_conflicts && n > 0 { 0 } else { number });
            let router = |r: usize| {
                let rule = format!("Host({}) && Path({})", list(hosts, |n| format!("`{}`", host(n))), list(paths, |n| format!("`/{r}/{n}{text}`")));
                format!("r.r{r}.rule={rule}; r.r{r}.entrypoints=web,websecure; r.r{r}.middlewares=c;")
            };
            let routes = if uses_traefik {
                String::from_iter((0..routers).map(router)) + &format!("s.p{pool}.server.port=80; s.p{pool}.sticky.cookie.name={text}")
            } else {
                format!("swarm.route.middlewares=c; swarm.route={}", list(routers, |r| format!("{}/{r}{text}", host(r % hosts))))
            };
            let middleware = format!("m.m.{option}={}", list(items, |n| format!("{n}{text}{suffix}")));
            service(&format!("s{number}"), &format!("{STACK_LABEL}=shop; {routes}; m.c.chain.middlewares={}; {middleware}", "m,".repeat(references)))
        };
        let is_refused = |exponent: u32| !check_budget(&Vec::from_iter((0..services).map(|number| build(number, 1 << exponent))));
        prop_assert!((0..13).any(is_refused));
    }
}
