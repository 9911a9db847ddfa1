//! Export and import with GNU tar.

use std::fs;

use swarm_transfer::Error;
use swarm_transfer::archive::{export, import};
use tempfile::tempdir;

use crate::fixture::{Folders, new_folder, set_attribute, sh};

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

#[tokio::test(start_paused = true)]
async fn import_stalled_input_times_out() {
    let copy = tempdir().unwrap();
    let (_sender, input) = tokio::io::duplex(1);

    let error = import(copy.path(), input).await.unwrap_err();

    assert_eq!(error.to_string(), "cannot read the archive: no progress for 5 minutes");
}
