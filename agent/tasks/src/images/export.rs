//! Extracts the config and the plain layers from the archive that every engine can save.
//!
//! The names in the archive differ by version and store, so a layer is known by its digest alone.
//! The engine responds with 200 even if it omits blobs or stops early.

use super::spool::LayerFile;
use serde::Deserialize;
use std::{
    collections::HashMap,
    io::{self, BufRead, BufReader, Read},
    path::{Path, PathBuf},
};
use swarm_protocol::images::{ImageManifest, LAYER_BYTES_MAX, LAYERS_MAX, parse_diff_ids};
use swarm_types::read_limit::ReadLimit;

/// A larger file is not a config or a manifest.
const JSON_BYTES_MAX: u64 = 4 << 20;
/// All configs and manifests stay in memory until `manifest.json` names the right one. The image
/// chooses their number.
const ALL_JSON_BYTES_MAX: usize = 64 << 20;
/// Each layer keeps a descriptor open. The classic store adds two small files to each.
const FILES_MAX: usize = 4 * LAYERS_MAX;
const GZIP_MAGIC: &[u8] = b"\x1f\x8b";
const ZSTD_MAGIC: &[u8] = b"\x28\xb5\x2f\xfd";

/// An image that the engine has saved. It is public for its fuzz target.
pub struct ImageExport {
    pub manifest: ImageManifest,
    /// By diff id.
    pub(super) layers: HashMap<String, LayerFile>,
}

#[derive(Deserialize)]
struct ManifestEntry {
    #[serde(rename = "Config")]
    config: PathBuf,
}

impl ImageExport {
    /// Stores the layers as files without a name in `spool_dir`. Blocks.
    pub fn read(archive: impl Read, spool_dir: &Path) -> io::Result<Self> {
        let ArchiveFiles { mut texts, layers, .. } = ArchiveFiles::read(archive, spool_dir)?;
        let missing = |what: &str| {
            io::Error::other(format!("the engine's archive of the image lacks {what}"))
        };

        let manifest =
            texts.get(Path::new("manifest.json")).ok_or_else(|| missing("its manifest"))?;
        let entries: Vec<ManifestEntry> = serde_json::from_str(manifest)?;
        let config = entries
            .first()
            .and_then(|entry| texts.remove(&entry.config))
            .ok_or_else(|| missing("the config"))?;

        let mut layer_sizes = Vec::new();
        for diff_id in parse_diff_ids(&config)? {
            let file = layers.get(&diff_id).ok_or_else(|| missing(&format!("layer {diff_id}")))?;
            layer_sizes.push(file.layer.size);
        }
        Ok(Self { manifest: ImageManifest { config, layer_sizes }, layers })
    }
}

/// The regular files of an archive. Each file that is not JSON counts as a layer.
#[derive(Default)]
struct ArchiveFiles {
    texts: HashMap<PathBuf, String>,
    /// Includes the paths.
    text_bytes: usize,
    /// By diff id.
    layers: HashMap<String, LayerFile>,
}

impl ArchiveFiles {
    fn read(archive: impl Read, spool_dir: &Path) -> io::Result<Self> {
        let header_limit = ReadLimit::for_tar_headers();
        let mut files = Self::default();
        let mut count = 0;
        for entry in tar::Archive::new(header_limit.wrap(archive)).entries()? {
            let mut entry = entry?;
            header_limit.suspend();

            if entry.header().entry_type().is_file() {
                count += 1;
                if count > FILES_MAX {
                    return Err(io::Error::other(format!(
                        "the engine's archive of the image has more than {FILES_MAX} files"
                    )));
                }
                files.add(entry.path()?.into_owned(), &mut entry, spool_dir)?;
            }

            header_limit.restart();
        }
        Ok(files)
    }

    fn add(&mut self, path: PathBuf, mut file: impl Read, spool_dir: &Path) -> io::Result<()> {
        let mut start = Vec::new();
        file.by_ref().take(JSON_BYTES_MAX).read_to_end(&mut start)?;

        let is_json = serde_json::from_slice::<serde::de::IgnoredAny>(&start).is_ok();
        if is_json {
            self.text_bytes += path.as_os_str().len() + start.len();
            if self.text_bytes > ALL_JSON_BYTES_MAX {
                return Err(io::Error::other(format!(
                    "the manifests and configs of the image exceed {ALL_JSON_BYTES_MAX} bytes"
                )));
            }
            self.texts.insert(path, String::from_utf8(start).map_err(io::Error::other)?);
        } else {
            let layer_limit = ReadLimit::new("a layer", LAYER_BYTES_MAX);
            let plain = decompress(start.as_slice().chain(BufReader::new(&mut file)))?;
            let layer = LayerFile::create(spool_dir, layer_limit.wrap(plain))?;
            self.layers.insert(layer.layer.diff_id.clone(), layer);
        }

        // The rest of the file would count as the headers of the next one.
        io::copy(&mut file, &mut io::sink()).map(drop)
    }
}

/// The containerd store saves a layer as it received it.
fn decompress<'a>(mut blob: impl BufRead + 'a) -> io::Result<Box<dyn Read + 'a>> {
    Ok(match blob.fill_buf()? {
        start if start.starts_with(GZIP_MAGIC) => {
            Box::new(flate2::bufread::MultiGzDecoder::new(blob))
        }
        start if start.starts_with(ZSTD_MAGIC) => Box::new(zstd::Decoder::with_buffer(blob)?),
        _ => Box::new(blob),
    })
}

#[cfg(test)]
mod tests {
    use super::{super::config::digest_of, *};
    use serde_json::json;
    use std::io::Write as _;

    fn read(files: &[(&str, Vec<u8>)]) -> io::Result<ImageManifest> {
        let mut archive = tar::Builder::new(Vec::new());
        for (path, content) in files {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            archive.append_data(&mut header, path, &content[..]).unwrap();
        }
        ImageExport::read(&archive.into_inner().unwrap()[..], &std::env::temp_dir())
            .map(|export| export.manifest)
    }

    #[test]
    fn an_archive_has_limited_names_files_and_texts() {
        let long_name = "a".repeat(1 << 20);
        let large_text = format!("\"{}\"", "a".repeat(JSON_BYTES_MAX as usize - 2)).into_bytes();

        for (files, reason) in [
            (vec![(&long_name[..], Vec::new())], "a header of the archive exceeds 1048576 bytes"),
            (
                vec![("a", b"{}".to_vec()); FILES_MAX + 1],
                "the engine's archive of the image has more than 4000 files",
            ),
            (
                vec![("a", large_text); 16],
                "the manifests and configs of the image exceed 67108864 bytes",
            ),
        ] {
            assert_eq!(read(&files).unwrap_err().to_string(), reason);
        }
    }

    #[test]
    fn layers_are_decompressed_and_a_missing_one_is_an_error() {
        let plain = [&b"first layer"[..], b"second layer", b"{ third layer"];
        let config = json!({"rootfs": {"diff_ids": plain.map(digest_of)}}).to_string();
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(plain[0]).unwrap();
        let files = [
            ("manifest.json", br#"[{"Config": "blobs/config"}]"#.to_vec()),
            ("blobs/config", config.clone().into_bytes()),
            ("blobs/a", gzip.finish().unwrap()),
            ("blobs/b", zstd::encode_all(plain[1], 0).unwrap()),
            ("blobs/c", plain[2].to_vec()),
        ];
        assert_eq!(read(&files).unwrap(), ImageManifest { config, layer_sizes: vec![11, 12, 13] });
        assert_eq!(
            read(&files[..4]).unwrap_err().to_string(),
            format!("the engine's archive of the image lacks layer {}", digest_of(plain[2]))
        );
    }
}
