//! Every streaming operation delivers all of its data through a follower and through an agent.

use crate::netns::cluster::Cluster;
use crate::scenarios::full_backup::text;
use crate::scenarios::volumes::sh;
use bramble_tests::{BusyboxImage, Node, e2e, volume_app};
use std::net::TcpStream;
use tokio_tungstenite::tungstenite::{self, ClientRequestBuilder, Message};

const LINES: usize = 10_000;
/// The end of a stream is lost only in some attempts.
const ATTEMPTS: usize = 5;

/// Returns the binary messages of a WebSocket, which must end with a close frame.
fn receive(node: &Node, path: &str) -> String {
    let stream = node.in_network(|| TcpStream::connect("127.0.0.1:8080")).unwrap();
    let mut request =
        ClientRequestBuilder::new(format!("ws://localhost:8080{path}").parse().unwrap());
    if let Some(token) = node.api_token() {
        request = request.with_header("Authorization", format!("Bearer {token}"));
    }
    let (mut socket, _) = tungstenite::client(request, stream).unwrap();
    let mut received = Vec::new();
    loop {
        match socket.read().unwrap_or_else(|error| panic!("{path} on {}: {error}", node.name)) {
            Message::Binary(bytes) => received.extend(bytes),
            Message::Close(_) => return String::from_utf8(received).unwrap(),
            _ => {}
        }
    }
}

#[e2e(slots = 4, seconds = 60)]
fn relayed_streams_keep_their_end() {
    let cluster = Cluster::form(3, 1);
    let leader = cluster.lab.node(cluster.leader());
    let count = LINES.to_string();
    leader.succeeds(&["volume", "create", "files", "--node", &leader.name]);
    let app = volume_app("web", "files", &format!("seq {LINES}; exec sleep 1000"));
    cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    cluster.wait_for("the output", || {
        leader
            .bramble(&["logs", "web"])
            .stdout
            .ends_with(format!("{LINES}\n").as_bytes())
            .then_some(())
    });
    let expected = sh(leader.root(), &format!("seq {LINES}"));

    let relays = [(cluster.leader() + 1) % 3, 3].map(|host| cluster.lab.node(host));
    for node in relays {
        for _ in 0..ATTEMPTS {
            assert_eq!(receive(node, "/ui/logs/web?tail=50000").lines().count(), LINES);
            let terminal = format!("/v1/bramble/tasks/web/terminal?arg=seq&arg={LINES}");
            assert!(receive(node, &terminal).replace('\r', "") == expected);
            assert!(node.succeeds(&["logs", "web", "--tail", &count]) == expected);
            assert!(node.succeeds(&["exec", "web", "--", "seq", &count]) == expected);
        }
    }
    for node in relays {
        let [sent, returned] = ["sent", "returned"].map(|name| node.root().join(name));
        sh(node.root(), "head -c 5000000 /dev/urandom > sent");
        node.succeeds(&["cp", text(&sent), "web:/tmp/file"]);
        node.shell("web", "mv /tmp/file data/");
        let archive = node.bramble(&["volume", "export", "files"]);
        assert!(archive.status.success());
        node.shell("web", "rm data/file");
        assert!(
            node.bramble_with_input(&["volume", "import", "files"], &archive.stdout)
                .status
                .success()
        );
        node.shell("web", "cp data/file /tmp/");
        node.succeeds(&["cp", "web:/tmp/file", text(&returned)]);
        sh(node.root(), "cmp sent returned");

        node.load(&BusyboxImage::new(&node.name, &["busybox", "seq", &count]));
        assert!(node.succeeds(&["run", "--rm", &node.name]) == expected);
    }
}
