//! Serves the requests that combine this host's engine with its membership in the cluster.

mod build;
mod doctor;
mod engine_check;
mod events;
mod image_pinning;
mod image_prune;
mod info;
mod kept;
mod membership;
mod version;
mod volumes;

pub(super) use build::build_image;
pub(super) use image_pinning::ImagePinning;
pub(super) use image_prune::prune_images;
pub(super) use kept::{is_from_docker_cli, show_kept};
pub use volumes::guard::VolumeGuard;
pub(super) use volumes::stream::accept_volume_stream;

use super::{backends::manager::ManagerClient, networks::NetworkApi};
use crate::doctor::Doctor;
use std::sync::Arc;
use swarm_engine::Engine;
use swarm_host::membership::Membership;

#[derive(Clone)]
pub(crate) struct HostApi {
    pub engine: Engine,
    pub manager: ManagerClient,
    pub membership: Arc<dyn Membership>,
    pub networks: NetworkApi,
    pub doctor: Option<Arc<Doctor>>,
    pub(crate) info_cache: Arc<info::InfoCache>,
}
