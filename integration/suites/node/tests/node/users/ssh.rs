//! `-H ssh://`, through a real sshd on the node's loopback.

use std::fs;
use std::net::TcpStream;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;

use node_test::{Node, Stream, program, until};

use super::Laptop;

const HOST: &str = "ssh://root@127.0.0.1:2222";

pub(super) fn reaches_the_sockets(node: &Node) {
    let laptop = Laptop::new(node.netns());
    let _sshd = start_sshd(node, laptop.home.path());

    let echoed = laptop.with_input(&format!("-H {HOST} exec -i shop_echo cat"), "typed");
    assert_eq!(echoed.ok(), "typed");
    let mut list = laptop.command(&program(), "service ls --format {{.Name}}");
    assert_eq!(laptop.run(list.env("SWARM_HOST", HOST)).ok(), "shop_echo");
    laptop.is_refused(
        &format!("-H {HOST}/run/none.sock node ls"),
        "cannot reach the daemon at /run/none.sock",
    );
    laptop.is_refused("-H ssh://-oProxyCommand=id node ls", "invalid --host");
    let socket = node.dir().join("run/docker.sock");
    let line = format!("-H {HOST}{} service ls --format {{{{.Name}}}}", socket.display());
    assert_eq!(laptop.run(&mut laptop.command(Path::new("docker"), &line)).ok(), "shop_echo");
}

/// Starts sshd, and puts an `ssh` with the test's key into `home/bin`.
fn start_sshd(node: &Node, home: &Path) -> Stream {
    let dir = home.display();
    let socket = node.socket();
    for key in ["host", "user"] {
        let mut keygen = Command::new("ssh-keygen");
        keygen.args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(home.join(key));
        assert!(keygen.status().unwrap().success());
    }
    for folder in [Path::new("/run/sshd"), &home.join("bin"), &home.join("remote")] {
        fs::create_dir_all(folder).unwrap();
    }
    symlink(program(), home.join("remote/swarm")).unwrap();
    symlink(program(), home.join("remote/docker")).unwrap();
    let ssh = format!(
        "#!/bin/sh\nexec /usr/bin/ssh -F none -i {dir}/user -o UserKnownHostsFile={dir}/known \
         -o StrictHostKeyChecking=accept-new -o LogLevel=error -o BatchMode=yes \"$@\"\n"
    );
    fs::write(home.join("bin/ssh"), ssh).unwrap();
    fs::set_permissions(home.join("bin/ssh"), fs::Permissions::from_mode(0o755)).unwrap();
    let settings = format!(
        "ListenAddress 127.0.0.1:2222\nHostKey {dir}/host\nAuthorizedKeysFile {dir}/user.pub\n\
         StrictModes no\nPidFile none\nSetEnv PATH={dir}/remote:/usr/bin:/bin SWARM_SOCKET={}\n",
        socket.display()
    );
    fs::write(home.join("sshd_config"), settings).unwrap();
    // sshd must be started by its absolute path.
    let mut sshd = Command::new("sh");
    sshd.args(["-c", r#"exec "$(command -v sshd)" "$@""#, "sh"]);
    sshd.args(["-D", "-e", "-f"]).arg(home.join("sshd_config"));
    let sshd = node.netns().run(|| Stream::start(sshd));
    until("sshd listens", || {
        node.netns().run(|| TcpStream::connect("127.0.0.1:2222")).map_err(|it| it.to_string())
    });
    sshd
}
