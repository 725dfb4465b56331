//! Compresses the files in `web/dist`, and lists them for `main.rs`. Without that directory it
//! lists `web-stub.html`.

use flate2::{Compression, write::GzEncoder};
use std::{
    env,
    error::Error,
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
    time::UNIX_EPOCH,
};

const DIST: &str = "../web/dist";
const STUB: &str = "web-stub.html";
const INDEX: &str = "index.html";

fn main() -> Result<(), Box<dyn Error>> {
    let out = PathBuf::from(env::var("OUT_DIR")?);
    let dist = Path::new(DIST);

    // Cargo runs a script again if a watched path is missing, or newer than the start of the last
    // run. A read-only tree only builds slower.
    if fs::create_dir(dist).is_ok() {
        File::open(dist)?.set_modified(UNIX_EPOCH)?;
    }
    println!("cargo::rerun-if-changed={DIST}\ncargo::rerun-if-changed={STUB}");

    let files = if dist.join(INDEX).exists() { list_files(dist)? } else { vec![STUB.into()] };
    let mut rows = String::new();
    for (index, file) in files.iter().enumerate() {
        let path = file.strip_prefix(dist).unwrap_or(Path::new(INDEX));
        let content_type = content_type(path).ok_or_else(|| {
            format!("manager/build.rs has no content type for {}", path.display())
        })?;

        let bytes = fs::read(file)?;
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(&bytes)?;
        fs::write(out.join(format!("{index}.gz")), encoder.finish()?)?;
        fs::write(out.join(index.to_string()), bytes)?;

        let contents =
            format!(r#"plain: include_bytes!("{index}"), gzip: include_bytes!("{index}.gz")"#);
        rows +=
            &format!("WebFile {{ path: {path:?}, content_type: {content_type:?}, {contents} }},\n");
    }

    Ok(fs::write(out.join("web_files.rs"), format!("[{rows}]"))?)
}

fn list_files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        files.extend(if path.is_dir() { list_files(&path)? } else { vec![path] });
    }
    files.sort();
    Ok(files)
}

fn content_type(path: &Path) -> Option<&'static str> {
    Some(match path.extension()?.to_str()? {
        "html" => "text/html; charset=utf-8",
        "js" => "text/javascript; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "txt" | "md" => "text/plain; charset=utf-8",
        "json" | "map" => "application/json",
        "svg" => "image/svg+xml",
        "png" => "image/png",
        "woff2" => "font/woff2",
        _ => return None,
    })
}
