//! Files that are fetched into the sandbox before a task starts.

use bramble_tests::{Node, Server, e2e, eventually};
use std::path::Path;
use std::process::Command;

/// A web server in a node's network.
fn serve(node: &Node, directory: &Path) -> Server {
    let mut command = Server::command(node, "busybox");
    command.args(["httpd", "-f", "-p", "127.0.0.1:9000", "-h"]).arg(directory);
    Server::start(node, command, &node.root().join("httpd.log"), "http://127.0.0.1:9000/")
}

fn run(program: &str, directory: &Path, arguments: &[&str]) {
    let status = Command::new(program).current_dir(directory).args(arguments).status();
    assert!(status.expect("it runs").success(), "{program} {arguments:?}");
}

/// Creates the web server's directory, with one script archived in every format.
fn archives(node: &Node) -> std::path::PathBuf {
    let www = node.root().join("www");
    std::fs::create_dir_all(www.join("bin")).expect("a directory");
    std::fs::write(www.join("bin/hello"), "#!/bin/sh\necho \"hello from $0\"\n").expect("a file");
    run("chmod", &www, &["755", "bin/hello"]);
    for (flag, name) in [("-czf", "a.tar.gz"), ("-cjf", "a.tar.bz2"), ("-cJf", "a.tar.xz")] {
        run("tar", &www, &[flag, name, "bin"]);
    }
    run("zip", &www, &["-q", "-r", "a.zip", "bin"]);
    www
}

fn stdout(node: &Node, app: &str) -> String {
    let output = node.bramble(&["logs", app]);
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[e2e]
fn every_archive_format_is_extracted_into_the_sandbox() {
    let node = Node::start();
    let _server = serve(&node, &archives(&node));
    for (id, file) in
        [("gz", "a.tar.gz"), ("bz2", "a.tar.bz2"), ("xz", "a.tar.xz"), ("zip", "a.zip")]
    {
        let app = format!(
            r#"{{"id":"{id}","cmd":"./bin/hello; sleep 10000","cpus":0.1,"mem":16,"user":"nobody","uris":["http://127.0.0.1:9000/{file}"]}}"#
        );
        node.api("POST", "/v2/apps", Some(&app)).expect(201);
        node.running(id, 1);
        eventually(&format!("the output of the script in {file}"), || {
            stdout(&node, id).contains("hello from ./bin/hello").then_some(())
        });
    }
}

#[e2e]
fn dest_path_and_mode_apply_and_the_cache_outlives_the_server() {
    let node = Node::start();
    let server = serve(&node, &archives(&node));
    let app = r#"{"id":"tool","cmd":"tools/hi; sleep 10000","cpus":0.1,"mem":16,"fetch":[{"uri":"http://127.0.0.1:9000/bin/hello","executable":true,"cache":true,"destPath":"tools/hi"}]}"#;
    node.api("POST", "/v2/apps", Some(app)).expect(201);
    let first = node.running("tool", 1);
    drop(server);
    node.api("POST", "/v2/apps/tool/restart", None).expect(200);
    eventually("a new task that says hello", || {
        let tasks = node.tasks("tool");
        let new = tasks.len() == 1 && tasks[0]["id"] != first[0]["id"];
        (new && stdout(&node, "tool").contains("hello from tools/hi")).then_some(())
    });
}

#[e2e]
fn a_failed_fetch_is_reported() {
    let node = Node::start();
    let _server = serve(&node, &archives(&node));
    let deploy_with_uri = |id: &str, uri: &str| {
        let app = format!(
            r#"{{"id":"{id}","cmd":"sleep 10000","cpus":0.1,"mem":16,"fetch":[{{"uri":"{uri}"}}]}}"#
        );
        node.api("POST", "/v2/apps", Some(&app)).expect(201);
    };
    let uri = "http://127.0.0.1:9000/absent.tgz";
    deploy_with_uri("absent", uri);
    let failure = eventually("a failure", || {
        let app = node.get("/v2/apps/absent?embed=app.lastTaskFailure");
        let failure = app["app"]["lastTaskFailure"].clone();
        failure.is_object().then_some(failure)
    });
    assert_eq!(failure["state"], "TASK_FAILED");
    let message = failure["message"].as_str().unwrap_or_default();
    assert!(message.contains(uri) && message.contains("404"), "{message}");
    // No node allows host files, so a task that could only fail is not started.
    for (id, uri) in [("secret", "file:///etc/hostname"), ("bare", "/etc/hostname")] {
        deploy_with_uri(id, uri);
        eventually("why it waits", || {
            let output = node.bramble(&["why", id]);
            String::from_utf8_lossy(&output.stdout)
                .contains("allow-host-volumes=true")
                .then_some(())
        });
        assert!(node.tasks(id).is_empty());
    }
}

#[e2e]
fn a_job_whose_command_is_a_url_is_downloaded_and_run() {
    let node = Node::start();
    let _server = serve(&node, &archives(&node));
    let job = r#"{"command": "http://127.0.0.1:9000/bin/hello", "retries": 0}"#;
    node.api("PUT", "/v1/bramble/jobs/script", Some(job)).expect(200);
    assert!(node.succeeds(&["job", "run", "script"]).contains("hello from"));
}
