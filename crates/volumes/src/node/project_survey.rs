//! Reports which paths and volumes of a Compose project this node has. Reads no file.

use super::Engine;
use crate::error::Result;
use std::{
    collections::BTreeMap,
    io::{self, ErrorKind},
    os::unix::fs::MetadataExt as _,
    path::Path,
};
use swarm_files::beneath::{Directory, Inode, LinkPolicy, is_refused_link};
use swarm_protocol::volumes::check_name;
use swarm_types::{
    claims::is_bind_path,
    deploy::{NodeSurvey, SourceContent, SurveyRequest, is_placeholder},
};

pub(super) fn survey_project(engine: &dyn Engine, request: &SurveyRequest) -> Result<NodeSurvey> {
    let mut task_volumes =
        if request.tasks.is_empty() { BTreeMap::new() } else { engine.list_task_volumes()? };
    task_volumes.retain(|task, _| request.tasks.contains(task));

    let containers = engine.survey_containers(request)?;
    let mut survey = NodeSurvey {
        folder_inode: find_inode(Path::new(&request.folder), LinkPolicy::All)?
            .map(|folder| folder.metadata.ino()),
        compose_services: containers.services,
        mounts: containers.mounts,
        unused_volumes: list_unused_volumes(engine, request)?,
        task_volumes,
        ..NodeSurvey::default()
    };

    let mounted = survey.mounts.iter().map(|mount| &mount.source);
    for source in request.sources.iter().chain(mounted).chain(survey.unused_volumes.keys()) {
        let content = if is_bind_path(source) {
            observe_path(Path::new(source), request.follows_links)?
        } else {
            observe_volume(engine, source)?
        };
        survey.sources.extend(content.map(|content| (source.clone(), content)));
    }

    Ok(survey)
}

/// Lists what `docker compose down` or `docker compose stop` has left of any project. Omits the keys
/// that the file lacks.
fn list_unused_volumes(
    engine: &dyn Engine,
    request: &SurveyRequest,
) -> Result<BTreeMap<String, String>> {
    const KEY_LABEL: &str = "com.docker.compose.volume";

    let mut unused = BTreeMap::new();
    for volume in engine.list_volumes(&format!(r#"{{"label":["{KEY_LABEL}"]}}"#))? {
        let Some(key) = volume.labels().remove(KEY_LABEL) else { continue };
        if !request.sources.iter().any(|source| source.ends_with(&key)) {
            continue;
        }

        // A project that still runs is another application, and a task has taken its volume over.
        let users = engine.list_users(&volume.name)?;
        if !users.iter().any(|user| user.is_running || user.is_task) {
            unused.insert(volume.name, key);
        }
    }

    Ok(unused)
}

fn observe_volume(engine: &dyn Engine, name: &str) -> Result<Option<SourceContent>> {
    if check_name(name).is_err() {
        return Ok(None);
    }

    Ok(match engine.inspect_volume(name)? {
        // The agent may not see the engine's files.
        Some(volume) if volume.is_plain() => {
            observe_path(&volume.mountpoint, true)?.or(Some(SourceContent::Filled))
        }
        Some(_) => Some(SourceContent::Remote),
        None => None,
    })
}

fn observe_path(path: &Path, follows_links: bool) -> io::Result<Option<SourceContent>> {
    let policy = if follows_links { LinkPolicy::All } else { LinkPolicy::None };
    let inode = match find_inode(path, policy) {
        Ok(Some(inode)) => inode,
        Ok(None) => return Ok(None),
        // The response is the same for each target of the link.
        Err(error) if is_refused_link(&error) => return Ok(Some(SourceContent::Filled)),
        Err(error) => return Err(error),
    };

    let is_empty = inode.into_directory().is_ok_and(|directory| has_only_placeholders(&directory));
    Ok(Some(if is_empty { SourceContent::Empty } else { SourceContent::Filled }))
}

/// A folder that cannot be listed, as on NFS without root's rights, may hold data.
fn has_only_placeholders(directory: &Directory) -> bool {
    let Ok(mut names) = directory.names() else { return false };
    names.all(|name| name.is_ok_and(|name| is_placeholder(&name)))
}

/// The engine could not mount a path that root cannot reach either.
fn find_inode(path: &Path, policy: LinkPolicy) -> io::Result<Option<Inode>> {
    match Inode::resolve(path, policy) {
        Ok(inode) => Ok(Some(inode)),
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::PermissionDenied
            ) =>
        {
            Ok(None)
        }
        Err(error) if is_refused_link(&error) => Err(error),
        Err(error) => Err(io::Error::other(format!("{}: {error}", path.display()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Container, tests::Node};
    use SourceContent::{Empty, Filled};
    use std::fs;

    #[test]
    fn the_volume_of_a_stopped_project_is_unused() {
        let node = Node::new();
        let labels = [("com.docker.compose.volume".to_owned(), "data".to_owned())].into();
        node.engine.create_volume("prod_data", &labels).unwrap();
        let request =
            SurveyRequest { sources: ["shop_data".to_owned()].into(), ..SurveyRequest::default() };

        for (is_running, is_task, is_unused) in
            [(false, false, true), (true, false, false), (false, true, false)]
        {
            let user = Container { id: "1".into(), name: "db".into(), is_task, is_running };
            *node.engine.users.lock().unwrap() = vec![user];

            let unused = list_unused_volumes(&node.engine, &request).unwrap();

            assert_eq!(unused.contains_key("prod_data"), is_unused);
        }
    }

    #[test]
    fn a_link_reveals_its_target_only_on_request() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().canonicalize().unwrap();
        fs::create_dir(root.join("data")).unwrap();
        fs::write(root.join("data/.gitkeep"), "").unwrap();
        std::os::unix::fs::symlink("data", root.join("link")).unwrap();
        let observe = |follows| {
            ["data", "none", "link", "link/none"]
                .map(|name| observe_path(&root.join(name), follows).unwrap())
        };
        assert_eq!(observe(true), [Some(Empty), None, Some(Empty), None]);
        assert_eq!(observe(false), [Some(Empty), None, Some(Filled), Some(Filled)]);
    }
}
