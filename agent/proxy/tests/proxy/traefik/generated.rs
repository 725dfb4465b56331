//! Sends the same requests through generated chains of middlewares in a real Traefik and in the
//! proxy.

use super::{
    record::start_traefik,
    table::{send_request, start_proxy, start_services},
};
use regex_lite::Regex;
use std::hash::{DefaultHasher, Hasher as _};

const SITE: &str = "\nservice site\ntraefik.http.routers.site.rule=Host(`site.test`)\ntraefik.http.services.site.loadbalancer.server.port={port}\n";
/// The test proxy numbers its services with one byte.
const CHAINS_PER_BATCH: usize = 200;
const CHAIN_LENGTH_MAX: usize = 5;
const REQUESTS_PER_CHAIN: usize = 4;

#[test]
#[ignore = "long: needs the tools of `make test-long PART=traefik`"]
fn generated_chains_agree_with_traefik() {
    let choices = std::fs::read_to_string("tests/proxy/traefik/choices.txt").unwrap();
    let seeds = std::env::var("SEEDS").unwrap_or_else(|_| "0..1000".to_owned());
    let (first, end) = seeds.split_once("..").expect("SEEDS is FIRST..END");
    let skipped = compile_lines(&choices, "skip ");
    let chains =
        (first.parse().unwrap()..end.parse().unwrap()).map(|seed| generate_service(&choices, seed));
    let chains = Vec::from_iter(
        chains.filter(|chain| !skipped.iter().any(|pattern| pattern.is_match(chain))),
    );
    let ignored = compile_lines(&choices, "ignore ");
    // The end of a runtime closes the sockets of its tasks.
    let compare = |batch: &[String]| {
        tokio::runtime::Runtime::new().unwrap().block_on(count_differences(batch, &ignored))
    };
    let differences: usize = chains.chunks(CHAINS_PER_BATCH).map(compare).sum();
    println!(
        "{} chains, {} requests, {differences} differences",
        chains.len(),
        chains.len() * REQUESTS_PER_CHAIN
    );
    assert_eq!(differences, 0, "mend each difference, and add it to requests.txt");
}

async fn count_differences(chains: &[String], ignored: &[Regex]) -> usize {
    let specs = start_services(&format!("{SITE}{}", chains.concat())).await;
    let (_proxy, our_ports) = start_proxy(&specs).await;
    let (_traefik, traefik_ports) = start_traefik(specs).await;
    let reduce = |response: &str| {
        ignored.iter().fold(response.to_owned(), |text, pattern| {
            pattern.replace_all(&text, "$1").into_owned()
        })
    };
    let mut differences = 0;
    for chain in chains {
        for arguments in list_lines(chain, "curl ") {
            let (traefik, ours) = tokio::join!(
                send_request(arguments, traefik_ports),
                send_request(arguments, our_ports)
            );
            if reduce(&traefik) != reduce(&ours) || ours.starts_with("curl") {
                println!(
                    "{}curl {arguments}\n  traefik: {traefik}\n  swarm: {ours}",
                    chain.split("curl ").next().unwrap()
                );
                differences += 1;
            }
        }
    }
    differences
}

fn list_lines<'a>(text: &'a str, prefix: &str) -> Vec<&'a str> {
    text.lines().filter_map(|line| line.strip_prefix(prefix)).collect()
}

fn compile_lines(text: &str, prefix: &str) -> Vec<Regex> {
    list_lines(text, prefix).into_iter().map(|source| Regex::new(source).unwrap()).collect()
}

/// Returns a block of the table. Its name has the seed.
fn generate_service(choices: &str, seed: u64) -> String {
    let mut generator = ChoiceGenerator(DefaultHasher::new());
    generator.0.write_u64(seed);
    let name = format!("seed{seed}");
    let scheme = generator.pick(&["http", "http", "https"]);
    let middlewares = Vec::from_iter(
        (0..=generator.roll(CHAIN_LENGTH_MAX)).map(|position| format!("{name}-{position}")),
    );
    let mut lines = vec![
        format!("\nservice {name}"),
        format!("traefik.http.routers.{name}.rule=Host(`{name}.test`)"),
        format!("traefik.http.routers.{name}.middlewares={}", middlewares.join(",")),
        format!("traefik.http.services.{name}.loadbalancer.server.port={{port}}"),
    ];
    lines.extend((scheme == "https").then(|| format!("traefik.http.routers.{name}.tls=true")));
    for middleware in middlewares {
        let (kind, options) =
            generator.pick(&list_lines(choices, "middleware ")).split_once(' ').unwrap();
        for option in options
            .split(' ')
            .map(|alternatives| generator.pick_alternative(alternatives))
            .filter(|option| !option.is_empty())
        {
            lines.push(format!("traefik.http.middlewares.{middleware}.{kind}.{option}"));
        }
    }
    for _ in 0..REQUESTS_PER_CHAIN {
        let parts = Vec::from_iter(
            list_lines(choices, "request ")
                .into_iter()
                .map(|alternatives| generator.pick_alternative(alternatives)),
        );
        lines.push(format!("curl {scheme}://{name}.test{}", parts.join(" ")));
    }
    lines.join("\n") + "\n"
}

struct ChoiceGenerator(DefaultHasher);

impl ChoiceGenerator {
    fn roll(&mut self, sides: usize) -> usize {
        self.0.write_u8(0);
        usize::try_from(self.0.finish() >> 32).unwrap() % sides
    }

    fn pick<'a>(&mut self, items: &[&'a str]) -> &'a str {
        items[self.roll(items.len())]
    }

    fn pick_alternative<'a>(&mut self, alternatives: &'a str) -> &'a str {
        self.pick(&Vec::from_iter(alternatives.split('|')))
    }
}
