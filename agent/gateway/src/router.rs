//! Finds the row of each request in the route table, and calls its handler.

use super::{
    backends::{engine::PassThrough as _, manager::ManagerClient, nodes::NodeClient},
    cluster::{ClusterSocket, CreationTimes, LastSurvey, NodeApi, Nodes},
    containers::ContainerApi,
    host::{
        HostApi, ImagePinning, VolumeGuard, accept_volume_stream, build_image, is_from_docker_cli,
        prune_images, show_kept,
    },
    http::{
        body,
        connection::serve_connection,
        reply::{self, Body, relay},
        status::{self, ApiError},
        target::Target,
        version,
    },
    networks::NetworkApi,
    remote::{Delivery, NamedRequest, RemoteAccess},
    routes::{Handler, Route, Socket},
};
use crate::{doctor::Doctor, listener::Listener};
use http::{Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use std::{path::PathBuf, sync::Arc};
use swarm_backend::ByteStream;
use swarm_engine::{Engine, EngineInfo, Patience};
use swarm_host::membership::Membership;
use swarm_network::Networks;
use swarm_protocol::Caller;
use swarm_tasks::{executor::docker::TaskFiles, images::Images, volumes::Volumes};
use swarm_types::{ApiVersion, LocalNodeState};
use tokio::sync::{Mutex, mpsc};
use tokio_util::sync::CancellationToken;

const IN_PROCESS_BUFFER_BYTES: usize = 64 << 10;

/// The parts of the agent that some handlers use. Without one, its requests pass to the engine or
/// fail.
#[derive(Default)]
pub struct NodeServices {
    pub networks: Option<Networks>,
    pub doctor: Option<Arc<Doctor>>,
    pub images: Option<Images>,
    pub task_files: Option<TaskFiles>,
    pub volumes: Option<Volumes>,
    pub volume_guard: VolumeGuard,
}

pub struct Gateway {
    engine: Engine,
    manager: ManagerClient,
    nodes: NodeClient,
    networks: NetworkApi,
    containers: ContainerApi,
    host: HostApi,
    pinning: ImagePinning,
    node: NodeApi,
    volumes: Option<Volumes>,
    volume_guard: VolumeGuard,
    creation_times: CreationTimes,
    placement_lock: Mutex<Option<LastSurvey>>,
}

/// A request without its headers and its body.
#[derive(Clone, Copy)]
struct Call<'a> {
    socket: Socket,
    caller: &'a Caller,
    route: &'static Route,
    target: &'a Target,
    /// The value of the parameter in the path.
    name: &'a str,
}

impl Gateway {
    #[must_use]
    pub fn new(
        engine: &Engine,
        membership: Arc<dyn Membership>,
        manager_socket: PathBuf,
        services: NodeServices,
    ) -> Arc<Self> {
        let NodeServices { networks, doctor, images, task_files, volumes, volume_guard } = services;
        let engine = engine.with_patience(Patience::Unlimited);
        let manager = ManagerClient::new(manager_socket, membership.clone());
        let networks = NetworkApi {
            engine: engine.clone(),
            manager: manager.clone(),
            membership: membership.clone(),
            networks,
        };

        Arc::new(Self {
            nodes: NodeClient::new(manager.endpoint().clone(), membership.clone()),
            containers: ContainerApi {
                engine: engine.clone(),
                networks: networks.clone(),
                task_files,
            },
            node: NodeApi { engine: engine.clone(), images: images.clone() },
            pinning: ImagePinning {
                engine: engine.clone(),
                manager: manager.clone(),
                membership: membership.clone(),
                images,
            },
            host: HostApi {
                engine: engine.clone(),
                manager: manager.clone(),
                membership,
                networks: networks.clone(),
                doctor,
                info_cache: Arc::default(),
            },
            creation_times: CreationTimes::default(),
            placement_lock: Mutex::default(),
            volumes,
            volume_guard,
            engine,
            manager,
            networks,
        })
    }

    /// Serves until `stop` is cancelled, then gives open requests a grace period.
    pub async fn serve(
        self: Arc<Self>,
        listener: Listener,
        socket: Socket,
        stop: CancellationToken,
    ) {
        let closing = stop.clone();
        let serve_client = move |stream: Box<dyn ByteStream>, caller: Caller| {
            let caller = caller.on_connection(rand::random());
            self.clone().serve_stream(stream, socket, caller, closing.clone())
        };

        listener.serve(serve_client, stop).await;
    }

    /// Serves the streams that managers open to this node, until `stop` is cancelled.
    pub async fn serve_node_streams(
        self: Arc<Self>,
        mut streams_rx: mpsc::Receiver<Box<dyn ByteStream>>,
        stop: CancellationToken,
    ) {
        while let Some(stream) = stop.run_until_cancelled(streams_rx.recv()).await.flatten() {
            tokio::spawn(self.clone().serve_stream(
                stream,
                Socket::NodeStream,
                Caller::new("the agent of a manager"),
                stop.clone(),
            ));
        }
    }

    async fn serve_stream(
        self: Arc<Self>,
        stream: Box<dyn ByteStream>,
        socket: Socket,
        caller: Caller,
        stop: CancellationToken,
    ) {
        serve_connection(stream, |request| self.handle(request, socket, &caller), stop).await;
    }

    async fn handle(
        self: &Arc<Self>,
        request: Request<Incoming>,
        socket: Socket,
        caller: &Caller,
    ) -> Response<Body> {
        let mut response = self
            .dispatch(request, socket, caller)
            .await
            .unwrap_or_else(|error| reply::error(error.status, &error.message));

        EngineInfo::limit_offered_version(response.headers_mut());
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            self.engine.monitor().last_info().add_default_headers(response.headers_mut());
        }

        response
    }

    async fn dispatch(
        self: &Arc<Self>,
        request: Request<Incoming>,
        socket: Socket,
        caller: &Caller,
    ) -> Result<Response<Body>, ApiError> {
        let target = &match Target::of(&request, version::OLDEST) {
            Ok(target) => target,
            // The manager has offered this version, because its engine is older than this one.
            Err(_) if socket == Socket::NodeStream => Target::of(&request, ApiVersion::new(1, 0))?,
            // Only these requests wait for a probe, so that cluster requests work while the engine
            // hangs.
            Err(_) => {
                let engine = self.engine.monitor().info_or_last().await;
                Target::of(&request, engine.versions.oldest().min(version::OLDEST))?
            }
        };

        let method = request.method().clone();
        let (route, name) = Route::find(socket, &method, &target.path);
        let call = Call { socket, caller, route, target, name };

        if socket == Socket::Cluster && route.handler != Handler::Ping {
            self.manager.require_manager()?;
        }

        // These futures are large, and hyper moves its future several times for each request.
        let result = match socket {
            _ if route.remote_sockets.contains(&socket) => {
                Box::pin(self.run_on_any_node(request, call)).await
            }
            Socket::NodeStream => {
                Box::pin(self.engine.unless_hanging(Box::pin(self.run(request, call)))).await
            }
            Socket::Host | Socket::Cluster => Box::pin(self.run(request, call)).await,
        };

        result.inspect_err(|ApiError { status, message }| {
            tracing::debug!(
                %method,
                path = target.path,
                caller = caller.name(),
                %status,
                message,
                "a request failed"
            );
        })
    }

    async fn run_on_any_node(
        self: &Arc<Self>,
        request: Request<Incoming>,
        call: Call<'_>,
    ) -> Result<Response<Body>, ApiError> {
        let Call { route, target, name, .. } = call;
        if route.handler == Handler::RenameUniquely {
            self.cluster(call).check_new_name(target).await?;
        }

        let named = NamedRequest { request, target, name, suffix: route.suffix() };
        let delivery = if route.path.starts_with("/exec/") {
            self.remote(call).deliver_to_exec(named).await?
        } else {
            self.remote(call).deliver_to_container(named, route.operation).await?
        };

        let response = match delivery {
            Delivery::Response(response) => response,
            Delivery::ThisHost(request, target) => {
                let name = route.match_path(&target.path).unwrap_or(name);
                let local_call = Call { target: &target, name, ..call };
                Box::pin(self.run(*request, local_call)).await?
            }
        };

        if route.handler == Handler::InspectWithNode {
            self.cluster(call).add_node(response, target).await
        } else {
            Ok(response)
        }
    }

    async fn run(
        self: &Arc<Self>,
        request: Request<Incoming>,
        call: Call<'_>,
    ) -> Result<Response<Body>, ApiError> {
        let may_keep_objects = matches!(call.route.path, "/volumes/prune" | "/images/prune");
        let shows_kept = may_keep_objects && is_from_docker_cli(&request);

        let response = self.call_handler(request, call).await?;
        if shows_kept { show_kept(response).await } else { Ok(response) }
    }

    async fn call_handler(
        self: &Arc<Self>,
        request: Request<Incoming>,
        call: Call<'_>,
    ) -> Result<Response<Body>, ApiError> {
        let Call { socket, caller, route, target, name } = call;
        let Self {
            engine, manager, networks, containers, host, pinning, node, creation_times, ..
        } = &**self;

        match route.handler {
            Handler::Engine | Handler::RenameUniquely => engine.forward(request, target).await,
            Handler::Manager => manager.forward(request, target, caller).await,
            Handler::Reject => Err(rejection(socket, request.method(), target)),
            Handler::Ping => Ok(host.ping(request.method() == Method::HEAD).await),
            Handler::Version => host.version(target).await,
            Handler::Info => host.info(request, target).await,
            Handler::Doctor => host.doctor(&target.query, caller).await,
            Handler::Events => host.events(request, target, Some(caller)).await,
            Handler::EngineEvents => host.events(request, target, None).await,
            Handler::Init => host.init(request).await,
            Handler::Join => host.join(request).await,
            Handler::Restore => host.restore(request, &target.query).await,
            Handler::RestoreFromTarget => host.restore_from_target(request, &target.query).await,
            Handler::Reconnect => host.reconnect(request).await,
            Handler::Leave => host.leave(&target.query).await,
            Handler::Unlock => host.unlock(request).await,
            Handler::Distribution => {
                pinning.distribution(request, target, name, socket == Socket::NodeStream).await
            }
            Handler::Build => {
                manager.require_manager()?;
                build_image(node.images.clone(), request, target).await
            }
            Handler::UpdateService => pinning.update_service(request, target, caller).await,
            Handler::ListNetworks => {
                networks.list(&target.at("/networks").with_query(&target.query), caller).await
            }
            Handler::Network => networks.inspect_or_remove(request, target, caller).await,
            Handler::CreateNetwork => {
                networks.create(body::read(request.into_body()).await?, target, caller).await
            }
            Handler::PruneNetworks => networks.prune(target, caller).await,
            Handler::Connect => networks.connect(request, target, name).await,
            Handler::Disconnect => networks.disconnect(request, target, name).await,
            Handler::CreateContainer => networks.create_container(request, target).await,
            Handler::ListContainers => containers.list(target).await.map(relay),
            Handler::InspectContainer | Handler::InspectWithNode => {
                containers.inspect(target).await.map(relay)
            }
            Handler::StartContainer => containers.start(request, target, name).await,
            Handler::CopyFiles => containers.copy_files(request, target, name).await,
            Handler::Commit => containers.commit(request, target).await,
            Handler::DiskUsage => containers.disk_usage(target).await.map(relay),
            Handler::ListContainersWithTimes => {
                creation_times.add_to(engine, containers.list(target)).await
            }
            Handler::DiskUsageWithTimes => {
                creation_times.add_to(engine, containers.disk_usage(target)).await
            }
            Handler::Survey => node.survey(request).await,
            Handler::FetchImage => node.fetch_image(request).await,
            Handler::PruneImages => match &node.images {
                Some(images) if self.is_member() => prune_images(engine, images, target).await,
                _ => engine.forward(request, target).await,
            },
            Handler::VolumeStream => {
                let volumes = self.volumes.clone().ok_or_else(status::page_not_found)?;
                Ok(accept_volume_stream(volumes, request))
            }
            Handler::RemoveLocalVolume => {
                self.volume_guard.remove(engine, request, target, name).await
            }
            Handler::PruneVolumes => {
                self.volume_guard.prune(engine, request, target, self.is_member()).await
            }
            Handler::Merge(merged) => {
                self.cluster(call)
                    .serve_merged(merged, &request.into_parts().0.method, target)
                    .await
            }
            Handler::EventsOfAllNodes => self.cluster(call).nodes.events(target).await,
            Handler::NetworkOfAllNodes => self.cluster(call).inspect_network(request, target).await,
            Handler::CreateOverlayNetwork => {
                self.cluster(call).create_network(request, target).await
            }
            Handler::ConnectOnAnyNode => self.cluster(call).connect(request, target).await,
            Handler::PlaceContainer => self.cluster(call).create_container(request, target).await,
            Handler::CreateVolume => self.cluster(call).create_volume(request, target).await,
            Handler::RemoveVolume => self.cluster(call).remove_volume(name, target).await,
        }
    }

    /// Includes a node that is locked, or that has lost its managers.
    fn is_member(&self) -> bool {
        self.host.membership.view().state != LocalNodeState::Inactive
    }

    fn remote<'a>(&'a self, Call { socket, caller, .. }: Call<'a>) -> RemoteAccess<'a> {
        let Self { containers, nodes, host, .. } = self;
        RemoteAccess {
            containers,
            nodes,
            membership: &*host.membership,
            caller,
            is_cluster_socket: socket == Socket::Cluster,
        }
    }

    fn cluster<'a>(self: &'a Arc<Self>, call: Call<'a>) -> ClusterSocket<'a> {
        let gateway = self.clone();
        let caller = call.caller.clone();
        let connect_in_process = Arc::new(move |socket| {
            let (client, server) = tokio::io::duplex(IN_PROCESS_BUFFER_BYTES);
            tokio::spawn(gateway.clone().serve_stream(
                Box::new(server),
                socket,
                caller.clone(),
                CancellationToken::new(),
            ));
            Box::new(client) as Box<dyn ByteStream>
        });

        let Self { engine, networks, placement_lock, .. } = &**self;
        let nodes = Nodes { client: self.nodes.clone(), connect_in_process };
        ClusterSocket {
            nodes,
            remote: self.remote(call),
            engine,
            networks,
            images: self.node.images.as_ref(),
            placement_lock,
        }
    }
}

fn rejection(socket: Socket, method: &Method, target: &Target) -> ApiError {
    match socket {
        Socket::Host => status::page_not_found(),
        Socket::Cluster => {
            let message = format!(
                "{method} {} is not supported on the cluster socket; use the socket of a node",
                target.path
            );
            ApiError::new(StatusCode::NOT_IMPLEMENTED, message)
        }
        Socket::NodeStream => ApiError::new(
            StatusCode::FORBIDDEN,
            "this node does not serve the request to other nodes",
        ),
    }
}
