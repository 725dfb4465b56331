use super::*;
use std::{
    fs,
    io::Write as _,
    path::{Path, PathBuf},
    process::Command,
};

struct Folder {
    _temp: tempfile::TempDir,
    root: PathBuf,
}

impl Folder {
    fn with(script: &str) -> Self {
        let temp = tempfile::tempdir().unwrap();
        let folder = Self { root: temp.path().canonicalize().unwrap(), _temp: temp };
        folder.shell(script);
        folder
    }

    fn shell(&self, script: &str) -> String {
        let output = Command::new("sh")
            .args(["-ec", &format!("umask 022; {script}")])
            .current_dir(&self.root)
            .output()
            .unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    fn open(&self, path: &str) -> Directory {
        Directory::open(&self.root.join(path), LinkPolicy::None).unwrap()
    }
}

#[test]
fn the_work_stays_in_a_directory_whose_name_becomes_a_link() {
    let folder = Folder::with("mkdir staging outside");
    let staging = folder.open("staging");

    folder.shell("mv staging moved; ln -s outside staging");
    staging.ensure_descendant(Path::new("a/b"), 0o755).unwrap().replace_file("file", b"").unwrap();

    assert_eq!(folder.shell("find outside moved -type f"), "moved/a/b/file\n");
}

#[test]
fn no_name_and_no_link_leaves_a_directory() {
    let folder = Folder::with(
        "mkdir -p inside/real outside/sub; touch outside/file; ln -s ../../outside inside/real/link",
    );
    let inside = folder.open("inside");

    for path in
        ["..", "../outside", "real/../../outside", "real/link", "real/link/sub", "real/link/new"]
    {
        assert!(inside.descendant(Path::new(path)).is_err(), "{path}");
        assert!(inside.ensure_descendant(Path::new(path), 0o755).is_err(), "{path}");
        assert!(inside.open_file(format!("{path}/file")).is_err(), "{path}");
        assert!(inside.create_file(format!("{path}/new"), 0o600).is_err(), "{path}");
    }

    assert_eq!(folder.shell("ls outside"), "file\nsub\n");
}

#[test]
fn only_a_regular_file_is_opened() {
    let folder = Folder::with("echo text >file; ln -s file link; mkfifo pipe; mkdir directory");
    let directory = folder.open("");

    let results =
        ["file", "link", "pipe", "directory"].map(|name| directory.read_file(name, 5).ok());

    assert_eq!(results, [Some(b"text\n".to_vec()), None, None, None]);
    assert_eq!(
        directory.read_file("file", 4).unwrap_err().kind(),
        std::io::ErrorKind::FileTooLarge
    );
}

#[test]
fn a_replacement_writes_through_no_link() {
    let folder = Folder::with(
        "printf kept >outside; ln -s outside soft; ln outside hard; ln -s outside .soft.new; ln outside .hard.new",
    );

    for name in ["soft", "hard"] {
        folder.open("").replace_file(name, b" new").unwrap();
    }

    assert_eq!(folder.shell("cat outside soft hard"), "kept new new");
}

#[test]
fn a_removal_follows_no_link_and_has_no_limit_of_depth() {
    let folder = Folder::with(
        "mkdir -p tree/other outside; touch outside/file tree/other/file; ln -s ../outside tree/link",
    );
    (0..1500).fold(folder.open("tree"), |parent, _| parent.create_child("d", 0o755).unwrap());

    for _ in 0..2 {
        folder.open("").remove_tree("tree").unwrap();
    }

    assert_eq!(folder.shell("find . | sort"), ".\n./outside\n./outside/file\n");
}

#[test]
fn an_exchanged_output_file_is_an_error_and_keeps_the_earlier_one() {
    let folder = Folder::with("printf earlier >archive");
    let output = OutputFile::create(&folder.root.join("archive")).unwrap();
    output.file().write_all(b"new").unwrap();

    folder.shell("for name in .tmp*; do mv $name taken; echo forged >$name; done");

    assert!(output.finish().is_err());
    assert_eq!(folder.shell("cat archive"), "earlier");
}

#[test]
fn the_strict_policies_refuse_a_link_below_the_top_level() {
    let folder = Folder::with("mkdir real; ln -s real link");

    for policy in [LinkPolicy::None, LinkPolicy::TopLevel] {
        for path in ["link", "link/missing"].map(|path| folder.root.join(path)) {
            assert!(is_refused_link(&real_path(&path, policy).unwrap_err()));
            assert!(is_refused_link(&Directory::ensure(&path, policy, 0o755).unwrap_err()));
        }
    }

    assert_eq!(
        real_path(&folder.root.join("link/missing"), LinkPolicy::All).unwrap(),
        folder.root.join("real/missing")
    );
}

#[test]
#[ignore = "needs root"]
fn root_follows_no_link_that_gains_another_user_anything() {
    let folder = Folder::with(
        "mkdir etc admin home home/release home/of-root open open/sub; mkdir -m 1777 tmp; chmod 777 open; chown 1000 home home/release
        echo secret >etc/file; ln -s ../etc admin/link; ln -s ../etc tmp/of-root; ln -s sub open/inner; ln -s ../etc open/outer
        ln -s ../../etc home/of-root/link; ln -s ../home/stolen admin/chain; ln -s ../etc admin/twice; ln -P admin/twice tmp/twice
        ln -s release home/current; ln -s ../etc home/stolen; ln -s ../etc tmp/stolen; ln -s ../etc/new home/dangling
        chown -h 1000 home/current home/stolen tmp/stolen home/dangling",
    );
    let ensure = |link: &str| {
        Directory::ensure(&folder.root.join(link).join("new"), LinkPolicy::Protected, 0o755)
    };

    for link in [
        "home/stolen",
        "home/dangling",
        "home/of-root/link",
        "admin/chain",
        "tmp/stolen",
        "tmp/twice",
        "open/outer",
    ] {
        assert!(is_refused_link(&ensure(link).unwrap_err()), "{link}");
        assert!(
            is_refused_link(&read_input(folder.root.join(link).join("file")).unwrap_err()),
            "{link}"
        );
        assert!(
            is_refused_link(&OutputFile::create(&folder.root.join(link).join("file")).unwrap_err()),
            "{link}"
        );
    }
    assert_eq!(folder.shell("ls -A etc"), "file\n");

    for link in ["admin/link", "tmp/of-root", "home/current", "open/inner"] {
        ensure(link).unwrap();
        assert!(fs::metadata(folder.root.join(link).join("new")).is_ok(), "{link}");
    }
}
