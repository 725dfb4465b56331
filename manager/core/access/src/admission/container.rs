//! Checks the container of a task template.

use super::{
    checker::{Checker, Origin, Risk},
    labels::{LabelOwner, check_labels},
    mounts::check_mount,
};
use crate::grants::{Field, capability_name, missing_registry_grant};
use std::net::IpAddr;
use swarm_protocol::images::ImageName;
use swarm_types::{
    AppArmorOpts, ConfigReference, ContainerSpec, DnsConfig, FileTarget, HealthConfig, Nanos,
    Privileges, SeccompOpts, SecretReference, Ulimit, access::GrantKind, is_default,
    validate::ImageReference,
};

pub(super) const SECOND: Nanos = 1_000_000_000;
/// A drain and the removal of a service wait this long for a task.
const STOP_GRACE_MAX: Nanos = 600 * SECOND;
/// The kernel's default of `fs.nr_open`.
const OPEN_FILES_MAX: i64 = 1 << 20;
/// Docker's defaults without `NET_RAW`, with which a task forges packets.
const FREE_CAPABILITIES: &str = "AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL MKNOD \
    NET_BIND_SERVICE SETFCAP SETGID SETPCAP SETUID SYS_CHROOT";
/// The sysctls below `net.ipv4.` that affect only the task.
const FREE_IPV4_SYSCTLS: &str = "ip_local_port_range ip_local_reserved_ports \
    ip_unprivileged_port_start ping_group_range tcp_syncookies tcp_fin_timeout tcp_keepalive_time \
    tcp_keepalive_intvl tcp_keepalive_probes tcp_rmem tcp_wmem tcp_slow_start_after_idle \
    tcp_notsent_lowat";

pub(super) fn check_container(checker: &mut Checker<'_>, container: &ContainerSpec) {
    let ContainerSpec {
        image,
        labels,
        command: _,
        args: _,
        hostname,
        env,
        dir: _,
        user: _,
        groups: _,
        privileges,
        init: _,
        stop_signal: _,
        tty: _,
        open_stdin: _,
        read_only: _,
        mounts,
        stop_grace_period,
        healthcheck,
        hosts: _,
        dns_config,
        secrets,
        configs,
        isolation: _,
        sysctls,
        capability_add,
        capability_drop: _,
        ulimits,
        oom_score_adj,
    } = container;

    check_image(checker, image);
    checker.check_alias("Hostname", hostname);
    check_labels(checker, LabelOwner::Container, labels);

    env.iter().chain([hostname]).for_each(|text| checker.check_go_template(text));
    let selects_devices = env
        .iter()
        .any(|entry| entry.starts_with("NVIDIA_") || entry.starts_with("DOCKER_RESOURCE_"));
    checker.check_field(Field::ENV, !selects_devices);

    privileges.iter().for_each(|privileges| check_privileges(checker, privileges));
    mounts.iter().for_each(|mount| check_mount(checker, mount));

    checker.check_field(
        Field::STOP_GRACE,
        stop_grace_period.is_none_or(|grace| grace <= STOP_GRACE_MAX),
    );
    if let Some(HealthConfig {
        test: _,
        interval,
        timeout: _,
        start_period: _,
        start_interval,
        retries: _,
    }) = healthcheck
    {
        checker.check_field(
            Field::HEALTHCHECK,
            [*interval, *start_interval].iter().all(|span| *span == 0 || *span >= SECOND),
        );
    }

    dns_config.iter().for_each(|config| check_dns(checker, config));
    check_files(checker, secrets, configs);

    for name in sysctls.keys().filter(|name| !is_free_sysctl(name)) {
        checker.require(Risk::Deployment, "Sysctls", GrantKind::Sysctl, name);
    }
    for name in capability_add.iter().map(|name| capability_name(name)) {
        if !FREE_CAPABILITIES.split(' ').any(|free| free == name)
            && !checker.policy.grants.has(GrantKind::Capability, "ALL")
        {
            checker.require(Risk::Host, "CapabilityAdd", GrantKind::Capability, &name);
        }
    }

    for Ulimit { name, hard, soft } in ulimits {
        let is_capped = [hard, soft].into_iter().all(|limit| (0..=OPEN_FILES_MAX).contains(limit));
        checker
            .check_field(Field::ULIMITS, matches!(name.as_str(), "nofile" | "nproc") && is_capped);
    }
    checker.check_field(Field::OOM_SCORE, *oom_score_adj >= 0);
}

fn check_dns(checker: &mut Checker<'_>, DnsConfig { nameservers, search, options }: &DnsConfig) {
    for server in nameservers {
        let server =
            server.parse::<IpAddr>().map_or_else(|_| server.clone(), |address| address.to_string());
        checker.require(Risk::Deployment, "DNSConfig", GrantKind::Dns, &server);
    }

    if search.iter().chain(options).any(|word| word.contains(char::is_control)) {
        checker.report(
            Risk::Deployment,
            "DNSConfig",
            "a search domain or an option must have no control character",
            None,
        );
    }
}

fn is_free_sysctl(name: &str) -> bool {
    name == "kernel.shm_rmid_forced"
        || FREE_IPV4_SYSCTLS.split(' ').any(|free| name.strip_prefix("net.ipv4.") == Some(free))
}

/// The node decides whether the task may use a local copy of the image.
fn check_image(checker: &mut Checker<'_>, image: &str) {
    let reference = match ImageReference::parse(image) {
        Ok(reference) if !image.starts_with("sha256:") => reference,
        _ => {
            let message = "the image must be named by its repository";
            return checker.report(Risk::Deployment, "Image", message, None);
        }
    };

    if let Some(name) = ImageName::parse(image)
        .filter(|name| checker.names.takes_nested_image(&checker.policy.grants, name))
    {
        checker.require(Risk::OtherStacks, "Image", GrantKind::Image, name.repository());
    }

    if let Some(grant) = missing_registry_grant(&checker.policy.grants, &reference) {
        checker.require(Risk::Deployment, "Image", grant.kind, &grant.value);
    }
}

fn check_privileges(checker: &mut Checker<'_>, privileges: &Privileges) {
    let Privileges { credential_spec, selinux_context, seccomp, app_armor, no_new_privileges: _ } =
        privileges;

    let is_default_mode = |mode: &str| matches!(mode, "" | "default");
    let is_valid = credential_spec.iter().all(is_default)
        && selinux_context.iter().all(is_default)
        && seccomp
            .iter()
            .all(|SeccompOpts { mode, profile }| is_default_mode(mode) && profile.is_empty())
        && app_armor.iter().all(|AppArmorOpts { mode }| is_default_mode(mode));
    checker.check_field(Field::PRIVILEGES, is_valid);
}

/// A grant compares the name, because the API stores a reference only if its id and its name belong
/// to one object.
fn check_files(
    checker: &mut Checker<'_>,
    secrets: &[SecretReference],
    configs: &[ConfigReference],
) {
    let state = &checker.view.state;
    // A stack file has no ids. An old task may still hold a removed object whose name the stack has
    // taken since.
    let has_ids = !matches!(checker.origin, Origin::File(_));
    let is_plain = |FileTarget { name: _, uid: _, gid: _, mode }: &FileTarget| *mode <= 0o777;

    for SecretReference { file, secret_id, secret_name: name } in secrets {
        let secret =
            state.secret_named(name).filter(|secret| !has_ids || secret.id.as_str() == secret_id);
        checker.check_reference(
            "Secrets",
            GrantKind::Secret,
            name,
            secret.map(|secret| &secret.spec.labels),
        );
        checker.check_field(Field::FILE_MODE, file.iter().all(is_plain));
    }

    for ConfigReference { file, runtime, config_id, config_name: name } in configs {
        let config =
            state.config_named(name).filter(|config| !has_ids || config.id.as_str() == config_id);
        checker.check_reference(
            "Configs",
            GrantKind::Config,
            name,
            config.map(|config| &config.spec.labels),
        );
        checker.check_field(Field::FILE_MODE, file.iter().all(is_plain));
        if runtime.is_some() {
            checker.report(
                Risk::Deployment,
                "Configs",
                "a config must be a file, without Runtime",
                None,
            );
        }
    }
}
