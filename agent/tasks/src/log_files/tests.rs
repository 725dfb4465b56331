//! Tests searches in files, and the logs of removed tasks.

use super::{
    retention::{KeptLogHeader, TOTAL_BYTES_MAX, is_repetition, plan_removal},
    *,
};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::{fs, io::Cursor};
use swarm_protocol::{
    LogOptions,
    logs::{KEPT_LOGS_MAX, KeptLog, KeptLogSelector, put_entry},
};
use swarm_types::{NodeId, ServiceId, TaskId, Timestamp};

fn json(second: u32, log: &str) -> String {
    format!(
        r#"{{"log":"{log}\n","stream":"stdout","attrs":{{"a":"b c"}},"time":"1970-01-01T00:00:{second:02}.5Z"}}"#
    ) + "\n"
}

fn grep(pattern: &str) -> LogOptions {
    LogOptions { stdout: true, stderr: true, grep: pattern.to_owned(), ..LogOptions::default() }
}

fn at(second: i64) -> Timestamp {
    Timestamp::from_nanos(second * 1_000_000_000)
}

async fn texts(chunks: LogChunks) -> String {
    let entries = chunks.try_collect::<Vec<_>>().await.unwrap().concat();
    timed_entries(&entries)
        .map(|(_, _, text)| String::from_utf8_lossy(text).replace('\n', ";"))
        .collect()
}

fn kept_log(service: u8, number: u8) -> KeptLog {
    let task = TaskId::from_random([number; 16]);
    KeptLog {
        task,
        service: ServiceId::from_random([service; 16]),
        service_name: format!("s{service}"),
        slot: 1,
        stack: Some("shop".into()),
    }
}

#[tokio::test]
async fn a_compressed_file_is_read_completely_or_left_to_the_engine() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log").display().to_string();
    let older = Cursor::new(json(1, "a") + "\0\n" + &json(2, "b"));
    let mut gzip = flate2::read::GzEncoder::new(older, flate2::Compression::fast());
    std::io::copy(&mut gzip, &mut fs::File::create(format!("{path}.1.gz")).unwrap()).unwrap();
    fs::write(&path, json(3, "c")).unwrap();

    for (extent, expected) in [(LogExtent::All, "a;b;c;"), (LogExtent::LastLines(1), "c;")] {
        let lines = open_json_files(&path, 3, extent).unwrap();
        let filter = EntryFilter::new(&grep("")).unwrap();
        assert_eq!(texts(read_json_lines(lines, filter)).await, expected);
    }
    assert!(open_json_files(&path, 3, LogExtent::LastLines(2)).is_err());
}

#[tokio::test]
async fn a_compressed_file_that_is_cut_off_hides_no_newer_line() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log").display().to_string();
    let read = |lines| texts(read_json_lines(lines, EntryFilter::new(&grep("")).unwrap()));
    let header = b"\x1f\x8b\x08\0\0\0\0\0\0\xff";

    for remains in [&header[..0], &header[..], &[0; 4096][..]] {
        fs::write(format!("{path}.1.gz"), remains).unwrap();
        assert!(has_compressed_files(&path, 2) && !has_compressed_files(&path, 1));

        fs::write(&path, json(1, "a")).unwrap();
        assert_eq!(read(open_json_files(&path, 3, LogExtent::All).unwrap()).await, "a;");

        fs::write(&path, local_record(b'b')).unwrap();
        assert_eq!(read(open_local_files(&path, 3, None).unwrap()).await, "b;");
    }
}

/// The bytes that the driver `local` writes for a line of one letter.
fn local_record(letter: u8) -> Vec<u8> {
    [b"\0\0\0\x0d\n\x06stdout\x10\x01\x1a\x01".as_slice(), &[letter], b"\0\0\0\x0d"].concat()
}

#[tokio::test]
async fn a_damaged_record_of_the_local_driver_hides_no_other_record() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log").display().to_string();
    let [a, b, lost, c, d] = b"abxcd".map(local_record);
    let mut gzip = flate2::read::GzEncoder::new(Cursor::new(a), flate2::Compression::fast());
    std::io::copy(&mut gzip, &mut fs::File::create(format!("{path}.1.gz")).unwrap()).unwrap();
    let fragments = (1..lost.len()).map(|length| lost[..length].to_vec());

    for damage in fragments.chain([vec![0; 8], vec![0; 300_000]]) {
        fs::write(&path, [&b[..], &damage, &c, &d].concat()).unwrap();

        for (tail, expected, lines_after_damage) in [
            (Some(1), "d;", None),
            (Some(3), "b;c;d;", Some(2)),
            (Some(9), "a;b;c;d;", Some(2)),
            (None, "a;b;c;d;", Some(2)),
        ] {
            let open = || open_local_files(&path, 5, tail).unwrap();
            let read = texts(read_json_lines(open(), EntryFilter::new(&grep("")).unwrap())).await;

            assert_eq!(read, expected, "{} damaged bytes", damage.len());
            assert_eq!(count_lines_after_damage(open()).await.unwrap(), lines_after_damage);
        }
    }
}

#[tokio::test]
async fn a_damaged_line_hides_no_other_line_of_any_tail() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log").display().to_string();
    let long = "e".repeat(swarm_protocol::logs::CHUNK_BYTES);
    fs::write(format!("{path}.1"), json(1, "a") + "\0\0" + &json(2, "b")).unwrap();
    let fragment = json(3, "lost")[..10].to_owned();
    fs::write(&path, [fragment, json(4, "c"), json(5, "d"), json(6, &long)].concat()).unwrap();

    for (tail, expected, lines_after_damage) in [
        (0, "", None),
        (2, "d;e;", None),
        (3, "c;d;e;", Some(2)),
        (4, "b;c;d;e;", Some(2)),
        (9, "a;b;c;d;e;", Some(2)),
    ] {
        let open = || open_json_files(&path, 2, LogExtent::LastLines(tail)).unwrap();
        let read = texts(read_json_lines(open(), EntryFilter::new(&grep("")).unwrap())).await;

        assert_eq!(read.replace(&long, "e"), expected);
        assert_eq!(count_lines_after_damage(open()).await.unwrap(), lines_after_damage);
    }
}

#[tokio::test]
async fn a_search_covers_the_rotated_files_and_matches_only_the_decoded_text() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log").display().to_string();
    fs::write(
        format!("{path}.2"),
        json(1, "one") + &json(2, "filler").repeat(2000) + "\0\0damaged\n",
    )
    .unwrap();
    fs::write(format!("{path}.1"), json(3, r#"\u003ctwo\u003e \"2\""#)).unwrap();
    fs::write(&path, json(4, "One more") + &json(5, "incomplete one")[..30]).unwrap();
    for (options, expected) in [
        (grep("(?i)one"), "one;One more;"),
        (grep(r#"^<two> "\d"$"#), "<two> \"2\";"),
        (grep("stdout|u003c|1970"), ""),
        (LogOptions { tail: Some(2), ..grep("(?i)one|two") }, "<two> \"2\";One more;"),
        (LogOptions { tail: Some(1), until: at(3), ..grep("") }, "filler;"),
        (LogOptions { since: at(4), details: true, ..grep("") }, "a=b+c One more;"),
        (LogOptions { stdout: false, ..grep("one") }, ""),
    ] {
        let open = || async {
            Ok(read_json_lines(
                open_json_files(&path, 5, LogExtent::All).unwrap(),
                EntryFilter::new(&options)?,
            ))
        };
        assert_eq!(
            texts(read_tail(options.tail, open).await.unwrap()).await,
            expected,
            "{options:?}"
        );
    }
    let end = read_json_lines(
        open_json_files(&path, 5, LogExtent::LastBytes(150)).unwrap(),
        EntryFilter::new(&grep("")).unwrap(),
    );
    let entries = end.try_collect::<Vec<_>>().await.unwrap().concat();
    assert_eq!(
        Vec::from_iter(timed_entries(&entries)),
        [(1, "1970-01-01T00:00:04.500000000Z", &b"One more\n"[..])]
    );
}

#[tokio::test]
async fn a_pattern_ignores_the_attributes_of_the_engines_entries() {
    let mut entries = bytes::BytesMut::new();
    for text in ["KEY=hit miss\n", "KEY=x a split hit", " hit\r\n"] {
        put_entry(1, &[b"1970-01-01T00:00:01.000000000Z ", text.as_bytes()], &mut entries);
    }
    let filter = EntryFilter::new(&LogOptions { details: true, ..grep("hit$|=hit") }).unwrap();
    assert_eq!(
        texts(filter_chunks(stream::iter([Ok(entries.freeze())]).boxed(), filter)).await,
        "KEY=x a split hit; hit\r;"
    );
}

#[tokio::test]
async fn a_kept_log_survives_the_agent_and_belongs_to_its_node() {
    let dir = tempfile::tempdir().unwrap();
    let node = NodeId::from_random([1; 16]);
    let archive = LogArchive::new(dir.path().to_owned());
    for (number, node, lines) in [
        (2, node, json(2, "b")),
        (1, node, json(1, "a")),
        (3, node, String::new()),
        (4, NodeId::from_random([2; 16]), json(4, "d")),
    ] {
        let task =
            EndedTask { log: kept_log(1, number), node, exit_code: 1, ended_at: at(number.into()) };
        archive.keep(task, Box::new(Cursor::new(lines))).await.unwrap();
    }
    fs::write(dir.path().join("incomplete"), "{").unwrap();
    let archive = LogArchive::new(dir.path().to_owned());
    let of_stack =
        |stack: &str| KeptLogSelector { stack: Some(stack.to_owned()), service_names: Vec::new() };
    assert_eq!(
        archive.list(node, of_stack("shop")).await.unwrap(),
        [kept_log(1, 1), kept_log(1, 2)]
    );
    assert_eq!(archive.list(node, of_stack("forum")).await.unwrap(), []);
    assert_eq!(texts(archive.read(kept_log(1, 2).task, &grep("")).await.unwrap()).await, "b;");
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 3);
}

#[test]
fn a_crash_loop_keeps_its_first_log_and_displaces_no_other_service() {
    let mut kept = Vec::<KeptLogHeader>::new();
    let node = NodeId::from_random([1; 16]);
    // A quiet service, the last good task of the other service, and then its crashes.
    let ends = [(1, 0), (2, 143)].into_iter().chain(std::iter::repeat_n((2, 1), 200));
    for (minute, (service, exit_code)) in (1..).zip(ends) {
        let time = at(60 * minute);
        let file_bytes = TOTAL_BYTES_MAX / 5;
        let mut header = KeptLogHeader {
            log: kept_log(service, 0),
            node,
            exit_code,
            ended_at: time,
            kept_at: time,
            is_repetition: false,
            file_bytes,
        };
        header.is_repetition = is_repetition(&header, &kept);
        kept.push(header);
        while let Some(index) = plan_removal(&kept, time) {
            kept.remove(index);
        }
    }
    assert_eq!(
        Vec::from_iter(kept.iter().map(|header| header.ended_at)),
        [1, 2, 3, 201, 202].map(|minute| at(60 * minute))
    );
    assert_eq!(plan_removal(&kept, at(7 * 24 * 3600 + 61)), Some(0));
    let mut small = vec![KeptLogHeader { file_bytes: 1, ..kept[4].clone() }; KEPT_LOGS_MAX];
    assert_eq!(plan_removal(&small, at(0)), None);
    small.push(kept[4].clone());
    assert_eq!(plan_removal(&small, at(0)), Some(0));
    // The first log is the largest service, but each of the others is one service of a larger
    // stack.
    small
        .iter_mut()
        .enumerate()
        .for_each(|(index, header)| header.log.service_name = index.to_string());
    small.swap(0, KEPT_LOGS_MAX);
    small[0].log.stack = None;
    assert_eq!(plan_removal(&small, at(0)), Some(1));
}
