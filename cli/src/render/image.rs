//! Formats image references for tables.

use swarm_types::validate::ImageReference;

/// Returns name and tag without the digest. An invalid or untagged reference is returned unchanged.
pub(crate) fn display_name(text: &str) -> String {
    match ImageReference::parse(text) {
        Ok(image) if image.tag.is_some() => ImageReference { digest: None, ..image }.familiar(),
        _ => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DIGEST: &str = "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

    #[test]
    fn tables_show_no_digest() {
        assert_eq!(display_name(&format!("nginx:latest@{DIGEST}")), "nginx:latest");
        assert_eq!(display_name(&format!("nginx@{DIGEST}")), format!("nginx@{DIGEST}"));
        assert_eq!(display_name("docker.io/library/redis:7"), "redis:7");
        assert_eq!(display_name("Nginx"), "Nginx");
    }
}
