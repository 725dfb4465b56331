use super::{
    archive::{ArchiveWriter, ImageDescription, digest_of},
    backup_source_id,
    save::{find_worker_tags, is_unchanged, select_images, write_archive},
    selection::ImageOrigin,
};
use crate::{events::EventLog, relay::Nodes, streams::NodeStreams};
use futures_util::future::BoxFuture;
use serde_json::json;
use std::{
    future::ready,
    ops::Range,
    sync::{Arc, OnceLock, atomic::AtomicU64},
};
use swarm_protocol::{
    images::*,
    node_stream::{CallDelivery, StreamCall},
    volumes::VolumeError,
};
use swarm_state::{
    BackupSettings, BackupSnapshot, BackupSource, BackupSubject, Batch, Change, Node, Object,
    SavedImage, State,
};
use swarm_store::{sessions::OwnSessions, testing::LocalLog};
use swarm_types::{Actor, BackupSourceId, NodeId, Platform, Role, Timestamp, backups::BackupKey};

const LAYER: &str = "the files of a layer";
const NOW: Timestamp = Timestamp::from_nanos(7);

fn node(number: u8) -> NodeId {
    NodeId::from_random([number; 16])
}

fn config() -> String {
    json!({"rootfs": {"diff_ids": [digest_of(LAYER)]}}).to_string()
}

fn pinned() -> String {
    format!("shop@{}", digest_of(&config()))
}

/// Each of these nodes has the same image under every name, and sends this text for its layer. It
/// has pulled `nginx`.
struct FakeNodes(Vec<(u8, &'static str)>, OnceLock<NodeStreams>);

impl OwnSessions for FakeNodes {
    fn request_stream(
        &self,
        called: NodeId,
        StreamCall { id, image, .. }: StreamCall,
    ) -> CallDelivery {
        let part = match image.unwrap().part {
            ImagePart::Manifest => {
                json!(ImageManifest { config: config(), layer_sizes: vec![LAYER.len() as u64] })
                    .to_string()
            }
            ImagePart::Layer { .. } => {
                self.0.iter().find(|(number, _)| node(*number) == called).unwrap().1.to_owned()
            }
        };
        self.1.get().unwrap().accept(called, id, format!("D{part}").into());
        CallDelivery::Sent
    }

    fn find_image<'a>(
        &'a self,
        ImageSearchRequest { query, nodes, .. }: &'a ImageSearchRequest,
    ) -> BoxFuture<'a, ImageSearch> {
        let is_in_registry = query.name.repository() == "nginx";
        let has_name = is_in_registry || query.name.digest().is_none();
        let copy = ImageCopy {
            platform: Platform::default(),
            has_name,
            is_in_registry,
            created_at: NOW,
            tagged_at: NOW,
            manifest_digest: None,
            exposed_ports: None,
        };
        let source = |node| ImageSource {
            node,
            hostname: String::new(),
            copy: copy.clone(),
            is_trusted: true,
        };
        let sources = self.0.iter().map(|(number, _)| source(node(*number))).collect();
        Box::pin(ready(ImageSearch {
            sources,
            response_count: nodes.len(),
            ..ImageSearch::default()
        }))
    }
}

/// Node 1 is a manager, and node 2 a worker. Each image has a service.
fn cluster(images: &[&str], holders: &[(u8, &'static str)], objects: Vec<Object>) -> NodeStreams {
    let nodes = [(1, Role::Manager), (2, Role::Worker)]
        .map(|(n, role)| Node { role, ..swarm_fixtures::ready_node(node(n), "host", NOW) });
    let mut changes = Vec::from_iter(
        objects.into_iter().chain(nodes.map(|node| Object::Node(node.into()))).map(Change::create),
    );
    for image in images {
        let spec = serde_json::from_value(
            json!({"Name": image, "TaskTemplate": {"ContainerSpec": {"Image": image}}}),
        )
        .unwrap();
        changes.extend(
            swarm_planner::commands::new_service(spec, NOW, &mut rand::random::<[u8; 16]>).1,
        );
    }
    let mut state = State::default();
    state
        .apply(1, vec![Batch { by: Actor::Operator, guards: vec![], changes }])
        .results
        .remove(0)
        .unwrap();
    let (store, ..) = LocalLog::store(state);
    let sessions = Arc::new(FakeNodes(holders.to_vec(), OnceLock::new()));
    let nodes = Nodes::of_single_manager(&store, Arc::clone(&sessions) as Arc<_>);
    sessions.1.get_or_init(|| NodeStreams::new(store, nodes, EventLog::default())).clone()
}

async fn save(streams: &NodeStreams) -> Result<(Vec<SavedImage>, Vec<u8>), VolumeError> {
    let state = streams.store.state();
    let mut images = select_images(streams, &state).await?;
    loop {
        let (chunks_tx, mut chunks_rx) = tokio::sync::mpsc::channel(100);
        if let Some(saved) =
            write_archive(streams, &mut images, ArchiveWriter::new(chunks_tx, &AtomicU64::new(0)))
                .await?
        {
            return Ok((
                saved,
                std::iter::from_fn(|| chunks_rx.try_recv().ok()).flatten().collect(),
            ));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_archive_has_the_images_without_a_registry_and_each_layer_once() {
    let [pulled, shared] =
        ["nginx", "redis"].map(|name| format!("{name}@{}", digest_of("a manifest")));
    let (saved, archive) =
        save(&cluster(&[&pinned(), "blog", "nginx", &pulled, &shared], &[(1, LAYER)], vec![]))
            .await
            .unwrap();
    assert_eq!(
        Vec::from_iter(saved.iter().map(|image| image.name.clone())),
        ["blog:latest".to_owned(), pinned()]
    );
    let read = |range: &Range<u64>| {
        &archive[usize::try_from(range.start).unwrap()..usize::try_from(range.end).unwrap()]
    };
    for image in saved {
        let description: ImageDescription =
            serde_json::from_slice(read(&image.description)).unwrap();
        assert_eq!(
            (read(&description.layers[0].1), description.config),
            (LAYER.as_bytes(), config())
        );
    }
    let mut archive = tar::Archive::new(&archive[..]);
    assert_eq!(
        archive
            .entries()
            .unwrap()
            .map(Result::unwrap)
            .filter(|entry| entry.path_bytes().ends_with(b".tar"))
            .count(),
        1
    );
}

#[tokio::test(start_paused = true)]
async fn a_wrong_layer_comes_from_another_node_or_fails_the_backup() {
    for wrong in ["the files", "the files of a LAYER", "the files of a layer, and more"] {
        assert_eq!(
            save(&cluster(&[&pinned()], &[(1, wrong), (2, LAYER)], vec![])).await.unwrap().0.len(),
            1
        );
        // The tag of a worker does not count.
        let error = save(&cluster(&["blog"], &[(1, wrong), (2, LAYER)], vec![]))
            .await
            .unwrap_err()
            .to_string();
        assert!(
            error.starts_with("could not read the image blog:latest from node host: layer sha256:"),
            "{error}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn empty_nodes_get_the_saved_image_and_do_not_push_it_out() {
    let settings = BackupSettings {
        version: Default::default(),
        target: Default::default(),
        key: BackupKey::from_random([1; 32]),
        schedule: String::new(),
        timezone: String::new(),
        retention: Default::default(),
        min_age: Default::default(),
        enabled_at: None,
        ownership: Default::default(),
        deletion_effect: None,
    };
    let source = BackupSource {
        snapshots: vec![BackupSnapshot::default()],
        images: vec![SavedImage { name: pinned(), ..SavedImage::default() }],
        ..BackupSource::new(BackupSourceId::from_random([1; 16]), BackupSubject::Images, NOW)
    };
    let streams = cluster(
        &[&pinned()],
        &[],
        vec![Object::BackupSettings(settings.into()), Object::BackupSource(source.into())],
    );
    let state = streams.store.state();
    assert!(matches!(
        select_images(&streams, &state).await.unwrap()[0].origins[0],
        ImageOrigin::Backup(..)
    ));

    let name = ImageName::parse(&pinned()).unwrap();
    let offer = streams
        .find_image(node(1), FindImageRequest::new(&name, SearchKind::ForTask))
        .await
        .unwrap()
        .sources
        .remove(0);
    assert_eq!((offer.node, offer.is_trusted), (backup_source_id(), false));
    let fetch = FetchImageRequest {
        source: offer.node,
        name,
        grant: None,
        part: ImagePart::Manifest,
        service: None,
    };
    assert!(
        streams
            .fetch_image(node(2), fetch)
            .await
            .unwrap_err()
            .message
            .starts_with("no task of this node has the image")
    );
}

#[tokio::test(start_paused = true)]
async fn only_a_new_or_removed_image_or_a_moved_tag_needs_a_new_archive() {
    let streams = cluster(
        &[&pinned(), "blog", &format!("redis@{}", digest_of("a manifest"))],
        &[(1, LAYER)],
        vec![],
    );
    let state = streams.store.state();
    let images = select_images(&streams, &state).await.unwrap();
    let (mut saved, _) = save(&streams).await.unwrap();
    assert!(is_unchanged(&streams, &images, &saved).await);
    assert!(
        !is_unchanged(&streams, &images, &saved[..1]).await
            && !is_unchanged(&streams, &images[1..], &saved).await
    );
    saved[0].config_digest = digest_of("an earlier build");
    assert!(!is_unchanged(&streams, &images, &saved).await);
}

#[tokio::test(start_paused = true)]
async fn a_tag_that_a_worker_has_built_is_reported_and_not_saved() {
    let streams = cluster(&["blog", "nginx"], &[(2, LAYER)], vec![]);
    let mut state = streams.store.state();
    let tasks = state.specs().map(|spec| {
        swarm_fixtures::task(swarm_types::TaskId::from_random(rand::random()), spec.id, NOW)
    });
    let tasks = tasks.map(|task| {
        task.with(|task| {
            task.node_id = Some(node(2));
            task.desired_state = swarm_types::TaskState::Running;
        })
    });
    let changes = tasks.map(|task| Change::create(Object::Task(task.into()))).collect();
    state.apply(2, vec![Batch { by: Actor::Planner, guards: vec![], changes }]);
    assert!(select_images(&streams, &state).await.unwrap().is_empty());
    let expected = SavedImage {
        name: "blog:latest".into(),
        only_on_worker: Some("host".into()),
        ..SavedImage::default()
    };
    assert_eq!(find_worker_tags(&streams, &state, &[]).await, [expected]);
}
