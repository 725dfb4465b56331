//! Reads the `EXPOSE` of the images whose routes have no port, from the nodes or from the registry.

use crate::{
    Context,
    registries::{ImageAccess, read_image_ports},
};
use futures_util::future::join_all;
use swarm_access::View;
use swarm_deploy::{ExposedPorts, list_routed_images, plan_images};
use swarm_types::deploy::DeployRequest;

/// The ports of further images stay unknown.
const IMAGES_MAX: usize = 32;

pub(super) async fn read_exposed_ports(
    context: &Context,
    view: &View,
    stack: &str,
    request: &DeployRequest,
) -> ExposedPorts {
    let project = request.stack.project.as_ref();
    if project.is_none_or(|project| project.detected_port_labels.is_empty()) {
        return ExposedPorts::new();
    }

    // The dry run repeats this choice, and reports its errors.
    let mut pinned = request.stack.clone();
    plan_images(view, stack, &mut pinned, crate::now());

    let mut reads = Vec::new();
    for (index, (image, spec)) in list_routed_images(&pinned).into_iter().enumerate() {
        let credentials = request.registry_auth.get(&spec.name).map(String::as_str);
        let access = ImageAccess { stack: Some(stack), credentials };
        reads.push(async move {
            let ports = if index < IMAGES_MAX {
                read_image_ports(context, view, image, access).await
            } else {
                Err(format!("a deployment reads at most {IMAGES_MAX} images"))
            };
            (image.to_owned(), ports)
        });
    }
    join_all(reads).await.into_iter().collect()
}
