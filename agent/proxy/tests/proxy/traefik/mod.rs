//! Compares the proxy with the recorded responses of Traefik to the same labels and requests.

mod generated;
mod login;
mod record;
pub(crate) mod table;

use table::{send_request, start_proxy, start_services};

const TABLE: &str = include_str!("requests.txt");

#[tokio::test]
#[ignore = "needs curl"]
async fn the_proxy_responds_as_traefik_does_except_where_the_table_says_so() {
    let (_proxy, ports) = start_proxy(&start_services(TABLE).await).await;
    let mut differences = Vec::new();
    for case in TABLE.split("\ncurl ").skip(1) {
        let arguments = case.lines().next().unwrap();
        let [traefik, ours] = ["  traefik: ", "  swarm: "]
            .map(|prefix| case.lines().find_map(|line| line.strip_prefix(prefix)));
        assert!(
            traefik.is_some() && traefik != ours,
            "{arguments}: not recorded, or no longer a difference"
        );
        let expected = ours.or(traefik).unwrap();
        let actual = send_request(arguments, ports).await;
        if actual != expected {
            differences
                .push(format!("curl {arguments}\n  expected {expected}\n  actual   {actual}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
