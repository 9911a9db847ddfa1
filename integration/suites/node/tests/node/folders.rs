//! A host folder with data is saved and restored like a volume, and stays a real folder at its path.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use node_test::{Node, Ran, until};
use tempfile::TempDir;
use testbed::{Config, Layers, busybox};

const ENV: &str = "RESTIC_PASSWORD=correct-horse\n";
pub(crate) const SHOP: &str = r#"
name: shop
services:
  db:
    <<: &quick
      image: db:1
      stop_grace_period: 0s
      deploy: {restart_policy: {delay: 100ms}, update_config: {monitor: 1ms}}
    volumes: [./pg:/var/lib/db]
  web:
    <<: *quick
    image: web:1
    volumes: [uploads:/uploads]
volumes:
  uploads:
    labels: {swarm.backup.schedule: 15 4 * * *, swarm.backup.keep: monthly=12}
"#;

/// A project and a repository, which outlive a node.
pub(crate) struct Project {
    dir: TempDir,
    pub(crate) node: Node,
}

impl Project {
    pub(crate) fn new(compose: &str) -> Self {
        let project = Self { dir: tempfile::tempdir().unwrap(), node: Node::founded() };
        let cmd = ["busybox", "httpd", "-f", "-p", "5432"].map(String::from).to_vec();
        let web = Config { cmd, ..Config::default() };
        project.node.load(&busybox("web:1", &web, Layers::Plain));
        let volumes = vec!["/var/lib/db".to_owned()];
        let db = Config { volumes, exposed: vec!["5432/tcp".to_owned()], ..web };
        project.node.load(&busybox("db:1", &db, Layers::Plain));
        project.write("../env", ENV);
        fs::create_dir(project.path("../repository")).unwrap();
        project.write("compose.yaml", compose);
        let _ = project.swarm("secret create env ../env").ok();
        let repository = project.repository();
        let _ = project.swarm(&format!("update {repository} --backup-secret env")).ok();
        let _ = project.swarm("backup-key ../key").ok();
        project
    }

    /// Loses the host, and takes the project to another one.
    pub(crate) fn on(self, host: fn() -> Node) -> Self {
        let Self { dir, node } = self;
        drop(node);
        Self { dir, node: host() }
    }

    fn repository(&self) -> String {
        format!("--backup-repository {}/repository", self.dir.path().display())
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join("shop").join(name)
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        fs::create_dir_all(self.path("")).unwrap();
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), text).unwrap();
    }

    pub(crate) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    pub(crate) fn swarm(&self, line: &str) -> Ran {
        let mut command = self.node.command(&Vec::from_iter(line.split_whitespace()));
        Ran::new(line.to_owned(), &command.current_dir(self.path("")).output().unwrap())
    }

    /// The name of the volume of a folder, once the node has marked it.
    pub(crate) fn volume(&self, folder: &str) -> String {
        until(&format!("{folder} has a volume"), || {
            let listed = self.swarm("volume ls --format json");
            let rows = listed.objects();
            let path = self.path(folder);
            let row = rows.iter().find(|it| it["Folder"] == path.to_str().unwrap());
            let marked = row.filter(|it| it["Mountpoint"] != "");
            marked.map(|it| it["Name"].as_str().unwrap().to_owned()).ok_or(listed.to_string())
        })
    }

    pub(crate) fn store(&self, text: &str) {
        let _ = self.node.inside("shop_db.1", &format!("echo {text} >/var/lib/db/rows")).ok();
        let _ = self.node.inside("shop_web.1", &format!("echo {text} >/uploads/file")).ok();
    }

    #[track_caller]
    pub(crate) fn has(&self, text: &str) {
        for (task, file) in [("shop_db.1", "/var/lib/db/rows"), ("shop_web.1", "/uploads/file")] {
            until(&format!("{task} has `{text}`"), || {
                let read = self.node.inside(task, &format!("cat {file}"));
                if read.stdout.trim() == text {
                    Ok(())
                } else {
                    Err(format!("{read}{}", self.tasks()))
                }
            });
        }
    }

    #[track_caller]
    fn shows(&self, line: &str, text: &str) {
        until(&format!("`{line}` shows `{text}`"), || match self.swarm(line) {
            ran if ran.stdout.contains(text) => Ok(()),
            ran => Err(ran.to_string()),
        });
    }

    fn tasks(&self) -> Ran {
        self.swarm("stack ps --no-trunc shop")
    }

    fn crash(&self) {
        let task = self.node.running("shop_db", 1).remove(0);
        self.node.process(&task.id).kill();
    }

    fn entries(&self) -> Vec<String> {
        let all = fs::read_dir(self.path("")).unwrap().flatten();
        let mut names = Vec::from_iter(all.map(|it| it.file_name().into_string().unwrap()));
        names.sort();
        names
    }
}

/// A file system in memory.
struct Mounted(PathBuf);

impl Mounted {
    fn at(path: &Path) -> Self {
        fs::create_dir_all(path).unwrap();
        assert!(
            Command::new("mount")
                .args(["-t", "tmpfs", "none"])
                .arg(path)
                .status()
                .unwrap()
                .success()
        );
        Self(path.to_owned())
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

#[test]
#[ignore = "needs root"]
fn story_folder_goes_back_with_its_stack_and_outlives_its_volume() {
    let shop = Project::new(SHOP);
    let _ = shop.swarm("up").ok();
    let volume = shop.volume("pg");
    shop.shows(&format!("volume inspect {volume}"), "15 4 * * *");
    shop.store("saved");
    let _ = shop.swarm("stack backup shop").ok();
    shop.store("mistake");

    let restored = shop.swarm("stack restore --yes --at now shop");

    assert!(
        !format!("{}{}", restored.ok(), restored.stderr).contains("not restored"),
        "{restored}"
    );
    shop.has("saved");
    assert_eq!(shop.read("pg/rows"), "saved\n");
    assert!(!shop.path("pg").is_symlink());
    assert_eq!(shop.entries(), ["compose.yaml", "pg"]);

    let _ = restored.follow("--snapshot", |it| shop.swarm(&format!("{} --yes", it.join(" ")))).ok();
    shop.has("mistake");

    let _ = shop.swarm("up --project-name trial --data-from shop").ok();
    assert_eq!(shop.node.inside("trial_db.1", "cat /var/lib/db/rows").ok(), "mistake");
    let [source, fork] = ["shop_db.1", "trial_db.1"].map(|it| shop.node.inside(it, "hostname"));
    assert_eq!(fork.ok(), source.ok());
    let _ = shop.swarm("down --project-name trial --volumes --yes").ok();
    assert!(!shop.swarm("volume ls --quiet").ok().contains("trial"));

    let by_name = shop.swarm(&format!("run --rm --volume {volume}:/data web:1 true"));
    assert!(by_name.stderr.contains("stands for a host folder"), "{by_name}");
    let history =
        shop.swarm(&format!("volume update --label-add swarm.volume.history=1h {volume}"));
    assert!(history.refusal().contains("need a named volume"), "{history}");
    assert!(shop.swarm(&format!("volume rm {volume}")).refusal().contains("shop_db"));
    let _ = shop.swarm("down --volumes --yes").ok();
    assert!(!shop.swarm("volume ls --quiet").ok().lines().any(|it| it == volume));
    assert_eq!(shop.read("pg/rows"), "mistake\n");
    let pathless = shop.swarm(&format!("volume restore --yes --node self {volume}"));
    assert!(pathless.refusal().contains("path is no longer recorded"), "{pathless}");

    let _ = shop.swarm("up").ok();
    assert_eq!(shop.volume("pg"), volume);
    let _ = shop.swarm(&format!("volume restore --yes {volume}")).ok();
    assert_eq!(shop.read("pg/rows"), "saved\n");
}

#[test]
#[ignore = "needs root"]
fn verified_folder_returns_to_its_path_after_all_hosts_are_lost() {
    let check = "  check:\n    image: web:1\n    command: grep saved /pg/rows\n    deploy: {mode: replicated-job}\n    \
                 volumes: ['./pg:/pg:ro']\n    labels: {swarm.rehearsal.check: 'true'}\nvolumes:\n";
    let shop = Project::new(&SHOP.replace("\nvolumes:\n", &format!("\n{check}")));
    let _ = shop.swarm("up").ok();
    let _ = shop.volume("pg");
    shop.store("saved");
    let _ = shop.swarm("stack backup shop").ok();
    let _ = shop.swarm("stack backup --verify shop").ok();
    let _ = shop.swarm("backup").ok();
    // The user clones the project on the new host.
    let shop = shop.on(Node::start);
    fs::remove_dir_all(shop.path("pg")).unwrap();
    shop.write("pg/.gitkeep", "");

    let repository = shop.repository();
    let restored = shop.swarm(&format!(
        "restore --take-over {repository} --env-file ../env --key-file ../key --wait-for-nodes 0s"
    ));

    let _ = restored.ok();
    assert!(!restored.stderr.contains("is in no backup"), "{restored}");
    shop.has("saved");
    assert_eq!(shop.read("pg/rows"), "saved\n");
}

#[test]
#[ignore = "needs root"]
fn database_does_not_restart_on_its_emptied_folder_until_a_user_agrees() {
    let shop = Project::new(SHOP);
    let _ = shop.swarm("up").ok();
    let record = shop.node.dir().join("state/volumes").join(shop.volume("pg")).join("folder.json");
    let fill = || {
        shop.store("saved");
        until("the node has seen the files", || match fs::read_to_string(&record).unwrap() {
            text if text.contains("\"filled_by\":null") => Err(text),
            _ => Ok(()),
        });
    };
    fill();

    fs::remove_dir_all(shop.path("pg")).unwrap();
    shop.crash();

    shop.shows("stack ps --no-trunc shop", "its folder is empty");
    assert!(!shop.path("pg").exists());
    assert!(shop.swarm("stack backup shop").refusal().contains("its folder is empty"));
    let asked = shop.swarm("up");
    assert!(asked.code == Some(1) && asked.to_string().contains("starts empty"), "{asked}");
    let _ = shop.swarm("up --yes").ok();
    let _ = shop.node.running("shop_db", 1);

    fill();
    let _ = shop.swarm("stack backup shop").ok();
    let _ = shop.swarm("down").ok();
    fs::remove_dir_all(shop.path("pg")).unwrap();
    assert!(shop.swarm("up").refusal().contains("starts a database without the data"));
    let _ = shop.swarm("up --yes").ok();
    assert_eq!(shop.node.inside("shop_db.1", "ls /var/lib/db").ok(), "");
    let _ = shop.swarm("stack backup shop").ok();
    let volume = shop.volume("pg");
    let latest = shop.swarm(&format!("volume restore --yes {volume}"));
    assert!(latest.refusal().contains("several origins"), "{latest}");
}

#[test]
#[ignore = "needs root"]
fn folder_on_another_disk_is_restored_there_and_waits_for_that_disk() {
    let shop = Project::new(&SHOP.replace("./pg:", "./disk/data/pg:"));
    let disk = Mounted::at(&shop.path("disk"));
    let _ = shop.swarm("up").ok();
    let volume = shop.volume("disk/data/pg");
    shop.store("saved");
    let _ = shop.swarm("stack backup shop").ok();
    shop.store("mistake");

    let _ = shop.swarm("stack restore --yes --at now shop").ok();

    shop.has("saved");
    let copies =
        || Vec::from_iter(fs::read_dir(shop.path("disk/.swarm-copies")).unwrap().flatten());
    assert_eq!(fs::read_to_string(copies()[0].path().join("rows")).unwrap(), "mistake\n");
    let _ = shop.swarm(&format!("volume rm --node self {volume}.stale-1")).ok();
    assert!(copies().is_empty());

    drop(disk);
    shop.crash();

    shop.shows("stack ps --no-trunc shop", "nothing is mounted at");
    let refused = shop.swarm(&format!("volume restore --yes {volume}"));
    assert!(refused.refusal().contains("nothing is mounted there"), "{refused}");
    assert!(!shop.path("disk/data").exists());
}

#[test]
#[ignore = "needs root"]
fn code_and_foreign_files_are_never_restored() {
    let mounts = "[uploads:/uploads, .:/app, ./src:/src, ./media:/media, ./swap:/swap]";
    let shop = Project::new(&SHOP.replace("[uploads:/uploads]", mounts));
    for file in ["src/main.c", "media/.gitkeep", "../private/key"] {
        shop.write(file, "first");
    }
    for line in [&["init", "--quiet"][..], &["add", "."]] {
        assert!(
            Command::new("git").args(line).current_dir(shop.path("")).status().unwrap().success()
        );
    }
    let _ = shop.swarm("up").ok();
    let [media, swap] = ["media", "swap"].map(|it| shop.volume(it));
    shop.store("saved");
    shop.write("media/film", "first");
    let saved = shop.swarm("stack backup shop");
    assert!(saved.code == Some(3) && saved.stderr.contains("shop/src is not saved"), "{saved}");
    assert!(!saved.stderr.contains("shop/pg is not") && !saved.stderr.contains("media"), "{saved}");

    // A container that mounts the project turns a folder into a link.
    fs::remove_dir(shop.path("swap")).unwrap();
    symlink("../private", shop.path("swap")).unwrap();
    for verb in ["backup", "restore --yes --only", "export --output ../swap.tar"] {
        let refused = shop.swarm(&format!("volume {verb} {swap}"));
        assert!(refused.refusal().contains("a link has changed"), "{refused}");
    }
    fs::remove_file(shop.path("swap")).unwrap();

    let other = "{name: tv, services: {tv: {image: 'db:1', labels: {swarm.shared-folders: /media}, stop_grace_period: 0s, volumes: [./media:/media]}}}";
    shop.write("tv.yaml", other);
    let _ = shop.swarm("up --yes -f tv.yaml").ok();
    shop.shows(&format!("volume inspect --format [{{{{.Cluster.Stack}}}}] {media}"), "[]");
    shop.store("mistake");
    shop.write("src/main.c", "second");
    shop.write("media/film", "second");

    let restored = shop.swarm("stack restore --yes --at now shop");

    assert!(format!("{}{}", restored.ok(), restored.stderr).contains(&media), "{restored}");
    shop.has("saved");
    assert_eq!([shop.read("src/main.c"), shop.read("media/film")], ["second"; 2]);
    assert_eq!(shop.read("../private/key"), "first");
    let _ = shop.swarm("down -f tv.yaml").ok();
    shop.shows(&format!("volume inspect --format [{{{{.Cluster.Stack}}}}] {media}"), "[shop]");
}

#[test]
#[ignore = "needs root"]
fn volume_that_binds_a_folder_shows_the_restored_files() {
    let bound = "  pg: {driver_opts: {type: none, o: bind, device: '${PWD}/pg'}}\n";
    let shop = Project::new("");
    let compose = SHOP.replace("./pg:", "pg:") + bound;
    shop.write("compose.yaml", &compose.replace("${PWD}/pg", shop.path("pg").to_str().unwrap()));
    fs::create_dir(shop.path("pg")).unwrap();
    let _ = shop.swarm("up").ok();
    let _ = shop.volume("pg");
    shop.store("saved");
    let _ = shop.swarm("stack backup shop").ok();
    shop.store("mistake");

    let _ = shop.swarm("stack restore --yes --at now shop").ok();

    shop.has("saved");
}

#[test]
#[ignore = "needs root"]
fn restore_also_replaces_a_reader_that_started_before_the_folder_had_a_volume() {
    let compose = SHOP.replace("[uploads:/uploads]", "[uploads:/uploads, './pg:/pg:ro']");
    let compose =
        compose.replace("[./pg:/var/lib/db]", "[./pg:/var/lib/db]\n    depends_on: [web]");
    let shop = Project::new(&compose);
    shop.write("pg/rows", "first");
    let _ = shop.swarm("up").ok();
    let volume = shop.volume("pg");
    shop.store("saved");
    let _ = shop.swarm(&format!("volume backup {volume}")).ok();
    shop.store("mistake");

    let _ = shop.swarm(&format!("volume restore --yes {volume}")).ok();

    shop.shows("exec shop_web.1 cat /pg/rows", "saved");
}

/// A stack whose services have Docker's rules.
fn deployed_shop(compose: &str) -> Project {
    let shop = Project::new(&compose.replace("name: shop\n", ""));
    for folder in ["pg", "uploads"] {
        fs::create_dir(shop.path(folder)).unwrap();
    }
    let _ = shop.swarm("stack deploy -c compose.yaml shop").ok();
    shop
}

#[test]
#[ignore = "needs root"]
fn uploads_of_a_deployed_stack_take_their_service_labels_and_survive_the_loss_of_all_hosts() {
    let labels =
        "    deploy: {labels: {swarm.backup.schedule: 0 4 * * *, swarm.backup.keep: weekly=9}}\n";
    let compose = SHOP.replace("[uploads:/uploads]\n", &format!("[./uploads:/uploads]\n{labels}"));
    let shop = deployed_shop(compose.split("\nvolumes:").next().unwrap());
    let [_, uploads] = ["pg", "uploads"].map(|it| shop.volume(it));
    shop.shows(&format!("volume inspect {uploads}"), "weekly=9");
    let _ = shop.swarm("service update --label-add swarm.backup.keep=weekly=10 shop_web").ok();
    let _ = shop.swarm("service rollback shop_web").ok();
    shop.shows(&format!("volume inspect {uploads}"), "weekly=10");
    shop.shows(&format!("volume inspect {}", shop.volume("pg")), "0 3 * * *");
    shop.store("saved");
    let _ = shop.swarm("stack backup shop").ok();
    shop.store("mistake");

    let _ = shop.swarm("stack restore --yes --at now shop").ok();
    shop.has("saved");

    let _ = shop.swarm("service scale shop_web=0").ok();
    let _ = shop.swarm("stack backup shop").ok();
    let _ = shop.swarm("service scale shop_web=1").ok();
    let _ = shop.swarm("backup").ok();
    let shop = shop.on(Node::start);
    for folder in ["pg", "uploads"] {
        fs::remove_dir_all(shop.path(folder)).unwrap();
        shop.write(&format!("{folder}/.gitkeep"), "");
    }
    let repository = shop.repository();
    let restore = format!(
        "restore --take-over {repository} --env-file ../env --key-file ../key --wait-for-nodes 0s"
    );
    let _ = shop.swarm(&restore).ok();
    shop.has("saved");
}

#[test]
#[ignore = "needs root"]
fn automatic_volume_follows_the_labels_of_its_service() {
    let compose = |labels: &str| {
        SHOP.replace("volumes: [./pg:/var/lib/db]", &format!("deploy: {{labels: {{{labels}}}}}"))
    };
    let shop = Project::new(&compose("swarm.backup.schedule: 0 4 * * *"));
    let labels = "volume inspect shop_db.1.var-lib-db";
    let _ = shop.swarm("up").ok();
    shop.shows(labels, "0 4 * * *");

    shop.write("compose.yaml", &compose("swarm.backup.schedule: 0 5 * * *"));
    let _ = shop.swarm("up --yes").ok();
    shop.shows(labels, "0 5 * * *");
    let _ = shop.swarm("up --project-name trial --data-from shop").ok();

    shop.write("compose.yaml", &compose(""));
    let _ = shop.swarm("up --yes").ok();
    assert!(shop.swarm(labels).ok().contains("0 3 * * *"));
    let idle = shop.swarm("service update --label-add swarm.backup.keep=all shop_web");
    assert!(idle.stderr.contains("swarm.backup.keep of service shop_web has no effect"), "{idle}");
}

#[test]
#[ignore = "needs root"]
fn older_database_starts_on_a_folder_only_once_that_is_restored_or_emptied() {
    let shop = Project::new(SHOP);
    let cmd = ["busybox", "httpd", "-f", "-p", "5432"].map(String::from).to_vec();
    let volumes = vec!["/var/lib/db".to_owned()];
    let config = Config { cmd, volumes, exposed: vec!["5432/tcp".to_owned()], ..Config::default() };
    let newer = Config { env: vec!["VERSION=2".to_owned()], ..config };
    shop.node.load(&busybox("db:2", &newer, Layers::Plain));
    let up = |image: &str, options: &str| {
        shop.write("compose.yaml", &SHOP.replace("db:1", image));
        shop.swarm(&format!("up {options}"))
    };
    let _ = up("db:1", "").ok();
    let volume = shop.volume("pg");
    shop.store("old");
    let _ = shop.swarm(&format!("volume backup {volume}")).ok();
    let _ = up("db:2", "--yes").ok();
    shop.store("new");
    let _ = shop.swarm("down").ok();

    let refused = up("db:1", "--yes");
    assert!(refused.to_string().contains("does not return to db:1"), "{refused}");
    assert_eq!(shop.read("pg/rows"), "new\n");

    let _ = shop.swarm(&format!("volume restore --yes {volume}")).ok();
    let _ = up("db:1", "--yes").ok();
    assert_eq!(shop.node.inside("shop_db.1", "cat /var/lib/db/rows").ok(), "old");

    // The first task on a folder starts before that has a volume.
    let _ = shop.swarm("down --volumes --yes").ok();
    let _ = up("db:2", "--yes").ok();
    let record = shop.node.dir().join("state/volumes").join(shop.volume("pg")).join("folder.json");
    until("the node has seen the files", || match fs::read_to_string(&record).unwrap() {
        text if text.contains("\"filled_by\":null") => Err(text),
        _ => Ok(()),
    });
    let _ = shop.swarm("down").ok();
    let refused = up("db:1", "--yes");
    assert!(refused.to_string().contains("does not return to db:1"), "{refused}");

    fs::remove_dir_all(shop.path("pg")).unwrap();
    let _ = up("db:1", "--yes").ok();
}

#[test]
#[ignore = "needs root"]
fn free_task_waits_for_its_folder_also_after_the_lost_host_is_removed() {
    let compose = SHOP.replace("[uploads:/uploads]", "[./uploads:/uploads]");
    let shop = deployed_shop(compose.split("\nvolumes:").next().unwrap());
    let [_, uploads] = ["pg", "uploads"].map(|it| shop.volume(it));
    let lost = shop.swarm("node ls --quiet").ok().to_owned();
    shop.store("saved");
    let _ = shop.swarm("stack backup shop").ok();
    let _ = shop.swarm("backup").ok();
    let shop = shop.on(Node::start);
    fs::remove_file(shop.path("uploads/file")).unwrap();
    let _ = shop.swarm("restore --take-over --no-volumes ../key").ok();

    let _ = shop.swarm(&format!("node rm --force {lost}")).ok();

    shop.shows("service ps --no-trunc shop_web", "was removed");
    let _ = shop.swarm(&format!("volume restore --yes --force --only --node self {uploads}")).ok();
    shop.shows("exec shop_web.1 cat /uploads/file", "saved");
}
