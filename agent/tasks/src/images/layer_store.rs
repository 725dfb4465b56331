//! Reads single layers from the files of the classic store with the driver overlay2.
//!
//! The engine can only save a whole image, which takes seconds even if the receiver lacks one small
//! layer. For each layer it keeps the headers of the original archive in the format of tar-split,
//! and the files in one directory. This layout is not an API. The receiver therefore checks the
//! digest, and every failure falls back on the engine's archive. All functions block, and none
//! writes.

use super::config::{digest_of, hex_of};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde::Deserialize;
use std::{
    ffi::OsString,
    io::{self, BufRead, BufReader, Read as _, Write},
    os::unix::ffi::OsStringExt as _,
    path::{Path, PathBuf},
};
use swarm_files::beneath::{Directory, LinkPolicy, open_input, read_input_text};
use swarm_protocol::images::{MANIFEST_BYTES_MAX, parse_diff_ids};
use swarm_types::read_limit::ReadLimit;

/// A line of tar-split has the headers of one file, or the padding of the archive. The image
/// chooses both.
const LINE_BYTES_MAX: u64 = 8 << 20;
/// The type of a tar-split entry that holds bytes of the archive. The other type stands for the
/// content of a file.
const SEGMENT: u8 = 2;

pub(super) struct StoredImage {
    pub(super) config: String,
    pub(super) layers: Vec<StoredLayer>,
}

pub(super) struct StoredLayer {
    pub(super) diff_id: String,
    /// The directory of the layer's metadata.
    metadata: PathBuf,
    /// The engine's data directory.
    root: PathBuf,
}

#[derive(Deserialize)]
struct Entry {
    #[serde(rename = "type")]
    kind: u8,
    name: Option<String>,
    /// Base64; replaces a name that is not UTF-8.
    name_raw: Option<String>,
    #[serde(default)]
    size: u64,
    /// Base64.
    payload: Option<String>,
}

impl StoredImage {
    /// `id` is the digest of the config.
    pub(super) fn open(root: &Path, id: &str) -> io::Result<Self> {
        let file = open_input(root.join("image/overlay2/imagedb/content/sha256").join(hex_of(id)))?;
        let config = io::read_to_string(
            ReadLimit::new("the config of the image", MANIFEST_BYTES_MAX as u64).wrap(file),
        )?;
        if digest_of(config.as_bytes()) != id {
            return Err(io::Error::other("the stored config has another digest"));
        }

        let mut chain_id: Option<String> = None;
        let layers = parse_diff_ids(&config)?.into_iter().map(|diff_id| {
            let next = match chain_id.take() {
                Some(parent) => digest_of(format!("{parent} {diff_id}").as_bytes()),
                None => diff_id.clone(),
            };
            let metadata =
                root.join("image/overlay2/layerdb/sha256").join(hex_of(chain_id.insert(next)));
            StoredLayer { diff_id, metadata, root: root.to_owned() }
        });
        Ok(Self { layers: layers.collect(), config })
    }
}

impl StoredLayer {
    pub(super) fn archive_size(&self) -> io::Result<u64> {
        self.entries()?.try_fold(0_u64, |total, entry| {
            let entry = entry?;
            let bytes = if entry.kind == SEGMENT {
                decode(entry.payload)?.len() as u64
            } else {
                entry.size
            };
            Ok(total.saturating_add(bytes))
        })
    }

    pub(super) fn write_archive(&self, output: &mut impl Write) -> io::Result<()> {
        let cache_id = read_input_text(self.metadata.join("cache-id"))?;
        let files = Directory::open(
            &self.root.join("overlay2").join(cache_id.trim()).join("diff"),
            LinkPolicy::All,
        )?;

        for entry in self.entries()? {
            match entry? {
                Entry { kind: SEGMENT, payload, .. } => output.write_all(&decode(payload)?)?,
                Entry { size: 0, .. } => {}
                Entry { name: Some(name), size, .. } => {
                    copy_file(&files, Path::new(&name), size, output)?
                }
                Entry { name_raw, size, .. } => {
                    let name = OsString::from_vec(decode(name_raw)?);
                    copy_file(&files, Path::new(&name), size, output)?
                }
            }
        }
        Ok(())
    }

    fn entries(&self) -> io::Result<impl Iterator<Item = io::Result<Entry>>> {
        let compressed = open_input(self.metadata.join("tar-split.json.gz"))?;
        let mut lines = BufReader::new(flate2::read::GzDecoder::new(compressed));
        Ok(std::iter::from_fn(move || read_entry(&mut lines).transpose()))
    }
}

/// Returns `None` at the end.
fn read_entry(lines: &mut impl BufRead) -> io::Result<Option<Entry>> {
    let mut line = Vec::new();
    let bytes = lines.take(LINE_BYTES_MAX + 1).read_until(b'\n', &mut line)?;
    if bytes == 0 {
        return Ok(None);
    }
    if bytes as u64 > LINE_BYTES_MAX {
        return Err(io::Error::other(format!(
            "the headers of a file in the layer exceed {LINE_BYTES_MAX} bytes"
        )));
    }

    Ok(Some(serde_json::from_slice(&line)?))
}

/// The image chooses the names and the links, so they must not lead to a file of the host.
fn copy_file(files: &Directory, name: &Path, size: u64, output: &mut impl Write) -> io::Result<()> {
    let file = files.pin_descendant(name)?;
    if !file.metadata.is_file() || file.metadata.len() != size {
        return Err(io::Error::other(format!(
            "{} differs from the layer's archive",
            name.display()
        )));
    }

    io::copy(&mut file.open()?.take(size), output).map(drop)
}

fn decode(text: Option<String>) -> io::Result<Vec<u8>> {
    BASE64_STANDARD.decode(text.unwrap_or_default()).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn a_line_above_the_limit_is_refused() {
        let line = " ".repeat(LINE_BYTES_MAX as usize) + r#"{"type": 1}"#;

        let outcome = read_entry(&mut line.as_bytes()).map(drop);

        assert_eq!(
            outcome.unwrap_err().to_string(),
            "the headers of a file in the layer exceed 8388608 bytes"
        );
    }

    #[test]
    fn a_name_stays_inside_the_layer() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("diff")).unwrap();
        fs::write(dir.path().join("file"), "outer").unwrap();
        fs::write(dir.path().join("diff/file"), "inner").unwrap();
        std::os::unix::fs::symlink(dir.path().join("file"), dir.path().join("diff/link")).unwrap();
        for (name, expected) in
            [("file", "inner"), ("/file", "inner"), ("../file", ""), ("link", "")]
        {
            let mut output = Vec::new();
            let copied = copy_file(
                &Directory::open(&dir.path().join("diff"), LinkPolicy::All).unwrap(),
                Path::new(name),
                5,
                &mut output,
            );
            assert_eq!(
                (copied.is_err(), &output[..]),
                (expected.is_empty(), expected.as_bytes()),
                "{name}"
            );
        }
    }
}
