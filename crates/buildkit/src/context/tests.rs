use std::os::unix::fs::symlink;
use std::time::{Duration, SystemTime};

use super::*;

/// Each word is a file, or a link as `PATH>TARGET`.
fn write_tree(root: &Path, words: &str) -> io::Result<()> {
    for word in words.split(' ') {
        let (path, target) = word.split_once('>').unwrap_or((word, ""));
        let path = root.join(path);
        fs::create_dir_all(path.parent().unwrap_or(root))?;
        if target.is_empty() { fs::write(path, "") } else { symlink(target, path) }?;
    }
    Ok(())
}

fn following(paths: &str) -> Selection {
    let followed = paths.split_whitespace().map(str::to_owned).collect();
    Selection { followed, ..Selection::default() }
}

fn paths(entries: &[Stat]) -> String {
    Vec::from_iter(entries.iter().map(|it| String::from_utf8_lossy(&it.path))).join(" ")
}

#[test]
fn listing_has_the_requested_paths_with_their_parents_and_link_targets() {
    let dir = tempfile::tempdir().unwrap();
    let tree =
        "a.txt a/b/c.go a/d a-b [id] now>v/2 v/1/x v/2/x v/2/y abs>/a.txt odd>[id] loop>loop/x";
    write_tree(dir.path(), tree).unwrap();
    let context = Context::new(dir.path(), None).unwrap();
    for (followed, expected) in [
        ("a-b a.txt a", "a a/b a/b/c.go a/d a-b a.txt"),
        ("/a/./b/ missing v/missing", "a a/b a/b/c.go"),
        ("*.txt", "a.txt"),
        ("a/**/*.go", "a a/b a/b/c.go"),
        ("now/x", "now v v/2 v/2/x"),
        ("n?w", "now v v/2 v/2/x v/2/y"),
        ("abs", "a.txt abs"),
        ("odd", "[id] odd"),
        ("loop", "loop"),
    ] {
        let entries = context.list(following(followed)).unwrap();

        assert_eq!(paths(&entries), expected, "{followed}");
    }
}

#[test]
fn no_request_leads_out_of_the_folder_or_to_an_ignored_file() {
    let dir = tempfile::tempdir().unwrap();
    let outside = dir.path().display();
    let tree =
        format!("key app/.env app/d/kept app/d/key app/up>.. app/abs>{outside} app/env>.env");
    write_tree(dir.path(), &tree).unwrap();
    fs::write(dir.path().join("app/.dockerignore"), ".*\nd\n!**/kept").unwrap();
    let context = Context::new(&dir.path().join("app"), None).unwrap();
    for (followed, expected) in [
        ("", "abs d d/kept env up"),
        ("..", "abs d d/kept env up"),
        ("../key", ""),
        (format!("{outside}/key").as_str(), ""),
        ("up/key", "up"),
        ("abs/key", "abs"),
        (".env d/key", ""),
        ("env", "env"),
    ] {
        let excluded = Patterns::new(["!.env", "!d/key"]);

        let entries = context.list(Selection { excluded, ..following(followed) }).unwrap();

        assert_eq!(paths(&entries), expected, "{followed}");
    }
}

#[test]
fn malformed_pattern_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    for (pattern, expected) in
        [("key[0-9", false), ("a[]", false), ("a\\", false), ("\\[[^0-9]", true)]
    {
        fs::write(dir.path().join(".dockerignore"), pattern).unwrap();

        assert_eq!(Context::new(dir.path(), None).is_ok(), expected, "{pattern}");
    }
}

#[test]
fn edit_that_keeps_size_and_time_is_noticed_and_the_listed_time_stays_exact() {
    let dir = tempfile::tempdir().unwrap();
    let context = Context::new(dir.path(), None).unwrap();
    let backdated = || {
        let mut all = Vec::new();
        context.backdated_files(&mut |path, changed| all.push((path.to_owned(), changed)));
        all
    };
    let write = |text: &str| {
        let path = dir.path().join("file");
        fs::write(&path, text).unwrap();
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(7);
        File::open(&path).unwrap().set_modified(time).unwrap();
        fs::metadata(path).unwrap().ctime_nsec()
    };
    let written_at = write("one");
    let before = backdated();
    fs::write(dir.path().join("ordinary"), "edit").unwrap();
    assert_eq!(backdated(), before);

    // The kernel's clock for files advances in steps.
    while write("two") == written_at {}

    assert_ne!(backdated(), before);
    assert_eq!(context.list(Selection::default()).unwrap()[0].modified_ns, 7_000_000_000);
}
