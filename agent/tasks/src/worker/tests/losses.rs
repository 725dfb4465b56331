//! Tests how the worker recovers from a restart, a reboot and a full disk.

use super::*;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use std::io::Write as _;
use swarm_types::{
    FileTarget, PayloadObject, PayloadSpec, RegistryAuth, Secret, SecretId, SecretReference,
    Timestamp, Version,
};

fn secret() -> Arc<Secret> {
    let created_at = Timestamp::default();
    let updated_at = Timestamp::default();
    let spec = PayloadSpec { data: b"hidden".to_vec().into(), ..PayloadSpec::default() };
    Arc::new(PayloadObject {
        id: SecretId::from_random([5; 16]),
        version: Version::default(),
        created_at,
        updated_at,
        spec,
    })
}

pub(super) fn spec_with_secret() -> SharedSpec {
    let mut shared = spec(3, 0);
    let file = Some(FileTarget { name: "key".into(), ..FileTarget::default() });
    let reference =
        SecretReference { file, secret_id: secret().id.to_string(), secret_name: "key".into() };
    shared.template.container_spec.as_mut().expect("has one").secrets.push(reference);
    shared
}

#[tokio::test(start_paused = true)]
async fn a_private_image_waits_for_credentials_after_a_restart() {
    let mut fixture = Fixture::new().await;
    fixture.engine.state().images_need_credentials = true;
    fixture.engine.set_down(true);
    fixture.assign(&[task(1)]).await;
    fixture.reaches(task(1).id, TaskState::Preparing).await;
    fixture.restart(true).await;
    fixture.engine.set_down(false);
    fixture.settle().await;
    let waiting = fixture.reaches(task(1).id, TaskState::Preparing).await;
    assert!(
        waiting.err.starts_with("unauthorized: No such image: busybox (pull failed: unauthorized) (waiting for a manager"),
        "{}",
        waiting.err
    );
    let auth =
        RegistryAuth::parse("eyJ1c2VybmFtZSI6ImEifQ==").expect("is JSON").expect("has a name");
    let payloads = PayloadDelta {
        registry_auths: vec![(task(1).spec, Arc::new(auth))],
        ..PayloadDelta::default()
    };
    fixture.assign_with(&[task(1)], payloads).await;
    fixture.reaches(task(1).id, TaskState::Running).await;
}

#[tokio::test(start_paused = true)]
async fn a_missing_image_without_credentials_is_final_after_a_full_assignment() {
    let mut fixture = Fixture::new().await;
    fixture.engine.state().images_need_credentials = true;
    fixture.assign(&[task(1)]).await;
    assert_eq!(
        fixture.reaches(task(1).id, TaskState::Rejected).await.err,
        "unauthorized: No such image: busybox (pull failed: unauthorized)"
    );
}

#[tokio::test(start_paused = true)]
async fn the_files_of_a_prepared_container_are_restored_after_a_reboot() {
    for reboots in [false, true] {
        let mut fixture = Fixture::new().await;
        let with_secret = AssignedTask { spec: spec_with_secret().id, ..task(1) };
        let payloads = PayloadDelta { secrets: vec![secret()], ..PayloadDelta::default() };
        fixture.assign_with(&[desired(TaskState::Ready, &with_secret)], payloads.clone()).await;
        fixture.reaches(task(1).id, TaskState::Ready).await;
        fixture.restart(true).await;
        if reboots {
            fixture.engine.state().lost_files.insert(task(1).id);
        }
        // The first assignment after a restart may defer the secret to the next message.
        fixture.assign(std::slice::from_ref(&with_secret)).await;
        if reboots {
            fixture.settle().await;
            assert_eq!(
                fixture.reaches(task(1).id, TaskState::Starting).await.err,
                "secret key has not arrived yet"
            );
            fixture.assign_with(&[with_secret], payloads).await;
        }
        fixture.reaches(task(1).id, TaskState::Running).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_exited_container_has_its_files_while_the_node_holds_the_secret() {
    let mut fixture = Fixture::new().await;
    let tasks = [AssignedTask { spec: spec_with_secret().id, ..task(1) }];
    let payloads = PayloadDelta { secrets: vec![secret()], ..PayloadDelta::default() };
    fixture.assign_with(&tasks, payloads.clone()).await;
    fixture.reaches(task(1).id, TaskState::Running).await;
    fixture.engine.exit(task(1).id, 143, String::new());
    for holds_secret in [true, false, true] {
        fixture
            .assign_with(
                &tasks,
                if holds_secret { payloads.clone() } else { PayloadDelta::default() },
            )
            .await;
        fixture.settle().await;
        assert_eq!(fixture.engine.state().lost_files.is_empty(), holds_secret);
    }
}

pub(super) fn spec_with_reload() -> SharedSpec {
    let service_labels = [(swarm_types::RELOAD_LABEL.into(), "USR1".into())].into();
    SharedSpec {
        id: spec(4, 0).id,
        service_labels,
        payload_versions: [(secret().id.to_string(), 2)].into(),
        ..spec_with_secret()
    }
}

#[tokio::test(start_paused = true)]
async fn a_reload_waits_for_its_data_and_for_the_engine_across_a_restart() {
    let mut fixture = Fixture::new().await;
    let first = PayloadDelta { secrets: vec![secret()], ..PayloadDelta::default() };
    fixture.assign_with(&[AssignedTask { spec: spec_with_secret().id, ..task(1) }], first).await;
    fixture.reaches(task(1).id, TaskState::Running).await;
    let tasks = [AssignedTask { spec: spec_with_reload().id, ..task(1) }];
    fixture.assign(&tasks).await;
    fixture.restart(true).await;
    fixture.settle().await;
    assert!(fixture.engine.state().reloads.is_empty());
    fixture.engine.set_down(true);
    let id = swarm_types::PayloadVersionId { payload: secret().id.into(), number: 2 };
    let second =
        Arc::new(PayloadSpec { data: b"second".to_vec().into(), ..PayloadSpec::default() });
    fixture
        .assign_with(
            &tasks,
            PayloadDelta { versions: vec![(id, second)], ..PayloadDelta::default() },
        )
        .await;
    fixture.settle().await;
    fixture.engine.set_down(false);
    fixture.settle().await;
    assert_eq!(fixture.reaches(task(1).id, TaskState::Running).await.err, "");
    let (files, signal) = fixture.engine.state().reloads[&task(1).id].clone();
    assert_eq!((files[0].contents.bytes(), signal.as_deref()), (&b"second"[..], Some("USR1")));
}

struct SmallDisk(TempDir);

impl SmallDisk {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        mount(Some("small"), dir.path(), Some("tmpfs"), MsFlags::empty(), Some("size=4m"))
            .expect("root may mount");
        Self(dir)
    }

    fn fill(&self) {
        let mut file = std::fs::File::create(self.0.path().join("filler")).expect("a file");
        while file.write_all(&[1; 4096]).is_ok() {}
    }

    fn free_space(&self) {
        std::fs::remove_file(self.0.path().join("filler")).expect("was filled");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = umount2(self.0.path(), MntFlags::MNT_DETACH);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "needs root"]
async fn persistence_resumes_after_a_full_disk() {
    for full_at_start in [false, true] {
        let disk = SmallDisk::new();
        let directory = tempfile::tempdir_in(disk.0.path()).expect("a directory");
        if full_at_start {
            disk.fill();
        }
        let mut fixture = Fixture::in_directory(directory).await;
        fixture.assign(&[task(1)]).await;
        fixture.reaches(task(1).id, TaskState::Running).await;
        fixture.settle().await;
        if !full_at_start {
            disk.fill();
        }
        fixture.write_much().await;
        disk.free_space();
        fixture.settle().await;
        let newest = fixture.worker.generation();
        fixture.restart(true).await;
        assert_eq!(fixture.worker.generation(), newest, "all is written again");
        fixture.reaches(task(1).id, TaskState::Running).await;
        disk.fill();
        fixture.write_much().await;
        let newest = fixture.worker.generation();
        fixture.restart(true).await;
        // Deleting the old records may free enough space for new ones.
        let found = fixture.worker.generation();
        assert!(
            found == newest || found == Generation::default(),
            "old records are found: {found:?}"
        );
    }
}

impl Fixture {
    /// Writes more than fits into the database's allocated pages.
    async fn write_much(&mut self) {
        let many: Vec<AssignedTask> = (1..200).map(task).collect();
        for _ in 0..10 {
            self.assign(&many).await;
            self.assign(&[task(1)]).await;
        }
        self.settle().await;
    }
}
