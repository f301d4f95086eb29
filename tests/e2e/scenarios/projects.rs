//! Compose projects keep their own apps and data.

use bramble_tests::{BusyboxImage, Node, e2e, eventually, succeed};
use serde_json::Value;

/// Write `PROJECT/docker/compose.yaml`. Each start of `db` appends the project's name to its
/// volume.
fn compose_file(node: &Node, project: &str, extra_services: &[&str]) -> String {
    let mut text = format!(
        "name: {project}\nservices:\n  db:\n    image: app\n    volumes: ['data:/data']\n    \
         command: sh -c 'echo {project} >> /data/log; exec sleep 1000'\n"
    );
    extra_services.iter().for_each(|name| text += &format!("  {name}:\n    image: app\n"));
    let directory = node.root().join(project).join("docker");
    std::fs::create_dir_all(&directory).expect("the file is accessible");
    std::fs::write(directory.join("compose.yaml"), text).expect("the file is accessible");
    directory.join("compose.yaml").display().to_string()
}

fn app_ids(node: &Node) -> Vec<Value> {
    node.get("/v2/apps")["apps"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|app| app["id"].clone())
        .collect()
}

fn data(node: &Node, app: &str) -> String {
    eventually("the volume's content", || {
        let output = node.bramble(&["exec", app, "--", "cat", "/data/log"]);
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    })
}

#[e2e]
fn projects_in_directories_of_one_name_stay_apart_and_keep_orphans() {
    let node = Node::start();
    node.load(&BusyboxImage::new("app", &["sleep", "1000"]));
    node.succeeds(&["deploy", &compose_file(&node, "photos", &["web", "worker"]), "--wait"]);
    let papers = compose_file(&node, "papers", &[]);
    node.succeeds(&["deploy", &papers, "--wait"]);
    assert_eq!([data(&node, "photos/db"), data(&node, "papers/db")], ["photos\n", "papers\n"]);
    let mut with_project_name = node.command(&["deploy", &papers, "--wait"]);
    with_project_name.env("COMPOSE_PROJECT_NAME", "test");
    succeed(with_project_name);

    let smaller = compose_file(&node, "photos", &["web"]);
    let deployed = node.bramble(&["deploy", &smaller, "--wait"]);
    let notes = String::from_utf8_lossy(&deployed.stderr);
    assert!(
        deployed.status.success() && notes.contains("/photos/worker is not in the file"),
        "{notes}"
    );
    assert_eq!(
        app_ids(&node),
        ["/papers/db", "/photos/db", "/photos/web", "/photos/worker", "/test/db"]
    );
    node.succeeds(&["deploy", &smaller, "--wait", "--remove-orphans"]);
    assert_eq!(app_ids(&node), ["/papers/db", "/photos/db", "/photos/web", "/test/db"]);
}

#[e2e]
fn an_unnamed_project_does_not_take_over_the_data_of_another() {
    let node = Node::start();
    node.load(&BusyboxImage::new("app", &["sleep", "1000"]));
    let [photos, papers] = ["photos", "papers"].map(|project| {
        let path = compose_file(&node, project, &[]);
        let text = std::fs::read_to_string(&path).unwrap();
        let text = text.split_once('\n').unwrap().1;
        std::fs::write(&path, text).unwrap();
        path
    });
    let is_refused = || {
        let deployed = node.bramble(&["deploy", &papers]);
        !deployed.status.success()
            && String::from_utf8_lossy(&deployed.stderr).contains("--project-name")
    };
    node.succeeds(&["deploy", &photos, "--wait"]);
    assert!(is_refused());
    node.succeeds(&["deploy", &papers, "--wait", "--project-name", "papers"]);
    assert_eq!([data(&node, "docker/db"), data(&node, "papers/db")], ["photos\n", "papers\n"]);

    // A project that has moved is confirmed once, and its tasks keep running.
    let task = node.running("docker/db", 1)[0]["id"].clone();
    std::fs::rename(node.root().join("photos"), node.root().join("moved")).unwrap();
    let moved = photos.replace("/photos/", "/moved/");
    node.succeeds(&["deploy", &moved, "--wait", "--project-name", "docker"]);
    node.succeeds(&["deploy", &moved, "--wait"]);
    assert_eq!(node.running("docker/db", 1)[0]["id"], task);
}
