//! Stores the settings, zones and certificates of `swarm route import` in one batch.

use super::zones::insert_zone;
use crate::{Context, cluster::admission::UpdateSwarm};
use http::StatusCode;
use std::{collections::BTreeSet, sync::Arc};
use swarm_access::View;
use swarm_admission::{
    ApiError,
    commit::{WritePlan, commit, require_cluster},
    payloads::{CreatePayload, UpdatePayload},
    pipeline::{StatelessSteps, plan_write},
    request::ApiRequest,
    routes::{compile_with, has_stale_proxy},
    status::{ApiResult, json},
};
use swarm_routes::import_certificates;
use swarm_state::{Change, Cluster, Object};
use swarm_types::{
    CERTIFICATE_LABEL, Payload, PayloadSpec, ProxySpec, SecretId, SwarmSpec,
    routes::{RouteImport, RouteImportPlan},
};

pub(crate) async fn store(context: &Context, request: &ApiRequest) -> ApiResult {
    let import: RouteImport = request.json()?;
    let is_dry_run = request.query.strict_flag("dry-run")?;

    let _lock = context.committer.ports_lock.lock().await;
    let plan = |view: &View| {
        let plan = plan_import(context, request, view, &import)?;
        Ok(if is_dry_run { WritePlan::new(Vec::new(), plan.output) } else { plan })
    };
    json(StatusCode::OK, &commit(&context.committer, request, plan).await?)
}

fn plan_import(
    context: &Context,
    request: &ApiRequest,
    view: &View,
    import: &RouteImport,
) -> ApiResult<WritePlan<RouteImportPlan>> {
    let stored = &require_cluster(&view.state)?.api.spec;
    let update = UpdateSwarm::new(
        SwarmSpec { proxy: import.proxy.clone(), ..stored.clone() },
        request.query.version("swarm")?,
    );
    let WritePlan { guards, mut changes, .. } =
        plan_write(&update.validate(request)?, &context.committer, view, "")?;
    let Some(Change::Put { object: Object::Cluster(cluster), .. }) = changes.last_mut() else {
        unreachable!("an update of the swarm ends with the cluster")
    };

    let proxy = cluster.api.spec.proxy.clone().unwrap_or_default();
    let mut output = RouteImportPlan {
        changes: add_zones(Arc::make_mut(cluster), import)?,
        warnings: swarm_routing::check_proxy_definitions(&proxy),
    };

    // The client stores no plan without a change.
    let was_imported = stored.proxy.as_ref().is_some_and(|proxy| proxy.traefik_imported);
    if proxy.traefik_imported && !was_imported {
        output.changes.push("the proxy may serve the routers in Traefik's labels".to_owned());
    }

    let known = list_problems(view, &stored.proxy.clone().unwrap_or_default());
    // While the proxy is off, nothing else shows the problems.
    output.warnings.extend(
        list_problems(view, &proxy)
            .into_iter()
            .filter(|problem| !proxy.enabled || !known.contains(problem)),
    );
    if has_stale_proxy(&view.state, &proxy) {
        output.warnings.push(swarm_types::STALE_PROXY_WARNING.to_owned());
    }

    changes.extend(import_certificates(
        &view.state,
        &proxy.acme,
        &import.acme_certificates,
        crate::now(),
        &mut output,
    ));

    for (name, data) in &import.secrets {
        match plan_secret(context, view, name, data) {
            Err(ApiError::CertificateSecret(reason)) => {
                output.warnings.push(format!("the certificate {name} is left out: {reason}"))
            }
            result => {
                let of_secret = result?;
                if !of_secret.is_empty() {
                    output.changes.push(format!("secret {name} with a certificate"));
                }
                changes.extend(of_secret);
            }
        }
    }

    Ok(WritePlan { guards, ..WritePlan::new(changes, output) })
}

/// A stored zone keeps its domains.
fn add_zones(cluster: &mut Cluster, import: &RouteImport) -> ApiResult<Vec<String>> {
    let mut descriptions = Vec::new();
    for (name, mut spec) in import.zones.clone() {
        let stored = cluster.dns_zones.get(&name);
        spec.domains.extend(stored.into_iter().flat_map(|stored| stored.domains.clone()));
        if stored != Some(&spec) {
            let parts = Vec::from_iter(
                [spec.provider.as_str()].into_iter().chain(spec.domains.iter().map(String::as_str)),
            );
            descriptions.push(format!("DNS zone {name}: {}", parts.join(", ")));
            insert_zone(cluster, &name, spec)?;
        }
    }

    Ok(descriptions)
}

fn list_problems(view: &View, proxy: &ProxySpec) -> BTreeSet<String> {
    let problems = compile_with(view, proxy, &[], &BTreeSet::new()).problems.into_iter();
    problems
        .filter_map(|problem| {
            Some(format!(
                "service {}: {}",
                view.state.service(problem.service)?.current.spec.name,
                problem.message
            ))
        })
        .collect()
}

/// Only a secret with exactly the labels of an imported one gets new data, so no stack receives a
/// key by choosing the name.
fn plan_secret(
    context: &Context,
    view: &View,
    name: &str,
    data: &Payload,
) -> ApiResult<Vec<Change>> {
    let labels = [(CERTIFICATE_LABEL.to_owned(), String::new())].into();
    let spec =
        PayloadSpec { name: name.to_owned(), labels, data: data.clone(), ..PayloadSpec::default() };

    let imported = view.state.secret_named(name).filter(|stored| stored.spec.labels == spec.labels);
    match imported {
        Some(stored) if stored.spec.data == spec.data => Ok(Vec::new()),
        Some(stored) => {
            let update = UpdatePayload::<SecretId>::staged(spec, stored.version);
            Ok(plan_write(&update, &context.committer, view, name)?.changes)
        }
        None => {
            let secret = CreatePayload::<SecretId>::new(spec).into_object()?;
            Ok(plan_write(&secret, &context.committer, view, name)?.changes)
        }
    }
}
