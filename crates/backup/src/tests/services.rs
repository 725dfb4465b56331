//! Tests that an S3 service with a quirk either fails the probe, or serves backups and restores.

mod outages;
mod versions;

use super::*;
use std::{
    collections::BTreeMap,
    io::{BufRead as _, BufReader, Write as _},
    net::{TcpListener, TcpStream},
    sync::{Arc, Mutex},
};

const PROXY_PAGE: &str = "<html><body>No service is available.</body></html>";

#[derive(Clone, Copy, PartialEq)]
enum Quirk {
    RangeWithStatus200,
    HidesErrorCodes,
    DemandsChecksum,
    RefusesChecksum,
    IgnoresRange,
    IgnoresDeletion,
    ListsNothing,
    LimitsUploads,
    DeniesVolumes,
}

struct FakeService {
    quirk: Option<Quirk>,
    objects: BTreeMap<String, Vec<u8>>,
    script: Script,
}

/// Each entry replaces the response to one request whose URL contains the text.
type Script = Arc<Mutex<Vec<(&'static str, Response)>>>;

/// The status, further header lines, and the body.
type Response = (u16, String, Vec<u8>);

impl FakeService {
    /// Returns `None` for a connection without a request.
    fn serve(&mut self, mut socket: &TcpStream) -> Option<()> {
        let mut reader = BufReader::new(socket);
        let lines = reader.by_ref().lines().map(io::Result::unwrap);
        let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
        let (method, rest) = head.first()?.split_once(' ')?;
        let url = url::Url::parse(&format!("http://s3{}", rest.split_once(' ')?.0)).unwrap();
        let headers = BTreeMap::from_iter(head.iter().filter_map(|line| line.split_once(": ")));

        let length = headers.get("content-length").map_or(0, |text| text.parse().unwrap());
        let mut body = vec![0; length];
        reader.read_exact(&mut body).unwrap();

        let (status, extra, body) = self.respond(method, &url, &headers, body);
        let length = body.len();
        let common = format!("ETag: \"a\"\r\nConnection: close\r\nContent-Length: {length}");
        let head = format!("HTTP/1.1 {status} Status\r\n{extra}{common}\r\n\r\n");
        socket.write_all(&[head.into_bytes(), body].concat()).unwrap();
        Some(())
    }

    fn respond(
        &mut self,
        method: &str,
        url: &url::Url,
        headers: &BTreeMap<&str, &str>,
        body: Vec<u8>,
    ) -> Response {
        let position =
            self.script.lock().unwrap().iter().position(|(text, _)| url.as_str().contains(text));
        if let Some(position) = position {
            return self.script.lock().unwrap().remove(position).1;
        }

        if let Some((_, prefix)) = url.query_pairs().find(|(name, _)| name == "prefix") {
            return self.list(&prefix);
        }

        let key = url.path().trim_start_matches("/bucket/");
        let has_checksum = headers.contains_key("x-amz-checksum-sha256");
        match (method, self.quirk) {
            (_, Some(Quirk::DeniesVolumes)) if key.starts_with("volumes/") => {
                return fail(403, "AccessDenied");
            }
            ("PUT", Some(Quirk::DemandsChecksum)) if !has_checksum => {
                return fail(400, "InvalidRequest");
            }
            ("PUT", Some(Quirk::RefusesChecksum)) if has_checksum => {
                return fail(501, "NotImplemented");
            }
            ("PUT", Some(Quirk::LimitsUploads)) if body.len() > 1 << 20 => {
                return fail(413, "TooLarge");
            }
            ("PUT", _) => drop(self.objects.insert(key.to_owned(), body)),
            ("DELETE", Some(Quirk::IgnoresDeletion)) => {}
            ("DELETE", _) => drop(self.objects.remove(key)),
            _ => return self.read(key, headers.get("range").copied()),
        }
        (200, String::new(), Vec::new())
    }

    fn read(&self, key: &str, range: Option<&str>) -> Response {
        let data = match (self.objects.get(key), self.quirk) {
            (Some(data), _) => data,
            (None, Some(Quirk::HidesErrorCodes)) => return respond_with(404, PROXY_PAGE),
            (None, _) => return fail(404, "NoSuchKey"),
        };
        let bounds = match (range, self.quirk) {
            (None, _) | (_, Some(Quirk::IgnoresRange)) => {
                return (200, String::new(), data.clone());
            }
            (Some(range), _) => range.trim_start_matches("bytes="),
        };

        let (first, last) = bounds.split_once('-').unwrap();
        let part = data[first.parse::<usize>().unwrap()..=last.parse().unwrap()].to_vec();
        let status = if self.quirk == Some(Quirk::RangeWithStatus200) { 200 } else { 206 };
        (status, format!("Content-Range: bytes {bounds}/{}\r\n", data.len()), part)
    }

    fn list(&self, prefix: &str) -> Response {
        const TIME: &str = "<LastModified>2027-01-01T00:00:00Z</LastModified>";

        let mut xml = String::new();
        for (key, data) in &self.objects {
            if key.starts_with(prefix) && self.quirk != Some(Quirk::ListsNothing) {
                xml += &format!(
                    "<Contents><Key>{key}</Key><Size>{}</Size>{TIME}</Contents>",
                    data.len()
                );
            }
        }
        (200, String::new(), format!("<ListBucketResult>{xml}</ListBucketResult>").into())
    }
}

fn fail(status: u16, code: &str) -> Response {
    (status, String::new(), format!("<Error><Code>{code}</Code></Error>").into())
}

fn respond_with(status: u16, body: &str) -> Response {
    (status, String::new(), body.into())
}

fn with_service(quirk: Quirk, test: impl FnOnce(&Fixture)) {
    with_script(Some(quirk), |fixture, _| test(fixture));
}

fn with_script(quirk: Option<Quirk>, test: impl FnOnce(&mut Fixture, &Script)) {
    let script = Script::default();
    let mut service = FakeService { quirk, objects: BTreeMap::new(), script: script.clone() };
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let server =
        std::thread::spawn(move || while service.serve(&listener.accept().unwrap().0).is_some() {});

    let mut fixture = Fixture::new();
    fixture.location.path = STATE_REPOSITORY.to_owned();
    fixture.location.target = BackupTarget {
        url: "s3://bucket".to_owned(),
        endpoint: format!("http://{address}"),
        access_key_id: "id".to_owned(),
        secret_access_key: "secret".to_owned(),
        ..BackupTarget::default()
    };
    test(&mut fixture, &script);

    drop(TcpStream::connect(address).unwrap());
    server.join().unwrap();
}

#[test]
fn a_service_that_passes_the_probe_serves_a_backup_and_a_restore() {
    for quirk in [
        Quirk::RangeWithStatus200,
        Quirk::HidesErrorCodes,
        Quirk::DemandsChecksum,
        Quirk::RefusesChecksum,
    ] {
        with_service(quirk, |fixture| {
            fixture.run(Operation::Prepare).unwrap();

            let snapshot = fixture.save_file(b"data");

            fixture.assert_restores(&snapshot, b"data");
        });
    }
}

#[test]
fn the_probe_names_the_request_that_fails() {
    for (quirk, error) in [
        (Quirk::IgnoresRange, "need the download of a range"),
        (Quirk::IgnoresDeletion, "need the download of a deleted object"),
        (Quirk::ListsNothing, "need a listing"),
        (Quirk::LimitsUploads, "need an upload"),
        (Quirk::DeniesVolumes, "AccessDenied"),
    ] {
        with_service(quirk, |fixture| assert_fails(fixture.run(Operation::Prepare), error));
    }
}
