//! `service cp`: copies files between this machine and a task. The paths mean what they mean in
//! `docker cp`.
//!
//! Invariant: a download writes only below its destination, whatever archive the node sends.

pub(crate) mod pack;
mod unpack;

use super::containers::{TaskContainer, find_all, find_one};
use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use futures_util::TryStreamExt as _;
use pack::LocalFile;
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::{Path, PathBuf};
use swarm_files::beneath::{Directory, LinkPolicy};
use tokio::task::spawn_blocking;
use tokio_util::io::{ReaderStream, StreamReader, SyncIoBridge};
use unpack::unpack;

const BUFFER_BYTES: usize = 128 << 10;

pub(super) async fn cp(all: bool, source: &str, destination: &str, cli: &Cli) -> CliResult {
    match (split_target(source), split_target(destination)) {
        (Some(_), None) if all => Err(CliError::flags("--all copies only to tasks")),
        (None, Some(_)) if all && source == "-" => {
            Err(CliError::flags("--all cannot read from the standard input"))
        }
        (Some((target, path)), None) => {
            download(&find_one(target, cli).await?, path, destination, cli).await
        }
        (None, Some((target, path))) if all => {
            let mut failures = Vec::new();
            for container in find_all(target, cli).await? {
                if let Err(error) = upload(source, &container, path, cli).await {
                    failures.push(error.context(&container.name));
                }
            }
            CliError::join(failures)
        }
        (None, Some((target, path))) => {
            upload(source, &find_one(target, cli).await?, path, cli).await
        }
        _ => Err(CliError::flags(
            "exactly one of the two paths must have the form SERVICE:PATH or TASK:PATH",
        )),
    }
}

/// A local path with a colon must start with `/` or `.`.
fn split_target(argument: &str) -> Option<(&str, &str)> {
    if argument.starts_with(['/', '.']) { None } else { argument.split_once(':') }
}

/// Returns the name that the copy gets in an existing directory. `None` copies the contents of the
/// source, as for `DIR/.`.
fn base_name(source: &str) -> Option<&OsStr> {
    if source.ends_with("/.") { None } else { Path::new(source).file_name() }
}

async fn download(
    container: &TaskContainer,
    source: &str,
    destination: &str,
    cli: &Cli,
) -> CliResult {
    let archive = cli
        .api
        .client()
        .get(&format!("{}/archive", container.path))
        .query("path", source)
        .send()
        .await?;
    let mut archive = StreamReader::new(archive.stream().map_err(io::Error::other));

    if destination == "-" {
        return Ok(tokio::io::copy(&mut archive, &mut tokio::io::stdout()).await.map(drop)?);
    }

    let archive = SyncIoBridge::new(archive);
    let name = base_name(source).map(PathBuf::from);
    let path = destination.to_owned();
    let unpacked = spawn_blocking(move || unpack(archive, name.as_deref(), &path))
        .await
        .map_err(io::Error::other)?;
    unpacked.map_err(|error| {
        format!("could not copy to {destination}: {}", swarm_types::error_chain::chain(&error))
            .into()
    })
}

async fn upload(
    source: &str,
    container: &TaskContainer,
    destination: &str,
    cli: &Cli,
) -> CliResult {
    let client = cli.api.client();
    let path = format!("{}/archive", container.path);
    if source == "-" {
        let archive = ReaderStream::with_capacity(tokio::io::stdin(), BUFFER_BYTES);
        return Ok(client
            .put(&path)
            .query("path", destination)
            .body_stream("application/x-tar", archive)
            .finish()
            .await?);
    }

    let (source_parent, source_name) =
        open_source(source).map_err(|error| format!("{source}: {error}"))?;
    let status =
        source_parent.status(&source_name).map_err(|error| format!("{source}: {error}"))?;

    let is_directory =
        match client.head(&path).query("path", format!("{destination}/.")).finish().await {
            Ok(()) => true,
            // The response to `HEAD` has no message. The upload reports every other cause of these
            // statuses.
            Err(error)
                if error
                    .status()
                    .is_some_and(|status| [400, 403, 404, 500].contains(&status.as_u16())) =>
            {
                false
            }
            Err(error) => return Err(error.into()),
        };

    let target = Path::new(destination);
    let (directory, name) = match (is_directory, target.parent(), target.file_name()) {
        (false, _, _) if destination.ends_with('/') && !status.is_dir() => {
            return Err(format!("no such directory: {destination}").into());
        }
        // The destination is the new name of the copy.
        (false, Some(parent), Some(name)) => (Path::new("/").join(parent), name),
        _ => (Path::new("/").join(target), base_name(source).unwrap_or(OsStr::new("."))),
    };

    let (reader, writer) = tokio::io::duplex(BUFFER_BYTES);
    let mut archive = tar::Builder::new(SyncIoBridge::new(writer));
    let name = PathBuf::from(name);
    let packing = spawn_blocking(move || {
        LocalFile { parent: &source_parent, name: &source_name, status }
            .append_tree(&mut archive, &name)?;
        archive.finish()
    });

    let request = client
        .put(&path)
        .query("path", directory.to_string_lossy())
        .query("noOverwriteDirNonDir", "true");
    request
        .body_stream("application/x-tar", ReaderStream::with_capacity(reader, BUFFER_BYTES))
        .finish()
        .await?;

    match packing.await.map_err(io::Error::other)? {
        // The engine may respond before it has read the end marker of the archive.
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(format!("could not read {source}: {error}").into())
        }
        _ => Ok(()),
    }
}

/// Returns the directory and the name of the source. A link at its end is copied as a link, unless
/// a slash follows it.
fn open_source(source: &str) -> io::Result<(Directory, OsString)> {
    let path = Path::new(source);
    if source.ends_with('/') || base_name(source).is_none() {
        return Ok((Directory::open(path, LinkPolicy::Protected)?, ".".into()));
    }

    let (parent, name) = Directory::open_parent(path, LinkPolicy::Protected)?;
    Ok((parent, name.to_owned()))
}
