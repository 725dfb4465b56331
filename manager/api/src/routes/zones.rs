//! Stores and removes the DNS zones for ACME challenges. No response and no audit record has the
//! value of a variable.

use crate::Context;
use http::StatusCode;
use std::sync::Arc;
use swarm_access::View;
use swarm_admission::{
    ApiError,
    commit::{WritePlan, commit, require_cluster},
    request::ApiRequest,
    resolve::ResolveError,
    status::{ApiResult, empty, json},
};
use swarm_dns_providers::check_dns_variables;
use swarm_state::{Change, Cluster, Guard, Object, State, Table};
use swarm_types::{DnsZoneSpec, Version};

/// Bounds the cluster object, and the certificates that the zones add to the proxies' table.
const ZONES_MAX: usize = 32;

pub(crate) async fn store(context: &Context, request: &ApiRequest) -> ApiResult {
    let spec: DnsZoneSpec = request.json()?;
    let name = &request.target;

    let plan_write = |view: &View| {
        let mut cluster = Cluster::clone(require_cluster(&view.state)?);
        insert_zone(&mut cluster, name, spec.clone())?;
        Ok(plan_update(cluster, format!("zone {name}, provider {}", spec.provider)))
    };
    commit(&context.committer, request, plan_write).await?;

    let is_unused = context.store.state().proxy().is_none_or(|proxy| proxy.acme.email.is_empty());
    let warning = is_unused.then_some(
        "the zone has no effect until you run `swarm update --proxy=on --acme-email ADDRESS`",
    );
    json(StatusCode::OK, &serde_json::json!({"Warnings": Vec::from_iter(warning)}))
}

pub(crate) fn insert_zone(cluster: &mut Cluster, name: &str, spec: DnsZoneSpec) -> ApiResult<()> {
    spec.check(name).map_err(ApiError::bad_request)?;
    check_dns_variables(&spec).map_err(ApiError::bad_request)?;

    cluster.dns_zones.insert(name.to_owned(), spec);
    if cluster.dns_zones.len() > ZONES_MAX {
        return Err(ApiError::bad_request(format!(
            "the cluster has at most {ZONES_MAX} DNS zones"
        )));
    }
    Ok(())
}

pub(crate) async fn remove(context: &Context, request: &ApiRequest) -> ApiResult {
    let name = &request.target;
    let is_forced = request.query.flag("force")?.unwrap_or(false);

    let plan_write = |view: &View| {
        let mut cluster = Cluster::clone(require_cluster(&view.state)?);
        cluster
            .dns_zones
            .remove(name)
            .ok_or_else(|| ResolveError::NotFound { kind: "DNS zone", input: name.clone() })?;

        let guards = if is_forced { Vec::new() } else { vec![check_no_record(&view.state, name)?] };
        Ok(WritePlan { guards, ..plan_update(cluster, format!("zone {name}")) })
    };

    commit(&context.committer, request, plan_write).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

/// The leader needs the zone's credentials to remove a record.
fn check_no_record(state: &State, zone: &str) -> ApiResult<Guard> {
    let mut records =
        state.certificates().filter_map(|certificate| certificate.dns_record.as_ref());
    match records.find(|record| record.zone == zone) {
        Some(record) => Err(ApiError::bad_request(format!(
            "the leader has not removed the TXT record {} yet; wait, or use --force and delete \
             the record by hand",
            record.name
        ))),
        None => Ok(Guard::Unchanged(Table::Certificates, state.changed(Table::Certificates))),
    }
}

/// The new spec version ends the back-off of failed orders.
fn plan_update(cluster: Cluster, detail: String) -> WritePlan<()> {
    let cluster = Cluster { spec_version: Version::default(), ..cluster };
    WritePlan {
        detail,
        ..WritePlan::new(vec![Change::update(Object::Cluster(Arc::new(cluster)))], ())
    }
}
