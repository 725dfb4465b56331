//! An HTTP server with scripted responses, for the unit tests that need an engine.

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::UnixListener,
};

/// This status makes the request hang.
pub const SILENT: u16 = 0;

/// Starts the server. Returns the directory of its socket and its address.
pub fn engine(
    mut respond: impl FnMut(&str) -> (u16, String) + Send + 'static,
) -> (tempfile::TempDir, String) {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("docker.sock");
    let listener = UnixListener::bind(&socket).unwrap();
    tokio::spawn(async move {
        let mut hanging = Vec::new();
        loop {
            let (mut client, _) = listener.accept().await.unwrap();
            let mut request = vec![0; 4096];
            let length = client.read(&mut request).await.unwrap();
            let (status, body) = respond(&String::from_utf8_lossy(&request[..length]));
            if status == SILENT {
                hanging.push(client);
                continue;
            }
            let response = format!(
                "HTTP/1.1 {status} X\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
                body.len()
            );
            client.write_all(response.as_bytes()).await.unwrap();
        }
    });
    (dir, format!("unix://{}", socket.display()))
}
