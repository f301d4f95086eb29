//! Tests of translating `docker run` commands.

use super::*;
use crate::looks_like_run;

/// The only app of a line, and its notes.
fn one(line: &str) -> (Value, Translation) {
    let translation = run_line(line).unwrap_or_else(|error| panic!("{line}: {error}"));
    assert_eq!(translation.apps.len(), 1, "{line}");
    (translation.apps[0].clone(), translation)
}

#[test]
fn arguments_take_values_from_the_users_files_and_variables() {
    let read = |path: &str| match path {
        "p.env" => Ok("\u{feff}# c\nA=file\nB=\"quoted\" $X\nUSER\nUNSET\n".into()),
        "labels" => Ok("tier=db".into()),
        "bad.env" => Ok("A=1\nno good=2".into()),
        _ => Err(std::io::ErrorKind::NotFound.into()),
    };
    let variable = |name: &str| ["USER", "HOME"].contains(&name).then(|| name.to_lowercase());
    let split = |line: &str| {
        crate::split_run(&Vec::from_iter(line.split(' ').map(String::from)), &variable, &read)
    };
    let line = "-de A=option --env-file p.env -e HOME --label-file=labels web -- ls -l";
    let words = split(line).expect("valid").words;
    let (drafts, _) = crate::draft::run::words(&words, false, &Cluster::default()).expect("valid");
    let env = json!({"A": "option", "B": "\"quoted\" $X", "HOME": "home", "USER": "user"});
    assert_eq!(json!(drafts[0].env), env);
    assert_eq!(drafts[0].labels["tier"], "db");
    assert_eq!(drafts[0].args, ["ls", "-l"]);
    for (file, problem) in [("missing.env", "cannot read"), ("bad.env", "line 2")] {
        let error = split(&format!("--env-file {file} web")).expect_err("invalid").to_string();
        assert!(error.contains(file) && error.contains(problem), "{error}");
    }
}

#[test]
fn published_lines_become_apps() {
    for (line, want) in [
        ("docker run nginx", app("/nginx", "nginx", json!({}))),
        (
            "$ sudo docker run -dit -p8081:80 --name My_Web nginx:1 nginx -g 'daemon off;'",
            app(
                "/my-web",
                "nginx:1",
                with(
                    published(&[(80, 8081)]),
                    with(
                        parameters(&[("interactive", "true")]),
                        json!({ "args": ["nginx", "-g", "daemon off;"], "tty": true, "networks": [{
                            "mode": "container", "name": "run.bridge",
                            "labels": { "BRAMBLE_ALIASES": "my_web", "BRAMBLE_KEYS": "group" },
                        }] }),
                    ),
                ),
            ),
        ),
        (
            "docker run -d -p 3001:3001 -v kuma:/app/data/ -e \"A=b c\" -l x=y \
             louislam/uptime-kuma:1",
            app(
                "/uptime-kuma",
                "louislam/uptime-kuma:1",
                with(
                    published(&[(3001, 3001)]),
                    json!({
                        "env": { "A": "b c" },
                        "labels": { "x": "y" },
                        "container": named_volume("kuma", "/app/data")["container"],
                    }),
                ),
            ),
        ),
        (
            "docker container run --net=host --privileged -v /srv/ha:/config \
             -v /run/dbus:/run/dbus:ro ghcr.io/home-assistant/home-assistant:stable",
            app(
                "/home-assistant",
                "ghcr.io/home-assistant/home-assistant:stable",
                json!({
                    "networks": [{ "mode": "host" }],
                    "labels": { "BRAMBLE_ENDPOINT_MODE": null },
                    "portDefinitions": [],
                    "container": {
                        "docker": { "privileged": true },
                        "portMappings": null,
                        "volumes": [
                            { "containerPath": "/config", "hostPath": "/srv/ha", "mode": "RW" },
                            { "containerPath": "/run/dbus", "hostPath": "/run/dbus", "mode": "RO" },
                        ],
                    },
                    "upgradeStrategy": { "minimumHealthCapacity": 0, "maximumOverCapacity": 0 },
                }),
            ),
        ),
        (
            "docker run -m 512m --memory-reservation 256m --cpus .5 --stop-timeout 60 \
             --pull always x",
            app(
                "/x",
                "x",
                json!({
                    "mem": 256,
                    "resourceLimits": { "cpus": 0.5, "mem": 512 },
                    "taskKillGracePeriodSeconds": 60,
                }),
            ),
        ),
        (
            "docker run --health-cmd 'curl -f http://localhost' --health-interval=5s x",
            app(
                "/x",
                "x",
                json!({ "healthChecks": [{
                    "protocol": "COMMAND",
                    "command": { "value": "curl -f http://localhost" },
                    "intervalSeconds": 5,
                    "timeoutSeconds": 30,
                    "delaySeconds": 5,
                    "maxConsecutiveFailures": 3,
                    "gracePeriodSeconds": 0,
                }] }),
            ),
        ),
    ] {
        assert_eq!(one(line).0, want, "{line}");
    }
    assert_eq!(one("docker run --pull always x").1.always_pulled, ["x"]);
}

#[test]
fn options_of_the_container_go_to_its_parameters() {
    let line = "docker run -u 1000:1000 -w /app -h web --add-host a=10.0.0.1 --cap-drop ALL \
                --cap-add CHOWN --ulimit nofile=1:2 --sysctl net.core.somaxconn=9 --shm-size 1g \
                --init --read-only --tmpfs /run:size=1m --entrypoint /run.sh --pids-limit 0 x a b";
    let want = [
        ("user", "1000:1000"),
        ("workdir", "/app"),
        ("hostname", "web"),
        ("add-host", "a:10.0.0.1"),
        ("cap-drop", "ALL"),
        ("cap-add", "CHOWN"),
        ("ulimit", "nofile=1:2"),
        ("sysctl", "net.core.somaxconn=9"),
        ("shm-size", "1g"),
        ("init", "true"),
        ("read-only", "true"),
        ("tmpfs", "/run:size=1m"),
        ("entrypoint", "/run.sh"),
    ];
    let (actual, translation) = one(line);
    assert_eq!(actual, app("/x", "x", with(parameters(&want), json!({ "args": ["a", "b"] }))));
    assert_eq!(translation.notes, Vec::<String>::new());
}

#[test]
fn pasted_commands_are_normalized() {
    let want = app("/web", "nginx", with(published(&[(80, 81)]), json!({ "env": { "A": "b c" } })));
    for line in [
        "docker run -d --name web -p 81:80 -e \"A=b c\" nginx",
        "docker run \\\r\n  -d --name=web \\  \r\n -p 81:80 \\\n -e 'A=b c' \\\n nginx\r\n",
        "PS C:\\> docker run -d --name web `\n -p 81:80 `\n -e \"A=b c\" nginx",
        "docker run -d ^\n --name web ^\n -p 81:80 -e \"A=b c\" nginx",
        "docker run –d —name web -p 81:80 -e “A=b c” nginx",
        "me@pi:~$ sudo -E docker run --name web -d -p 81:80 -e A=b\\ c nginx > /dev/null 2>&1 &",
        "# Start it\n# docker run needs -d\ndocker pull nginx && \
         docker run -d --name web -p 81:80 -e 'A=b c' nginx",
        "# docker run -d --name web -p 81:80 -e 'A=b c' nginx",
        "# docker run -d \\\n  --name web -p 81:80 \\\n -e 'A=b c' nginx",
        "# docker run -d \\\n#  --name web -p 81:80 \\\n#  -e 'A=b c' nginx\n",
        "docker run -d\n--name web\n-p 81:80\n-e 'A=b c'\nnginx",
        "podman run -d --replace --name web -p 81:80 -e 'A=b c' nginx",
        "/usr/bin/nerdctl --namespace x run -d --name web -p 81:80 -e 'A=b c' nginx",
        "docker -H tcp://x:1 run -d --name web -p=81:80 -e='A=b c' -- nginx",
    ] {
        assert_eq!(one(line).0, want, "{line}");
        assert!(looks_like_run(line), "{line}");
    }
    let file = "# docker run -d \\\n#  x\n# docker run x\nservices: {}";
    for text in
        [file, "", "nginx", "services:\n  web:\n    command: docker run x", "{\"id\": \"/x\"}"]
    {
        assert!(!looks_like_run(text), "{text}");
    }
    assert!(looks_like_run("docker volume create a\n\ndocker run x 'open"));
    assert!(!looks_like_run("docker compose run web"));
}

#[test]
fn shell_variables_and_local_paths_are_noted() {
    let line = "docker run -d --user $(id -u) -v \"$PWD/data\":/data -v ~/site:/site -e TOKEN -e \
                HOST=`hostname` -v C:\\Users\\me:/me:ro \
                -v ./nginx.conf:/etc/nginx/nginx.conf:ro web $X";
    let (actual, translation) = one(line);
    let volumes = json!([
        persistent_volume_json("/data"),
        { "containerPath": "/etc/nginx/nginx.conf", "secret": "nginx.conf" },
        persistent_volume_json("/me"),
        persistent_volume_json("/site"),
    ]);
    let want = json!({
        "args": ["$X"],
        "secrets": { "nginx.conf": { "source": "web/nginx.conf" } },
        "container": { "volumes": volumes },
        "labels": { "BRAMBLE_SECRET_FILES": "/etc/nginx/nginx.conf=0:0:0444" },
        "upgradeStrategy": null,
    });
    assert_eq!(actual, app("/web", "web", want));
    noted(&translation, &["--user $(id -u)", "ignored"]);
    noted(&translation, &["$PWD/data", "~/site", "C:\\Users\\me", "hostPath"]);
    noted(&translation, &["TOKEN", "not set"]);
    noted(&translation, &["HOST=`hostname`", "ignored"]);
    noted(&translation, &["bramble secret create web/nginx.conf ./nginx.conf"]);
    noted(&translation, &["$X in the command"]);
}

#[test]
fn differences_from_docker_are_noted() {
    for (line, fragments) in [
        ("docker run -d -p 10000-20000:10000-20000/udp x", vec!["10000-20000", "host networking"]),
        (
            "docker run -d -v /var/run/docker.sock:/var/run/docker.sock x",
            vec!["read-only Docker socket"],
        ),
        ("docker run -d -v /srv:/srv x", vec!["/srv of x", "allow-host-volumes"]),
        ("docker run -d --device /dev/ttyUSB0 x", vec!["/dev/ttyUSB0", "allow-host-volumes"]),
        ("docker run -d --cap-add NET_ADMIN x", vec!["NET_ADMIN", "allow-privileged"]),
        ("docker run -dP x", vec!["--publish-all", "--publish"]),
        ("docker run -d --gpus all x", vec!["--gpus all", "/dev/dri"]),
        ("docker run -d --env-file .env x", vec!["--env-file .env", "env"]),
        ("docker run -d --sysctl vm.max_map_count=1 x", vec!["vm.max_map_count", "sysctl -w"]),
        ("docker run -d --link pg x", vec!["link from x to pg", "no app of that name"]),
        ("docker run --rm x", vec!["--rm", "not removed"]),
        ("docker run -it x", vec!["--interactive", "exec -t /x"]),
    ] {
        noted(&one(line).1, &fragments);
    }
    let local = one("docker run -d -p 127.0.0.1:81:80 x").0;
    let cluster = json!({ "BRAMBLE_SERVICE": "cluster" });
    let port_mapping = json!({ "containerPort": 80, "servicePort": 81, "labels": cluster });
    assert_eq!(local["container"]["portMappings"], json!([port_mapping]));
}

#[test]
fn containers_in_one_input_reach_each_other() {
    let text = "docker network create wp\n\
                docker run --name db --network wp -v db:/var/lib/mysql -d mysql\n\
                docker run -p 81:80 --network wp --link db:mysql -e DB_HOST=db -d wordpress";
    let translation = run_line(text).unwrap();
    let networks = translation.apps.iter().map(|app| app["networks"].clone());
    let aliased =
        json!([{ "mode": "container", "name": "wp", "labels": { "BRAMBLE_ALIASES": "mysql" } }]);
    assert_eq!(Vec::from_iter(networks), [aliased, json!([{ "mode": "container", "name": "wp" }])]);
    let duplicates = run_line(&format!(
        "docker run x; docker run x; docker run --name {0} y; docker run --name {0} y",
        "n".repeat(99)
    ));
    let ids: Vec<Value> = duplicates.unwrap().apps.iter().map(|app| app["id"].clone()).collect();
    let long = "n".repeat(63);
    assert_eq!(ids, ["/x", "/x-2", &format!("/{long}"), &format!("/{}-2", &long[..50])]);
}

#[test]
fn split_arguments_are_not_expanded_again() {
    let args = ["--name", "a", "-e", "A=$B `c`", "x", "-p", "1"].map(str::to_string);
    let want = app("/a", "x", json!({ "env": { "A": "$B `c`" }, "args": ["-p", "1"] }));
    assert_eq!(planned(Input::RunArgs(&args), &cluster()).unwrap().apps, [want]);
    refused(planned(Input::RunArgs(&[]), &cluster()), "nothing", "has no image");
}

#[test]
fn errors_are_reported() {
    for (line, want) in [
        ("", "no `docker run`"),
        ("docker ps", "no `docker run`"),
        ("docker run", "has no image"),
        ("docker run -d -p 80:80", "has no image"),
        ("docker run --name", "--name needs a value"),
        ("docker run --bogus x", "unknown `docker run` option --bogus"),
        ("docker run -x y", "unknown `docker run` option -x"),
        ("docker run -e 'A=b x", "unclosed '"),
        ("docker run -p a:80 x", "--publish a:80: invalid port \"a\""),
        ("docker run -m lots x", "--memory: invalid value \"lots\""),
        ("docker run -v /a:b x", "--volume: container path \"b\" is not absolute"),
        ("docker run -w app x", "--workdir: invalid value \"app\""),
        ("docker run -e =a x", "has no name"),
        ("docker run web:$TAG", "$TAG"),
        ("docker run web:", "invalid image name"),
        ("docker run --tty=maybe x", "true or false"),
    ] {
        refused(run_line(line), line, want);
    }
    refused(run_line(&"x".repeat(2 << 20)), "a long text", "1 MiB");
}
