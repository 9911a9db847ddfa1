//! Export and import with GNU tar.

use std::fs;
use std::path::{Path, PathBuf};

use swarm_storage::transfer::Error;
use swarm_storage::transfer::archive::{self, TopFolder, export};
use tempfile::tempdir;
use tokio::io::AsyncRead;

use crate::transfer::fixture::{Folders, new_folder, set_attribute, sh};

async fn import(folder: &Path, input: impl AsyncRead + Send + Unpin) -> Result<(), Error> {
    archive::import(folder, input, TopFolder::Report).await.map(|top| assert_eq!(top, None))
}

#[tokio::test]
#[ignore = "needs root"]
async fn import_of_export_keeps_attributes_and_holes() {
    let folders = Folders::new();
    folders.fill();
    let mut archive = Vec::new();

    export(&folders.source, &mut archive).await.unwrap();
    import(&folders.target, archive.as_slice()).await.unwrap();

    folders.assert_equal();
    let again = import(&folders.target, archive.as_slice()).await;
    assert!(matches!(again, Err(Error::Invalid { subject: "target", .. })));
}

#[tokio::test]
#[ignore = "needs root"]
async fn export_and_import_of_trusted_attribute_are_refused() {
    let folders = Folders::new();
    sh(&folders.source, "mkdir layer");
    set_attribute(&folders.source, "layer", "trusted.overlay.opaque", b"y");
    let archive = sh(&folders.source, "tar c --xattrs --xattrs-include='*' .");

    let exported = export(&folders.source, tokio::io::sink()).await;
    let imported = import(&folders.target, archive.as_slice()).await;

    for error in [exported.unwrap_err(), imported.unwrap_err()] {
        assert!(error.to_string().contains("trusted.overlay.opaque"), "{error}");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn import_compressed_or_padded_archive_succeeds() {
    let source = tempdir().unwrap();
    for script in ["tar cz a", "tar c a; head -c 1000000 /dev/zero"] {
        let copy = tempdir().unwrap();
        let archive = sh(source.path(), &format!("echo text > a; {script}"));

        import(copy.path(), archive.as_slice()).await.unwrap();

        assert_eq!(fs::read(copy.path().join("a")).unwrap(), b"text\n");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn import_empty_truncated_or_foreign_input_fails() {
    let source = tempdir().unwrap();
    sh(source.path(), "head -c 2048 /dev/zero > zeros; echo b > b");
    for script in [
        "true",
        "echo text",
        "seq 100000",
        "head -c 10240 /dev/zero",
        "tar c zeros b | head -c 1000",
        // Cut between the members, after data that looks like an end marker.
        "tar c zeros b | head -c 2560",
        "tar c zeros b | head -c 2560 | gzip",
        "tar c zeros b | head -c 3100",
        "tar c zeros b | head -c 4096",
        "tar cz zeros b | head -c -4",
    ] {
        let copy = tempdir().unwrap();

        let imported = import(copy.path(), sh(source.path(), script).as_slice()).await;

        assert!(matches!(imported, Err(Error::Invalid { .. } | Error::Program { .. })), "{script}");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn import_hostile_archive_writes_nothing_outside() {
    let host = tempdir().unwrap();
    let outside = new_folder(host.path(), "outside");
    let archive = sh(
        host.path(),
        r#"touch a b c; ln -s "$PWD/outside" link
           tar cP --transform "s,^a$,../outside/a,;s,^b$,$PWD/outside/b,;s,^c$,link/c," \
               link a b c"#,
    );

    let imported = import(&new_folder(host.path(), "volume"), archive.as_slice()).await;

    assert!(imported.is_err());
    assert_eq!(fs::read_dir(outside).unwrap().count(), 0);
}

#[tokio::test]
#[ignore = "needs root"]
async fn import_of_only_a_link_is_refused() {
    let host = tempdir().unwrap();
    sh(
        host.path(),
        "mkdir -p v/pg other; ln -s ../.pool/pg-1/data v/pg/_data; touch v/pg/copy.json
         ln -s /etc other/a; ln -s /etc other/b",
    );
    for packed in ["-C v/pg _data", "-z v/pg/_data", "v/pg", "-C v/pg .", "v"] {
        for wanted in [TopFolder::Report, TopFolder::Keep, TopFolder::Strip] {
            let copy = tempdir().unwrap();
            let tar = sh(host.path(), &format!("tar -c {packed}"));

            let error = archive::import(copy.path(), tar.as_slice(), wanted).await.unwrap_err();

            assert!(error.to_string().contains("but no data"), "{packed}: {error}");
        }
    }
    let links = sh(host.path(), "tar -c other/a other/b");
    for (wanted, is_taken) in [(TopFolder::Report, false), (TopFolder::Keep, true)] {
        let copy = tempdir().unwrap();
        assert_eq!(archive::import(copy.path(), links.as_slice(), wanted).await.is_ok(), is_taken);
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn import_reports_and_strips_the_folder_that_was_packed() {
    let host = tempdir().unwrap();
    sh(
        host.path(),
        "mkdir -p v/pg/_data/pgdata lib/db/db; touch v/pg/volume.json v/pg/_data/pgdata/a lib/db/db/a
         echo attributes >lib/._db",
    );
    for (packed, top, stripped) in [
        ("-C v/pg _data", Some("_data"), "./pgdata/a"),
        ("-z ./v/pg/_data/", Some("v/pg/_data"), "./pgdata/a"),
        ("v/pg", Some("v/pg/_data"), "./pgdata/a"),
        ("-C v/pg .", Some("_data"), "./pgdata/a"),
        ("lib/db", Some("lib/db"), "./db/a"),
        ("-C lib db", Some("db"), "./db/a"),
        ("-C lib ._db db", Some("db"), "./db/a"),
        ("lib/db/db/a", Some("lib/db/db"), "./a"),
        ("-C v/pg/_data .", None, "./a"),
    ] {
        let tar = sh(host.path(), &format!("tar -c {packed}"));
        let [asked, copy] = [(); 2].map(|()| tempdir().unwrap());

        let found = archive::import(asked.path(), tar.as_slice(), TopFolder::Report).await;
        archive::import(copy.path(), tar.as_slice(), TopFolder::Strip).await.unwrap();

        assert_eq!(found.unwrap(), top.map(PathBuf::from), "{packed}");
        let left = String::from_utf8(sh(copy.path(), "find . -type f -o -empty")).unwrap();
        assert_eq!(left.trim(), stripped, "{packed}");
    }
    for (script, reason) in [
        ("tar -c v lib", "no single top folder"),
        ("echo rows >v/pg/dump.sql; tar -c v/pg", "dump.sql is outside"),
    ] {
        let copy = tempdir().unwrap();
        let tar = sh(host.path(), script);
        let error =
            archive::import(copy.path(), tar.as_slice(), TopFolder::Strip).await.unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn stripped_folder_keeps_all_attributes() {
    let folders = Folders::new();
    folders.fill();
    sh(&folders.source, "chown 70:71 .; chmod 2750 .");
    let pack = "tar -cS --format=posix --acls --xattrs --xattrs-include='*' -C .. source";
    let tar = sh(&folders.source, pack);

    archive::import(&folders.target, tar.as_slice(), TopFolder::Strip).await.unwrap();

    folders.assert_equal();
}

#[tokio::test(start_paused = true)]
async fn import_stalled_input_times_out() {
    let copy = tempdir().unwrap();
    let (_sender, input) = tokio::io::duplex(1);

    let error = import(copy.path(), input).await.unwrap_err();

    assert_eq!(error.to_string(), "cannot read the archive: no progress for 5 minutes");
}
