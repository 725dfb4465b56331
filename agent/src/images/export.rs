//! Extracts the config and the plain layers from the archive that every engine can save.
//!
//! The names in the archive differ by version and store, so a layer is known by its digest alone. The engine responds with 200 even if it
//! omits blobs or stops early.

use super::{config::diff_ids, spool::LayerFile};
use serde::Deserialize;
use std::{
    collections::HashMap,
    io::{self, BufRead, BufReader, Read},
    path::{Path, PathBuf},
};
use swarm_protocol::images::ImageManifest;

/// A larger file is not a config or a manifest.
const JSON_BYTES_MAX: u64 = 4 << 20;
const GZIP_MAGIC: &[u8] = b"\x1f\x8b";
const ZSTD_MAGIC: &[u8] = b"\x28\xb5\x2f\xfd";

pub(super) struct ImageExport {
    pub(super) manifest: ImageManifest,
    /// By diff id.
    pub(super) layers: HashMap<String, LayerFile>,
}

#[derive(Deserialize)]
struct ManifestEntry {
    #[serde(rename = "Config")]
    config: PathBuf,
}

impl ImageExport {
    /// Blocks.
    pub(super) fn read(archive: impl Read, spool_dir: &Path) -> io::Result<Self> {
        let mut texts = HashMap::new();
        let mut layers = HashMap::new();
        for entry in tar::Archive::new(archive).entries()? {
            let entry = entry?;
            if !entry.header().entry_type().is_file() {
                continue;
            }
            let path = entry.path()?.into_owned();
            let mut content = Vec::new();
            let mut rest = BufReader::new(entry);
            (&mut rest).take(JSON_BYTES_MAX).read_to_end(&mut content)?;
            if serde_json::from_slice::<serde::de::IgnoredAny>(&content).is_ok() {
                texts.insert(path, String::from_utf8(content).map_err(io::Error::other)?);
            } else {
                let file = LayerFile::create(spool_dir, decompress(content.as_slice().chain(rest))?)?;
                layers.insert(file.layer.diff_id.clone(), file);
            }
        }
        let missing = |what: &str| io::Error::other(format!("the engine's archive of the image lacks {what}"));
        let entries: Vec<ManifestEntry> =
            serde_json::from_str(texts.get(Path::new("manifest.json")).ok_or_else(|| missing("its manifest"))?)?;
        let config = entries.first().and_then(|entry| texts.remove(&entry.config)).ok_or_else(|| missing("the config"))?;
        let size = |diff_id: &String| layers.get(diff_id).map(|file| file.layer.size).ok_or_else(|| missing(&format!("layer {diff_id}")));
        let layer_sizes = diff_ids(&config)?.iter().map(size).collect::<io::Result<_>>()?;
        Ok(Self { manifest: ImageManifest { config, layer_sizes }, layers })
    }
}

/// The containerd store saves a layer as it received it.
fn decompress<'a>(mut blob: impl BufRead + 'a) -> io::Result<Box<dyn Read + 'a>> {
    Ok(match blob.fill_buf()? {
        start if start.starts_with(GZIP_MAGIC) => Box::new(flate2::bufread::MultiGzDecoder::new(blob)),
        start if start.starts_with(ZSTD_MAGIC) => Box::new(zstd::Decoder::with_buffer(blob)?),
        _ => Box::new(blob),
    })
}

#[cfg(test)]
mod tests {
    use super::{super::config::digest_of, *};
    use serde_json::json;
    use std::io::Write as _;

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
        let read = |files: &[(&str, Vec<u8>)]| {
            let mut archive = tar::Builder::new(Vec::new());
            for (path, content) in files {
                let mut header = tar::Header::new_gnu();
                header.set_size(content.len() as u64);
                archive.append_data(&mut header, path, &content[..]).unwrap();
            }
            ImageExport::read(&archive.into_inner().unwrap()[..], &std::env::temp_dir()).map(|export| export.manifest)
        };
        assert_eq!(read(&files).unwrap(), ImageManifest { config, layer_sizes: vec![11, 12, 13] });
        assert_eq!(
            read(&files[..4]).unwrap_err().to_string(),
            format!("the engine's archive of the image lacks layer {}", digest_of(plain[2]))
        );
    }
}
