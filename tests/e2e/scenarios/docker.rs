//! Compose files and `docker run` command lines work unchanged.

use bramble_tests::{BusyboxImage, Node, e2e, eventually, succeed};

const COMPOSE: &str = "\u{feff}services:\r
  web:\r
    image: app\r
    command: sh -c 'until wget -qO /www/index.html http://db:5432/; do sleep 1; done; exec httpd -f -p 80 -h /www'\r
    ports: [\"9000:80\"]\r
    environment: {GREETING: \"${WORD:-none}\"}\r
    depends_on: [db]\r
  db:\r
    image: app\r
    command: sh -c 'echo from the database > /www/index.html; exec httpd -f -p 5432 -h /www'\r
";

#[e2e]
fn a_compose_file_and_a_line_of_docker_run() {
    let mut node = Node::builder().prepare();
    // Service ports are served on an address of the host.
    node.connect("10.97.0.1/24");
    node.up();
    node.load(&BusyboxImage::new("app", &["sleep", "1000"]).file("www/none", b""));
    let directory = node.root().join("blog");
    std::fs::create_dir(&directory).expect("a directory");
    let file = directory.join("compose.yaml");
    std::fs::write(&file, COMPOSE).expect("the file is written");
    std::fs::write(directory.join(".env"), "WORD=hello\n").expect("the file is written");
    succeed(node.command(&["deploy", &file.display().to_string(), "--wait"]));
    let app = node.get("/v2/apps/blog/web");
    assert_eq!(app["app"]["env"]["GREETING"], "hello", "{app}");
    // `web` reaches `db` by its service name.
    eventually("a response from db via web", || {
        let mut curl = node.inside("curl");
        curl.args(["-sS", "-m", "3", "http://10.97.0.1:9000/"]);
        let output = curl.output().expect("it runs");
        String::from_utf8_lossy(&output.stdout).contains("from the database").then_some(())
    });
    let run_args = ["run", "-d", "--name", "one", "-e", "A=b", "app", "sleep", "500"];
    let stdout = succeed(node.command(&run_args));
    assert!(stdout.contains("/one is running on"), "{stdout}");
    let second_run = node.bramble(&run_args);
    let stdout = String::from_utf8_lossy(&second_run.stderr).into_owned();
    assert!(!second_run.status.success() && stdout.contains("--name"), "{stdout}");
}
