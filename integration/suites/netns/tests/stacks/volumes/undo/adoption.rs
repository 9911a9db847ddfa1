//! An imported volume joins the stack that declares it, and keeps its history under a new stack name.

use netns_test::{Cluster, Repository};
use node_test::until;

use super::Rig;
use crate::files::Folder;

const NEWS: &str = r#"
name: news
services:
  db:
    image: busybox:test
    command: sleep 1000000
    stop_signal: KILL
    environment: {VERSION: "$VERSION"}
    volumes: [db:/data]
    deploy:
      update_config: {monitor: 100ms}
      rollback_config: {monitor: 100ms}
volumes:
  db:
    name: news_db
    labels: {swarm.volume.history: 5m}
"#;
/// So rare that no backup starts.
const SCHEDULE: &str = "0 3 29 2 *";

#[test]
#[ignore = "needs root"]
fn imported_volume_is_adopted_and_keeps_its_history_and_schedule() {
    let cluster = Cluster::up(0);
    cluster.load_image();
    let _repository = Repository::set_up(&cluster);
    let rig = Rig { folder: Folder::new(&cluster, "m1"), cluster };
    rig.folder.write("compose.yaml", NEWS);
    rig.folder.write("row", "imported");
    let _ = rig.sh("tar -c row | swarm volume import news_db").ok();

    let first = rig.release(1, "");

    let _ = first.ok();
    assert!(first.to_string().contains("adopts"), "{first}");
    rig.await_snapshot("news_db");
    let listed = rig.swarm("stack snapshots --no-backups --format json news");
    assert!(!listed.objects().is_empty(), "{listed}");
    rig.run("stack backup news");

    let scheduled = NEWS.replace("5m}", &format!("5m, swarm.backup.schedule: {SCHEDULE}}}"));
    rig.folder.write("compose.yaml", &scheduled);
    let _ = rig.release(2, "").ok();
    rig.run("stack rollback news");
    let volume = rig.swarm("volume inspect --format {{.Cluster.Labels}} news_db");
    assert!(volume.ok().contains(SCHEDULE), "{volume}");

    let snapshot = rig.await_snapshot("news_db");
    rig.run("exec news_db.1 rm /data/row");
    rig.run("stack rm news");
    until("only the consent is missing", || match rig.swarm("up -p paper") {
        ran if ran.refusal().contains("takes volume news_db from stack news") => Ok(()),
        ran => Err(ran.to_string()),
    });
    rig.run("up -p paper --yes");
    rig.run(&format!("stack restore paper --snapshot {snapshot} --yes"));
    rig.shows("exec paper_db.1 cat /data/row", "imported");
}
