//! Decides from its facts whether a host can become a node.

use crate::facts::{EngineFacts, HostFacts};
use crate::maintenance::require_peer_version;
use swarm_engine_settings::require_supported_engine;

/// Two hosts then differ by at most a minute, which the managers tolerate.
const CLOCK_OFFSET_SECONDS_MAX: u64 = 30;

pub(crate) fn find_problems(facts: &HostFacts, beside_docker_swarm: bool) -> Vec<String> {
    // A host whose agent runs keeps its programs, and any other gets the package.
    if facts.agent.is_some()
        && let Some(version) = &facts.version
        && let Err(refusal) = require_peer_version("it", version)
    {
        return vec![refusal.to_string()];
    }

    if facts.membership().is_some() {
        return Vec::new();
    }
    if facts.agent.is_none() && facts.has_stored_membership {
        return vec![
            "it is a member of a swarm, but its agent does not respond; check `systemctl status \
             docker swarm-agent`"
                .into(),
        ];
    }

    let mut problems = Vec::new();
    let offset = facts.clock_offset_seconds.unsigned_abs();
    if offset > CLOCK_OFFSET_SECONDS_MAX {
        let direction = if facts.clock_offset_seconds > 0 { "ahead of" } else { "behind" };
        problems.push(format!(
            "its clock is {offset} s {direction} the clock of this machine; set the wrong one"
        ));
    }

    if let Some(engine) = &facts.engine {
        problems.extend(find_engine_problem(engine, beside_docker_swarm));
    }
    if facts.agent.is_none() {
        problems.extend(find_installation_problems(facts));
    }

    problems
}

pub(crate) fn find_engine_problem(
    engine: &EngineFacts,
    beside_docker_swarm: bool,
) -> Option<String> {
    if let Err(unsupported) = require_supported_engine(&engine.info) {
        return Some(format!("{unsupported}. {}", unsupported.advice()));
    }

    if engine.is_in_swarm && !beside_docker_swarm {
        let problem = "it is a node of a Docker swarm; move that swarm with `swarm adopt` on one \
            of its managers";
        return Some(problem.into());
    }
    None
}

fn find_installation_problems(facts: &HostFacts) -> Vec<String> {
    let mut problems = Vec::new();
    if !facts.has_systemd {
        problems.push("systemd does not run; install and start swarm-agent by hand first".into());
    }

    // RHEL and its rebuilds have no package of Docker.
    let dnf_has = |program: &str| {
        facts.programs.contains("dnf")
            && (facts.distribution == "fedora" || !program.starts_with("docker"))
    };
    let mut missing = facts.missing_programs();
    missing.retain(|program| !facts.programs.contains("apt-get") && !dnf_has(program));
    if !missing.is_empty() {
        problems.push(format!(
            "install {} first; this command does that only on Debian, Ubuntu and Fedora",
            missing.join(", ")
        ));
    }

    problems
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::facts::parse_facts;
    use swarm_types::{LocalNodeState, Release, SwarmInfo};

    fn problems(facts: &str) -> String {
        find_problems(&parse_facts(&facts.replace(' ', "\n"), 1000..=1100), false).join("\n")
    }

    #[test]
    fn docker_comes_only_from_known_distributions() {
        assert_eq!(problems("systemd= program=apt-get"), "");
        assert_eq!(problems("systemd= program=dnf distribution=fedora"), "");
        assert_eq!(
            problems("systemd= program=dnf distribution=rocky program=docker program=dockerd"),
            ""
        );
        assert!(
            problems("systemd= program=dnf distribution=rocky")
                .starts_with("install dockerd, docker first")
        );
        assert_eq!(problems("distribution=alpine").lines().count(), 2);
    }

    #[test]
    fn a_slow_login_does_not_count_as_a_wrong_clock() {
        assert_eq!(problems("systemd= program=apt-get time=1130"), "");
        assert!(
            problems("systemd= program=apt-get time=1131").starts_with("its clock is 31 s ahead")
        );
        assert!(
            problems("systemd= program=apt-get time=900").starts_with("its clock is 100 s behind")
        );
    }

    #[test]
    fn a_member_with_a_stopped_agent_is_not_a_new_host() {
        assert!(
            problems("systemd= program=apt-get membership=")
                .starts_with("it is a member of a swarm")
        );
    }

    #[test]
    fn an_agent_before_the_oldest_peer_is_refused_in_a_swarm_and_outside() {
        let problems_of = |version: &str, local_node_state| {
            let mut facts = parse_facts(&format!("version={version}"), 0..=0);
            facts.agent = Some(SwarmInfo { local_node_state, ..SwarmInfo::default() });
            find_problems(&facts, false).join("\n")
        };
        let advice = format!("upgrade to {} first", Release::OLDEST_PEER);

        for state in [LocalNodeState::Inactive, LocalNodeState::Active] {
            assert!(problems_of("0.0.9", state).contains(&advice));
            assert_eq!(problems_of(env!("CARGO_PKG_VERSION"), state), "");
        }
    }

    #[test]
    fn podman_is_refused_by_its_name() {
        let info = serde_json::json!({"ServerVersion": "5.8.2", "BuildahVersion": "1.43.1"});
        let engine = EngineFacts { version: "5.8.2".into(), is_in_swarm: false, info };

        let problem = find_engine_problem(&engine, false).unwrap();

        assert!(problem.starts_with("the engine is Podman 5.8.2"), "{problem}");
    }

    #[test]
    fn the_engine_must_be_recent_and_outside_swarm_mode() {
        let check = |version: &str, is_in_swarm, beside| {
            let info = serde_json::json!({"ServerVersion": version});
            let engine = EngineFacts { version: version.into(), is_in_swarm, info };
            find_engine_problem(&engine, beside)
        };
        assert!(check("19.03.15", false, false).unwrap().contains("too old"));
        assert!(check("29.0.2", false, true).unwrap().ends_with("29.0.3 or later"));
        assert!(check("28.5.2", true, false).unwrap().contains("swarm adopt"));
        assert_eq!(check("20.10.24+dfsg1", true, true), None);
    }
}
