use super::*;

fn export(node: &Node) -> Vec<u8> {
    let mut archive = Vec::new();
    let exported = node.call(Request::Export { volume: NAME.into() }, |mut stream| {
        stream.receive().unwrap();
        while let Message::Archive(part) = stream.receive().unwrap() {
            archive.extend(part);
        }
    });
    exported.map(|()| archive).unwrap()
}

fn import(node: &Node, archive: &[u8]) -> Result {
    node.call(Request::Import { volume: NAME.into(), labels: Labels::new() }, |mut stream| {
        let parts = archive.chunks(50_000).chain([&[][..]]).map(|part| Message::Archive(part.to_vec()));
        // A node that refuses stops reading.
        drop(parts.chain([Message::Install]).try_for_each(|message| stream.send(message)));
    })
}

#[test]
fn an_archive_keeps_every_property_and_gnu_tar_agrees() {
    let source = Node::with_every_kind_of_file();
    for archive in [export(&source), source.shell("tar -c --xattrs --format=posix .")] {
        let target = Node::new();
        import(&target, &archive).unwrap();
        assert_eq!(target.files(), source.files());
        assert_eq!(target.names(), [NAME]);
    }
    fs::write(source.data().with_file_name("own.tar"), export(&source)).unwrap();
    source.shell("tar --compare -f ../own.tar >&2");
    let target = Node::new();
    import(&target, &source.shell("tar -c --format=gnu far 0*/0*")).unwrap();
    assert_eq!(target.shell("cat far"), b"b\n");
}

#[test]
fn a_truncated_or_damaged_archive_leaves_nothing() {
    let source = Node::with_files("seq 999 >a");
    let archive = export(&source);
    let target = Node::new();
    for length in (0..archive.len()).step_by(256) {
        assert_refused(import(&target, &archive[..length]), "truncated");
    }
    assert_refused(import(&target, &archive.repeat(2)), "after its end");
    assert_refused(import(&target, &source.shell("tar -cz .")), "not a plain tar");
    assert!(target.names().is_empty());
}

#[test]
fn an_import_stays_in_its_volume() {
    let source = Node::with_files("mkdir dir; touch dir/a; ln dir/a b; ln -s dir link");
    for script in ["tar -cP dir/../b", "tar -c link link/a", "tar -c --transform s,dir/,link/,RS link dir/a b"] {
        assert_refused(import(&Node::new(), &source.shell(script)), "leads through");
    }
}

#[test]
fn an_import_needs_an_empty_and_unused_volume() {
    let node = Node::with_files("touch a");
    let archive = export(&node);
    assert_refused(import(&node, &archive), "is not empty");
    node.shell("rm a");
    node.set_user(true, true);
    assert_refused(import(&node, &archive), "container db uses");
    node.set_user(true, false);
    import(&node, &archive).unwrap();
}

#[test]
fn an_import_is_unfinished_until_its_files_are_installed() {
    let node = Node::new();
    let is_unfinished = || crate::unfinished_import(NAME, &node.data()).unwrap().is_some();
    let mut observed = Vec::new();
    let imported = node.call(Request::Import { volume: NAME.into(), labels: Labels::new() }, |mut stream| {
        stream.receive().unwrap();
        stream.send(Message::Archive(vec![0; 1024])).unwrap();
        for message in [Message::Archive(Vec::new()), Message::Install] {
            stream.send(message).unwrap();
            stream.receive().unwrap();
            observed.push(is_unfinished());
        }
    });
    assert_eq!((imported, observed), (Ok(()), vec![true, false]));
}
