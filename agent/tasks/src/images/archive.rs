//! Decides which layers the engine lacks, and writes the archive that it loads.
//!
//! The archive is valid in two formats. The classic store reads `manifest.json`, and the containerd
//! store reads the OCI layout.

use super::{
    config::{ImageConfig, Layer, digest_of, hex_of},
    spool::LayerFile,
};
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    io::{self, Read, Write},
};
use swarm_engine::EngineImage;

const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
/// Marks an image whose blobs in the containerd store are plain archives, because the agent loaded
/// it.
const PLAIN_LAYERS_ANNOTATION: &str = "com.docker.swarm.plain-layers";

/// Returns the layers that the archive must contain, each once.
///
/// The classic store reuses a layer only on top of the same layers. The containerd store needs the
/// very blob, in any image.
pub(super) fn missing_layers(
    config: &ImageConfig,
    present: &[EngineImage],
    is_containerd: bool,
) -> BTreeSet<Layer> {
    if is_containerd {
        let loaded = present
            .iter()
            .filter(|image| image.descriptor["annotations"][PLAIN_LAYERS_ANNOTATION].is_string());
        let blobs: BTreeSet<_> = loaded.flat_map(EngineImage::diff_ids).collect();
        return config
            .layers
            .iter()
            .filter(|layer| !blobs.contains(layer.diff_id.as_str()))
            .cloned()
            .collect();
    }

    let common = |image: &EngineImage| {
        image
            .diff_ids()
            .zip(&config.layers)
            .take_while(|(diff_id, layer)| *diff_id == layer.diff_id)
            .count()
    };
    let reused = present.iter().map(common).max().unwrap_or(0);
    config.layers.iter().skip(reused).cloned().collect()
}

/// Blocks.
pub(super) fn write_archive(
    output: impl Write,
    config: &ImageConfig,
    reference: &str,
    files: Vec<LayerFile>,
) -> io::Result<()> {
    let config_type = "application/vnd.oci.image.config.v1+json";
    let layers = config.layers.iter().map(|layer| {
        descriptor("application/vnd.oci.image.layer.v1.tar", &layer.diff_id, layer.size)
    });
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": MANIFEST_TYPE,
        "config": descriptor(config_type, &config.digest, config.text.len() as u64),
        "layers": layers.collect::<Value>(),
    })
    .to_string();

    let manifest_digest = digest_of(manifest.as_bytes());
    let mut entry = descriptor(MANIFEST_TYPE, &manifest_digest, manifest.len() as u64);
    let full_name = swarm_types::validate::ImageReference::parse(reference)
        .map_err(io::Error::other)?
        .to_string();
    entry["annotations"] =
        json!({"io.containerd.image.name": full_name, PLAIN_LAYERS_ANNOTATION: "true"});

    let layer_paths: Value = config.layers.iter().map(|layer| blob_path(&layer.diff_id)).collect();
    let classic_manifest = json!([{
        "Config": blob_path(&config.digest),
        "RepoTags": [reference],
        "Layers": layer_paths,
    }]);
    let texts = [
        ("oci-layout".to_owned(), json!({"imageLayoutVersion": "1.0.0"}).to_string()),
        ("index.json".to_owned(), json!({"schemaVersion": 2, "manifests": [entry]}).to_string()),
        ("manifest.json".to_owned(), classic_manifest.to_string()),
        (blob_path(&manifest_digest), manifest),
        (blob_path(&config.digest), config.text.clone()),
    ];

    let mut archive = tar::Builder::new(output);
    for (path, text) in texts {
        append(&mut archive, &path, text.len() as u64, text.as_bytes())?;
    }
    for file in files {
        append(&mut archive, &blob_path(&file.layer.diff_id), file.layer.size, file)?;
    }
    archive.finish()
}

fn descriptor(media_type: &str, digest: &str, size: u64) -> Value {
    json!({"mediaType": media_type, "digest": digest, "size": size})
}

fn append(
    archive: &mut tar::Builder<impl Write>,
    path: &str,
    size: u64,
    content: impl Read,
) -> io::Result<()> {
    let mut header = tar::Header::new_gnu();
    header.set_size(size);
    header.set_mode(0o644);
    archive.append_data(&mut header, path, content)
}

fn blob_path(digest: &str) -> String {
    format!("blobs/sha256/{}", hex_of(digest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_store_lacks_other_layers() {
        let layers =
            ["a", "b", "c", "c"].map(|diff_id| Layer { diff_id: diff_id.to_owned(), size: 1 });
        let config =
            ImageConfig { text: String::new(), digest: String::new(), layers: layers.into() };
        let image = |layers: &[&str], descriptor| EngineImage {
            root_fs: json!({"Layers": layers}),
            descriptor,
            ..EngineImage::default()
        };
        let present = [
            image(&["a", "x", "c"], Value::Null),
            image(&["b"], json!({"annotations": {PLAIN_LAYERS_ANNOTATION: "true"}})),
        ];
        let missing = |is_containerd| {
            missing_layers(&config, &present, is_containerd)
                .into_iter()
                .map(|layer| layer.diff_id)
                .collect::<String>()
        };
        assert_eq!([missing(false), missing(true)], ["bc", "ac"]);
    }
}
