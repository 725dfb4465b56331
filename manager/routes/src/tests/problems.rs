//! The rows on which `swarm route ls` shows the problems of labels.

use super::{SHOP, World, list_routes};
use swarm_types::{ROUTE_LABEL, ServiceSpec};

#[test]
fn a_route_shows_only_its_own_problems() {
    let mut world = World::with_routes(SHOP);
    let labels = [
        ("services.app.loadbalancer.server.port", "80"),
        ("routers.closed.rule", "Host(`closed.test`)"),
        ("routers.closed.middlewares", "login"),
        ("middlewares.login.digestauth.users", "a:b:c"),
        ("routers.traced.rule", "Host(`traced.test`)"),
        ("routers.traced.observability.tracing", "true"),
        ("middlewares.unused.retry.attempts", "2"),
    ];
    let labels =
        labels.map(|(key, value)| (format!("traefik.http.{key}"), value.to_owned())).into();
    let mut spec = ServiceSpec { name: "app".into(), labels, ..ServiceSpec::default() };
    spec.labels.insert(ROUTE_LABEL.into(), "good.test".into());
    world.commit(
        swarm_planner::commands::new_service(spec, world.now, &mut rand::random::<[u8; 16]>).1,
    );
    let rows = list_routes(&world.state, world.now).routes;
    for (text, host) in
        [("digestauth", "closed.test"), ("observability", "traced.test"), ("retry", "")]
    {
        let showing = rows
            .iter()
            .filter(|row| row.problems.iter().any(|problem| problem.message.contains(text)));
        let mut hosts = Vec::from_iter(showing.map(|row| row.host.as_str()));
        hosts.dedup();
        assert_eq!(hosts, [host]);
    }
}
