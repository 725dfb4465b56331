//! The [`Executor`] for Docker Engine 20.10 (API 1.41) or newer.
//!
//! It reads the engine's responses as [`swarm_engine::models`]. Two of their properties matter:
//! - They reject unknown enum values, so an unreadable response is a transient error and never
//!   fails a task.
//! - They drop unknown fields, so `create_body` is tested field by field.

mod anonymous_volumes;
mod container_state;
mod create_body;
mod create_request;
mod data_mounts;
mod describe;
mod events;
mod first_start;
mod frozen_health;
mod image_settings;
mod image_volumes;
mod images;
mod local_data;
mod logs;
mod mounts;
mod networks;
mod probe;
mod quick_health;
mod restricted;
mod standalone;
mod stop_origin;
mod task_command;
mod writable_mounts;

pub use image_volumes::{LeftVolume, list_left_volumes};
pub use images::PullMetrics;
pub use mounts::files::TaskFiles;
pub use restricted::{check_containers, check_parents, recheck_binds};
pub use writable_mounts::{WritableMount, list_writable_mounts};

use super::{
    Container, ContainerConfig, ContainerEvent, ContainerId, Executor, ExecutorError,
    ExecutorFuture, ListedContainer, LocalData, LogChunks, ProbeOutcome, ProbedTask, TaskFile,
    job_standby::JobJournal,
    slot_volumes::find_slot_volume_targets,
    throttle::{LoadProbe, Throttle},
};
use crate::{images::Images, log_files::LogArchive, selinux::Selinux, task_sockets::TaskSockets};
use anonymous_volumes::may_remove_volumes;
use create_request::{create_from_image, is_name_taken};
use futures_util::{future::BoxFuture, stream::BoxStream};
use mounts::{
    bind_source::ensure_bind_source, owners::files_with_host_owners, socket_mounts::ApiSockets,
};
use networks::driver_check::EngineDriver;
use restricted::images::{ConfirmedImages, ImageSources, RestrictedImage};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::Duration,
};
use swarm_backend::Endpoint;
use swarm_dataplane::{Prefix, count_transit_connections};
use swarm_engine::{
    Connection, ContainerListing, Engine, EngineError, InvalidEngineAddress, Patience, Removal,
    models::{ContainerSummary, Mount},
};
use swarm_engine_settings::require_docker;
use swarm_host::task_labels::{LABEL_CREATOR, LABEL_NODE_ID, LABEL_TASK_ID, creator_text};
use swarm_network::{NetworkStatus, Networks, TaskIsolation, host_network::Ipv6Egress};
use swarm_protocol::{LogOptions, StartPriority, images::ImageName, proxy::RoutedTask};
use swarm_types::{
    MountType, NodeDescription, NodeId, TaskId, access::PlainVolumes, hooks::StopHook,
};
use tokio::{
    sync::{broadcast, watch},
    time::timeout,
};

/// Limits concurrent starts. A start mostly needs CPU time, so the limit is one more than the
/// number of cores, up to this value.
const CONCURRENT_STARTS_MAX: usize = 8;

/// Limits concurrent creations to half the number of cores, up to this value. A creation mostly
/// waits for the disk and for dockerd's locks. Concurrent ones finish together, and the cores would
/// be idle until then.
const CONCURRENT_CREATIONS_MAX: usize = 4;

/// Protects the engine from a burst of stops and removals.
const CONCURRENT_STOPS_MAX: usize = 32;

/// After this time the agent asks again whether another client has removed a container.
const REMOVAL_WAIT_MAX: Duration = Duration::from_secs(60);

/// A log reader that lags further inspects its container instead.
const NOTIFICATIONS_MAX: usize = 256;

pub struct DockerExecutor {
    engine: Engine,
    local_data: local_data::EngineData,
    images: images::ImagePuller,
    files: Option<TaskFiles>,
    pub task_sockets: Option<Arc<TaskSockets>>,
    create_throttle: Throttle,
    start_throttle: Throttle,
    stop_throttle: Throttle,
    /// Announces each attempted start or removal to the readers of followed logs.
    started_or_removed: broadcast::Sender<ContainerId>,
    log_limit: logs::limit::LogLimit,
    log_archive: Option<LogArchive>,
    driver: EngineDriver,
    api_sockets: ApiSockets,
    resolver_dir: PathBuf,
    selinux: Selinux,
    network_lock: tokio::sync::Mutex<()>,
    /// A creation holds it for reading, so that no volume expires between its choice and its mount.
    image_volume_lock: tokio::sync::RwLock<()>,
    live_restore: stop_origin::LiveRestore,
    job_journal: Option<JobJournal>,
    freeze_journal: Option<swarm_volumes::FreezeJournal>,
    disk_state: describe::DiskState,
    plugins: describe::ManagedPlugins,
    root_dir_tx: watch::Sender<Option<PathBuf>>,
    network_status_rx: OnceLock<watch::Receiver<NetworkStatus>>,
    network_prefix: OnceLock<Prefix>,
    egress: OnceLock<Ipv6Egress>,
    isolation: OnceLock<TaskIsolation>,
    confirmed_images: ConfirmedImages,
}

impl DockerExecutor {
    /// Like [`Self::new`], for `unix:///path` or `tcp://host:port`.
    pub fn connect(
        docker_host: &str,
        driver: &str,
        resolver_dir: &Path,
    ) -> Result<Self, InvalidEngineAddress> {
        Ok(Self::new(&Engine::at(docker_host)?, driver, resolver_dir))
    }

    /// `resolver_dir` receives the generated `resolv.conf` files.
    #[must_use]
    pub fn new(engine: &Engine, driver: &str, resolver_dir: &Path) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let load = LoadProbe::new(engine);
        // The engine continues a request that its client has given up, so a repetition only adds
        // load. No number of containers may keep the worker from listing them.
        let engine = engine
            .with_negotiation()
            .with_patience(Patience::UntilLost)
            .with_size_limit(usize::MAX);

        Self {
            local_data: local_data::EngineData::new(engine.clone()),
            engine,
            images: images::ImagePuller::default(),
            files: None,
            task_sockets: None,
            create_throttle: Throttle::new(
                cores.div_ceil(2).min(CONCURRENT_CREATIONS_MAX),
                Some(load.clone()),
            ),
            start_throttle: Throttle::new((cores + 1).min(CONCURRENT_STARTS_MAX), Some(load)),
            // A slow stop waits for its grace period.
            stop_throttle: Throttle::new(CONCURRENT_STOPS_MAX, None),
            started_or_removed: broadcast::Sender::new(NOTIFICATIONS_MAX),
            log_limit: logs::limit::LogLimit::new(driver),
            log_archive: None,
            driver: EngineDriver::new(driver),
            api_sockets: ApiSockets::default(),
            resolver_dir: resolver_dir.to_owned(),
            selinux: Selinux::of_host(),
            network_lock: tokio::sync::Mutex::default(),
            image_volume_lock: tokio::sync::RwLock::default(),
            live_restore: stop_origin::LiveRestore::default(),
            job_journal: None,
            freeze_journal: None,
            disk_state: describe::DiskState::default(),
            plugins: describe::ManagedPlugins::default(),
            root_dir_tx: watch::Sender::default(),
            network_status_rx: OnceLock::new(),
            network_prefix: OnceLock::new(),
            egress: OnceLock::new(),
            isolation: OnceLock::new(),
            confirmed_images: ConfirmedImages::default(),
        }
    }

    /// Sets the addresses on which the agent serves the API.
    #[must_use]
    pub fn with_api_sockets(self, endpoints: &[Endpoint]) -> Self {
        Self { api_sockets: ApiSockets::new(endpoints), ..self }
    }

    /// Sets the mount point for secrets and configs. Without one, the executor rejects tasks that
    /// use them.
    #[must_use]
    pub fn with_files(self, directory: PathBuf) -> Self {
        Self { files: Some(TaskFiles::new(directory)), ..self }
    }

    /// Without this directory, the executor rejects tasks with a service account.
    pub fn with_task_sockets(self, directory: PathBuf) -> Self {
        Self { task_sockets: Some(Arc::new(TaskSockets::new(directory))), ..self }
    }

    /// Lets the executor fetch images from other nodes. The file `confirmations` lists the images
    /// that restricted stacks have pulled.
    pub fn with_images(mut self, images: Option<Images>, confirmations: PathBuf) -> Self {
        self.confirmed_images = ConfirmedImages::load(confirmations);
        self.images.shared = images;
        self
    }

    /// Without an archive, the log of a task ends with its container.
    pub fn with_log_archive(self, archive: LogArchive) -> Self {
        Self { log_archive: Some(archive), ..self }
    }

    pub fn with_journals(self, jobs: JobJournal, freezes: swarm_volumes::FreezeJournal) -> Self {
        Self { job_journal: Some(jobs), freeze_journal: Some(freezes), ..self }
    }

    /// Subscribes to the status of the cluster networks, whose module is created after the
    /// executor. Only the first call has an effect.
    pub fn watch_networks(&self, networks: &Networks) {
        self.network_status_rx.get_or_init(|| networks.status());
        self.network_prefix.get_or_init(|| networks.prefix);
        self.egress.get_or_init(|| networks.egress.clone());
        self.isolation.get_or_init(|| networks.isolation.clone());
    }

    pub fn pull_metrics(&self) -> PullMetrics {
        self.images.metrics.clone()
    }

    fn image_sources(&self) -> ImageSources<'_> {
        ImageSources {
            engine: &self.engine,
            images: &self.images,
            confirmed_images: &self.confirmed_images,
        }
    }

    async fn file_mounts(&self, config: &ContainerConfig) -> Result<Vec<Mount>, ExecutorError> {
        match &self.files {
            _ if config.files.is_empty() => Ok(Vec::new()),
            Some(files) if self.engine.is_local() => {
                let owned = files_with_host_owners(&self.engine, config).await?;
                files.write(config.task_id, &owned).await
            }
            _ => Err(ExecutorError::Rejected(
                "secrets and configs need an engine on the agent's own host".into(),
            )),
        }
    }

    /// Creates a missing source on request, which Docker 20.10 cannot do. A remote engine has to
    /// check the paths itself.
    async fn ensure_bind_sources(&self, config: &ContainerConfig) -> Result<(), ExecutorError> {
        if !self.engine.is_local() {
            return Ok(());
        }

        for mount in config.spec.mounts.iter().filter(|mount| mount.kind == MountType::Bind) {
            ensure_bind_source(&self.engine, config, mount).await?;
        }
        Ok(())
    }

    /// Checks that this host can run the container, and creates its networks.
    async fn prepare_host(
        &self,
        config: &ContainerConfig,
    ) -> Result<(Connection, create_body::NetworkSetup), ExecutorError> {
        restricted::check_task(&self.engine, config).await?;
        self.ensure_bind_sources(config).await?;
        self.check_encrypted_networks(config).await?;

        let connection = self.engine.connect().await?;
        let setup = self.ensure_network_setup(config).await?;
        Ok((connection, setup))
    }

    async fn create_container(&self, config: &ContainerConfig) -> Result<Container, ExecutorError> {
        // This comes first, so that the checks of a restricted task cover these volumes.
        let _no_expiry = self.image_volume_lock.read().await;
        let mounted = Box::pin(self.complete_mounts(config)).await?;
        let config = &*mounted.config;
        let (connection, setup) = self.prepare_host(config).await?;
        let names = &setup.names;

        let mut body = create_body::create_body(config, &setup, connection.api)?;
        let labels = body.labels.get_or_insert_default();
        labels.insert(LABEL_CREATOR.to_owned(), creator_text(&self.driver.name, &config.name));
        labels.extend(mounted.labels);
        restricted::restrict_body(self.image_sources(), config, &mut body).await?;
        self.log_limit.apply(&self.engine, connection, &mut body).await?;

        if let Some(primary) = &config.primary {
            let inspected = self.engine.inspect_container(&primary.name).optional().await?;
            create_body::sidecar::join_primary(
                &mut body,
                config,
                primary,
                inspected,
                &self.resolver_dir,
            )?;
        }

        let mut files = self.file_mounts(config).await?;
        files.extend(mounts::service_account::socket_mount(self, config)?);
        if !files.is_empty() {
            body.host_config.get_or_insert_default().mounts.get_or_insert_default().extend(files);
        }

        let image = mounted.image.as_ref();
        match create_from_image(&self.engine, connection.api, &self.images, config, image, body)
            .await?
        {
            Ok(created) => {
                for warning in &created.warnings {
                    tracing::warn!(
                        task = %config.task_id,
                        %warning,
                        "the engine created a container with a warning"
                    );
                }

                let id = ContainerId::new(created.id);
                if connection.api < create_body::MULTI_NETWORK_CREATE_API
                    && config.network_count() > 1
                {
                    let inspected = self.engine.inspect_container(id.as_str()).optional().await?;
                    let vanished = || ExecutorError::Transient {
                        what: format!("the container {} vanished", config.name),
                        source: None,
                    };
                    let inspected = inspected.ok_or_else(vanished)?;
                    self.connect_remaining_networks(config, names, &inspected).await?;
                }

                let mounts =
                    config.spec.mounts.iter().map(|mount| (&*mount.source, &*mount.target));
                let slot_volume_targets = find_slot_volume_targets(&config.name, mounts);
                Ok(Container {
                    id,
                    phase: super::Phase::Created,
                    slot_volume_targets,
                    has_image_volume: false,
                })
            }
            Err(error) if is_name_taken(&error) => self.adopt(config, names, error).await,
            // The text alone could be the quote of an option.
            Err(error) if error.is_not_found() && error.to_string().contains("No such image") => {
                Err(ExecutorError::NoImage(error.to_string()))
            }
            Err(error) => Err(super::option_quotes::mark_creation(error.into(), config)),
        }
    }

    /// Handles a name conflict. The agent may have created the container and crashed before it
    /// recorded the id.
    async fn adopt(
        &self,
        config: &ContainerConfig,
        names: &[String],
        conflict: EngineError,
    ) -> Result<Container, ExecutorError> {
        let Some(present) = self.engine.inspect_container(&config.name).optional().await? else {
            let what = format!("a container called {} is being removed", config.name);
            return Err(ExecutorError::Transient { what, source: None });
        };
        if container_state::task_of(&present) != Some(config.task_id) {
            return Err(conflict.into());
        }

        let gone = || ExecutorError::Transient {
            what: format!("the old container {} is being removed", config.name),
            source: None,
        };
        self.connect_remaining_networks(config, names, &present).await?;
        let present =
            self.engine.inspect_container(&config.name).optional().await?.ok_or_else(gone)?;
        let container = container_state::container(&present).ok_or_else(gone)?;

        tracing::info!(task = %config.task_id, container = ?container.id, "adopted a container");
        Ok(container)
    }

    async fn list(
        &self,
        label: String,
        filter: impl Fn(&&ContainerSummary) -> bool,
    ) -> Result<Vec<ListedContainer>, ExecutorError> {
        let request = self.engine.list_containers(ContainerListing::All, &[("label", &label)]);
        let list = self.engine.unless_hanging(request.into_future()).await?;

        Ok(list.iter().filter(filter).filter_map(container_state::listed_container).collect())
    }

    fn notify_log_readers(&self, id: &ContainerId) {
        // An error means that no reader waits.
        let _ = self.started_or_removed.send(id.clone());
    }
}

impl Executor for DockerExecutor {
    fn describe(&self) -> ExecutorFuture<'_, NodeDescription> {
        Box::pin(async {
            let info = self.engine.system_info().json().await?;
            require_docker(&info)?;

            let info = swarm_engine::decode_system_info(&info)?;
            self.live_restore.record(info.live_restore_enabled == Some(true));
            if self.engine.is_local() {
                self.root_dir_tx.send_replace(info.docker_root_dir.as_ref().map(PathBuf::from));
            }

            let devices =
                if self.engine.is_local() { describe::devices(&info).await } else { Vec::new() };
            let disk_full = self.engine.is_local() && self.disk_state.observe(&info).await;
            let plugins = self.plugins.observe(&self.engine).await;

            let mut description = describe::description(info, &plugins);
            description.engine.disk_full = disk_full;
            Ok(NodeDescription { devices, ..description })
        })
    }

    fn ping_engine(&self, time_limit: Duration) -> ExecutorFuture<'_, ()> {
        Box::pin(async move { Ok(self.engine.ping(time_limit).await?) })
    }

    fn watch_process(&self, container: &str, pid: i64) -> Option<BoxFuture<'static, ()>> {
        super::process_exit::watch_process(container, pid)
            .inspect_err(|error| tracing::debug!(%error, pid, "cannot watch a process"))
            .ok()
    }

    fn watch_listeners(
        &self,
        process: super::WatchedProcess,
    ) -> BoxStream<'static, super::ListeningSockets> {
        let fault = self.engine.observe_config().fault;
        let sees_engine = !matches!(fault, Some(swarm_engine_settings::ConfigError::NoProcess));
        super::sockets::watch_listeners(process, sees_engine)
    }

    fn check_network_driver(&self, force: bool) -> ExecutorFuture<'_, ()> {
        Box::pin(self.driver.verify(&self.engine, force))
    }

    fn boot_id(&self) -> Option<String> {
        if self.engine.is_local() { super::boot::current_boot() } else { None }
    }

    fn has_live_restore(&self) -> bool {
        self.live_restore.is_on()
    }

    fn ensure_image<'a>(
        &'a self,
        config: &'a ContainerConfig,
    ) -> ExecutorFuture<'a, Option<super::PullFailure>> {
        match &config.restriction {
            Some(restriction) => Box::pin(async move {
                RestrictedImage::new(self.image_sources(), config, restriction)?.ensure().await
            }),
            None => Box::pin(self.images.ensure(&self.engine, config)),
        }
    }

    fn image_progress(&self, config: &ContainerConfig) -> Option<String> {
        self.images.shared.as_ref()?.progress(&ImageName::parse(&config.spec.image)?)
    }

    fn local_data(&self) -> &dyn LocalData {
        &self.local_data
    }

    fn check_host<'a>(&'a self, config: &'a ContainerConfig) -> ExecutorFuture<'a, ()> {
        Box::pin(async move {
            let mut without_volumes = config.clone();
            without_volumes.spec.mounts.retain(|mount| mount.kind != MountType::Volume);
            let (connection, setup) = self
                .prepare_host(&without_volumes)
                .await
                .map_err(|error| self.driver.detect_fault(error))?;

            create_body::create_body(config, &setup, connection.api).map(drop)
        })
    }

    fn create<'a>(&'a self, config: &'a ContainerConfig) -> ExecutorFuture<'a, Container> {
        Box::pin(self.create_throttle.run(config.start_priority, async {
            self.create_container(config).await.map_err(|error| self.driver.detect_fault(error))
        }))
    }

    fn ensure_task_socket(&self, config: &ContainerConfig) -> Result<(), ExecutorError> {
        mounts::service_account::socket_mount(self, config).map(drop)
    }

    fn start<'a>(
        &'a self,
        task: TaskId,
        id: &'a ContainerId,
        priority: StartPriority,
    ) -> ExecutorFuture<'a, ()> {
        Box::pin(self.start_throttle.run(priority, async move {
            // Without an engine, the start takes no permit and reveals no files.
            self.engine.connect().await?;
            let _permit =
                restricted::networks::permit_start(&self.engine, self.isolation.get(), task, id)
                    .await?;

            let start = self.engine.start_container(id.as_str()).into_future();
            let started = self.start_with_files(task, id, start).await?;

            self.notify_log_readers(id);
            started.map_err(|error| self.driver.detect_fault(error.into()))
        }))
    }

    fn run_hook<'a>(
        &'a self,
        id: &'a ContainerId,
        plain_volumes: &'a PlainVolumes,
        hook: &'a StopHook,
    ) -> ExecutorFuture<'a, i64> {
        Box::pin(task_command::run_hook(&self.engine, id, plain_volumes, hook))
    }

    fn probe<'a>(&'a self, task: &'a ProbedTask) -> BoxStream<'a, ProbeOutcome> {
        probe::attempts(&self.engine, self.freeze_journal.as_ref(), task)
    }

    fn count_proxy_connections<'a>(
        &'a self,
        &RoutedTask { network, address, .. }: &'a RoutedTask,
    ) -> ExecutorFuture<'a, usize> {
        Box::pin(async move {
            let Some(&prefix) = self.network_prefix.get() else { return Ok(0) };
            let count = swarm_host::blocking::run_blocking(move || {
                count_transit_connections(prefix, network.as_str(), address)
            })
            .await;
            count.map_err(|error| ExecutorError::Transient {
                what: swarm_types::error_chain::chain(&error),
                source: None,
            })
        })
    }

    fn stop<'a>(&'a self, id: &'a ContainerId, grace: Duration) -> ExecutorFuture<'a, ()> {
        Box::pin(self.stop_throttle.run(StartPriority::First, async move {
            Ok(self.engine.stop_container(id.as_str(), grace).if_present().await?)
        }))
    }

    fn stop_sidecar<'a>(&'a self, id: &'a ContainerId, grace: Duration) -> ExecutorFuture<'a, ()> {
        Box::pin(super::port_handover::stop_with_held_ports(id, self.stop(id, grace)))
    }

    fn observe_stop_grace<'a>(&'a self, id: &'a ContainerId) -> ExecutorFuture<'a, Duration> {
        Box::pin(async move {
            let inspected = self.engine.inspect_container(id.as_str()).optional().await?;
            Ok(inspected.as_ref().map(container_state::stop_grace).unwrap_or_default())
        })
    }

    fn remove<'a>(&'a self, id: &'a ContainerId) -> ExecutorFuture<'a, ()> {
        Box::pin(self.stop_throttle.run(StartPriority::First, async move {
            // Without an engine, the log could not be kept.
            self.engine.connect().await?;
            if let Some(archive) = &self.log_archive {
                logs::stored::keep(&self.engine, id, archive).await;
            }

            let has_slot_data = image_volumes::record_removal(&self.engine, id).await;
            let anonymous_volumes =
                !has_slot_data && may_remove_volumes(&self.engine, &self.local_data, id).await;
            let removal = Removal { force: true, anonymous_volumes };
            let remove = || self.engine.remove_container(id.as_str(), removal).if_present();
            let mut removed = remove().await;

            // Another client is removing the container. A second request reveals whether that
            // succeeded.
            if removed.as_ref().is_err_and(|error| error.status() == Some(409)) {
                until_removed(&self.engine, id).await;
                removed = remove().await;
            }

            self.notify_log_readers(id);
            Ok(removed?)
        }))
    }

    fn has_files(&self, task: TaskId) -> ExecutorFuture<'_, bool> {
        Box::pin(async move {
            match &self.files {
                Some(files) => files.has(task).await,
                None => Ok(true), // Tasks with files are rejected.
            }
        })
    }

    fn write_files<'a>(&'a self, config: &'a ContainerConfig) -> ExecutorFuture<'a, ()> {
        Box::pin(async move {
            let Some(directory) = &self.files else { return Ok(()) };

            let owned = files_with_host_owners(&self.engine, config).await?;
            directory.restore(config.task_id, &owned).await
        })
    }

    fn reload_files<'a>(
        &'a self,
        task: TaskId,
        files: &'a [TaskFile],
        signal: Option<(&'a ContainerId, &'a str)>,
    ) -> ExecutorFuture<'a, ()> {
        Box::pin(async move {
            let Some(directory) = &self.files else { return Ok(()) };

            let has_changed = directory.overwrite(task, files).await?;
            if has_changed && let Some((id, signal)) = signal {
                self.engine.kill_container(id.as_str(), signal).if_present().await?;
                tracing::info!(%task, signal, "reloaded the secrets and configs of a task");
            }

            directory.confirm_signal(task).await
        })
    }

    fn remove_files(&self, task: TaskId) -> ExecutorFuture<'_, ()> {
        Box::pin(async move {
            if let Some(files) = &self.files {
                files.remove(task).await?;
            }
            mounts::service_account::remove_sockets(self, |sockets| sockets.remove(task))
        })
    }

    fn remove_stale_files<'a>(&'a self, tasks: &'a BTreeSet<TaskId>) -> ExecutorFuture<'a, ()> {
        Box::pin(async move {
            if let Some(files) = &self.files {
                files.retain(tasks).await?;
            }
            mounts::service_account::remove_sockets(self, |sockets| sockets.retain(tasks))
        })
    }

    fn remove_all_files(&self) -> ExecutorFuture<'_, ()> {
        Box::pin(async move {
            if let Some(files) = &self.files {
                files.clear().await?;
            }
            mounts::service_account::remove_sockets(self, TaskSockets::clear)
        })
    }

    fn watch_jobs(&self, tasks: Vec<TaskId>) {
        if let Some(journal) = &self.job_journal {
            journal.set_open_jobs(tasks);
        }
    }

    fn inspect<'a>(&'a self, id: &'a ContainerId) -> ExecutorFuture<'a, Option<Container>> {
        Box::pin(async move {
            let inspected = self.engine.inspect_container(id.as_str()).optional().await?;
            let Some(mut inspected) = inspected else { return Ok(None) };

            frozen_health::discount_checks(self.freeze_journal.as_ref(), &mut inspected).await?;
            networks::node_local::ensure_mesh_replies(&inspected).await;
            let Some(mut container) = self.api_sockets.container_with_health(&inspected) else {
                return Ok(None);
            };
            mounts::service_account::restore_socket(self, &inspected, &mut container).await?;
            container.has_image_volume = image_volumes::record_run(&self.engine, &inspected).await;

            if let super::Phase::Exited(exit) = &mut container.phase {
                exit.stopped_by =
                    stop_origin::observe_stop_origin(&self.engine, &self.live_restore, &inspected)
                        .await?;

                // The standby saw the job complete by itself while the agent was down.
                if exit.stopped_by.is_some()
                    && let Some(journal) = &self.job_journal
                    && journal.has_completed(id).await?
                {
                    exit.stopped_by = None;
                }
            }

            self.check_files(&inspected, container).map(Some)
        })
    }

    fn logs<'a>(
        &'a self,
        id: &'a ContainerId,
        options: &'a LogOptions,
    ) -> ExecutorFuture<'a, LogChunks> {
        Box::pin(async move {
            if options.follow {
                logs::until_started(&self.engine, &self.started_or_removed, id).await?;
            }

            logs::stored::open(&self.engine, id, options).await
        })
    }

    fn list_logs(&self, node: NodeId) -> ExecutorFuture<'_, Vec<swarm_protocol::logs::KeptLog>> {
        Box::pin(logs::stored::list(&self.engine, node))
    }

    fn find(&self, task: TaskId) -> ExecutorFuture<'_, Option<Container>> {
        Box::pin(async move {
            match self.list(format!("{LABEL_TASK_ID}={task}"), |_| true).await?.first() {
                Some(listed) => self.inspect(&listed.id).await,
                None => Ok(None),
            }
        })
    }

    fn list_containers(&self, node: NodeId) -> ExecutorFuture<'_, Vec<ListedContainer>> {
        Box::pin(self.list(format!("{LABEL_NODE_ID}={node}"), |_| true))
    }

    fn list_former_containers(
        &self,
        current: Option<NodeId>,
    ) -> ExecutorFuture<'_, Vec<ListedContainer>> {
        Box::pin(self.list(LABEL_CREATOR.to_owned(), move |summary| {
            container_state::is_of_former_node(summary, &self.driver.name, current)
        }))
    }

    fn events(&self, node: NodeId) -> BoxStream<'_, Result<ContainerEvent, ExecutorError>> {
        events::follow_containers(&self.engine, node)
    }
}

/// Waits with a timeout, because the engine does not report every failed removal.
async fn until_removed(engine: &Engine, id: &ContainerId) {
    let _ = timeout(REMOVAL_WAIT_MAX, engine.wait_container(id.as_str(), "removed")).await;
}

#[cfg(test)]
mod tests;
