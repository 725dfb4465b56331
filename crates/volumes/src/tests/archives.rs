use super::*;
use crate::tree::{Inode, SELINUX_XATTR};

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
        let parts =
            archive.chunks(50_000).chain([&[][..]]).map(|part| Message::Archive(part.to_vec()));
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
#[ignore = "needs root"]
fn no_archive_carries_an_selinux_label_to_another_host() {
    let source = Node::with_files("echo a >file");
    let file = |node: &Node| {
        Inode::resolve(&node.data().join("file"), swarm_files::beneath::LinkPolicy::All).unwrap()
    };
    file(&source).set_xattr(SELINUX_XATTR, b"system_u:object_r:shadow_t:s0").unwrap();
    let has_label = |archive: &[u8]| archive.windows(8).any(|window| window == b"shadow_t");
    let by_tar = source.shell("tar -c --xattrs --xattrs-include='*' --format=posix .");
    let target = Node::new();

    import(&target, &by_tar).unwrap();

    assert!(has_label(&by_tar) && !has_label(&export(&source)));
    assert_eq!(file(&target).read_xattr(SELINUX_XATTR).unwrap(), None);
}

#[test]
fn holes_take_no_space_in_an_archive() {
    let source =
        Node::with_files("echo a >file; truncate -s 1G file; echo b >>file; truncate -s 2G hollow");
    let check = "test $(stat -c %s hollow) = 2147483648; test $(du -sk | cut -f1) -lt 4000; head -c 2 file; tail -c 2 file";

    let own = export(&source);

    assert!(own.len() < 2 << 20, "{}", own.len());
    for archive in [&own, &source.shell("tar -c --sparse --format=posix .")] {
        let target = Node::new();
        import(&target, archive).unwrap();
        assert_eq!(target.shell(check), b"a\nb\n");
    }
    fs::write(source.data().with_file_name("own.tar"), own).unwrap();
    assert_eq!(
        source.shell(&format!("mkdir ../by-tar; cd ../by-tar; tar -xf ../own.tar; {check}")),
        b"a\nb\n"
    );
}

#[test]
fn a_sparse_map_must_fit_its_file_and_its_entry() {
    let archive = export(&Node::with_files("truncate -s 2M a; echo b >>a"));
    let map = b"2\n0\n0\n2097152\n2\n";
    let at = archive.windows(map.len()).position(|window| window == map).unwrap();

    for wrong in [
        "2\n0\n0\n2097153\n2\n",
        "2\n0\n0\n2097152\n1\n",
        "2\n9\n0\n0000000\n2\n",
        "3\n0\n0\n2097152\n2\n",
    ] {
        let mut damaged = archive.clone();
        damaged[at..at + map.len()].copy_from_slice(wrong.as_bytes());
        assert_refused(import(&Node::new(), &damaged), "the map of a sparse file");
    }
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
    for script in [
        "tar -cP dir/../b",
        "tar -c link link/a",
        "tar -c --transform s,dir/,link/,RS link dir/a b",
    ] {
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
    let imported =
        node.call(Request::Import { volume: NAME.into(), labels: Labels::new() }, |mut stream| {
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

/// Has the entries `user::rwx`, `user:UID:rwx`, `group::--x`, `group:54322:r--`, `mask::rw-` and
/// `other::---`.
fn acl_with_user(uid: u32) -> Vec<u8> {
    let words =
        [2, 0x7_0001, !0, 0x7_0002, uid, 0x1_0004, !0, 0x4_0008, 54322, 0x6_0010, !0, 0x20, !0];
    words.into_iter().flat_map(u32::to_le_bytes).collect()
}

fn read_xattr(node: &Node, file: &str, name: &str) -> Option<Vec<u8>> {
    xattr::get_deref(node.data().join(file), name).ok().flatten()
}

/// Has one entry of the regular type.
fn archive_with_records(path: &str, records: &[(&str, &str)]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    builder
        .append_pax_extensions(records.iter().map(|(key, value)| (*key, value.as_bytes())))
        .unwrap();
    let mut header = tar::Header::new_ustar();
    header.set_metadata(&tempfile::tempfile().unwrap().metadata().unwrap());
    header.set_mode(0o710);
    builder.append_data(&mut header, path, std::io::empty()).unwrap();
    builder.into_inner().unwrap()
}

#[test]
fn an_archive_has_limited_headers_and_depth() {
    let target = Node::new();
    let long_text = "a".repeat(1 << 20);
    let deep_path = "a/".repeat(201);

    for key in ["path", "SCHILY.acl.access", "SCHILY.xattr.user.a", "GNU.sparse.map"] {
        assert_refused(
            import(&target, &archive_with_records("a", &[(key, &long_text)])),
            "an extended header of the archive is too large",
        );
    }
    assert_refused(
        import(&target, &archive_with_records("a", &[("path", &deep_path)])),
        "more than 200 levels",
    );

    assert!(target.names().is_empty());
}

#[test]
fn the_acls_of_gnu_tar_are_imported_unless_an_id_is_missing() {
    let [access, default] = ["system.posix_acl_access", "system.posix_acl_default"];
    for (uid, script) in [(54321, "tar -c --acls ."), (0, "tar -c --acls --xattrs .")] {
        let source =
            Node::with_files("mkdir -m 2755 dir; touch file dir/plain; touch -d @5 . * dir/*");
        let acls = [("file", access), ("dir", access), ("dir", default), (".", default)];
        for (file, name) in acls {
            xattr::set_deref(source.data().join(file), name, &acl_with_user(uid)).unwrap();
        }
        let target = Node::new();
        import(&target, &source.shell(script)).unwrap();
        assert_eq!(target.files(), source.files());
        assert_eq!(
            acls.map(|(file, name)| read_xattr(&target, file, name)),
            acls.map(|_| Some(acl_with_user(uid)))
        );
        assert_eq!(read_xattr(&target, "dir/plain", access), None);
        if uid == 0 {
            assert_refused(
                import(&Node::new(), &source.shell("tar -c --acls file")),
                "/file: the ACL names the user \"root\" without",
            );
        }
    }
}

#[test]
fn the_records_of_bsdtar_are_imported() {
    let records = [
        (
            "SCHILY.acl.access",
            "user::rwx,group::--x,other::---,user:root:rwx:70,group:54322:r--,mask::rw-",
        ),
        ("LIBARCHIVE.xattr.user.a%20%C3%A9", "MTI"),
        ("SCHILY.xattr.user.a%20%C3%A9", "12"),
        ("SCHILY.fflags", "nodump"),
    ];
    let node = Node::new();
    import(&node, &archive_with_records("dir/", &records)).unwrap();
    assert!(node.data().join("dir").is_dir());
    assert_eq!(read_xattr(&node, "dir", "system.posix_acl_access"), Some(acl_with_user(70)));
    assert_eq!(read_xattr(&node, "dir", "user.a é").unwrap(), b"12");
}

#[test]
fn metadata_that_an_import_cannot_apply_is_refused() {
    let source = Node::with_files("truncate -s 1M a");
    let target = Node::new();
    for (options, reason) in [
        ("-H gnu --sparse", "/a: sparse"),
        ("-H posix --sparse --sparse-version 0.1", "/a: sparse"),
        ("-H gnu --incremental", "incremental"),
        ("-H posix --incremental", "incremental"),
        ("-H posix --pax-option uid=7", "global header"),
    ] {
        assert_refused(import(&target, &source.shell(&format!("tar -c {options} ."))), reason);
    }
    for (record, reason) in [
        (("SCHILY.acl.ace", "owner@:rwx::allow"), "NFSv4"),
        (("SCHILY.acl.access", "user::all"), "is invalid"),
        (("SCHILY.acl.access", "user:7:r--,user:7:rwx"), "is invalid"),
        (("SCHILY.acl.access", "user:7:r--"), "could not set"),
        (("LIBARCHIVE.xattr.user.a", "MTI"), "LIBARCHIVE.xattr.user.a"),
        (("MSWINDOWS.rawsd", "AQ"), "MSWINDOWS.rawsd"),
    ] {
        assert_refused(import(&target, &archive_with_records("a", &[record])), reason);
    }
    assert!(target.names().is_empty());
    import(&target, &source.shell("tar -c -H posix --label backup --pax-option comment=text ."))
        .unwrap();
}
