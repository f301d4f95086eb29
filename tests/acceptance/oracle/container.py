"""Scenarios about the container's view of itself."""

from project import Project, scenario


@scenario
def process(p: Project) -> None:
    p.up("a: {image: @base, environment: [A=1, EMPTY=, OPTIONAL], working_dir: /data}")
    p.see(
        "variables",
        p.shell(
            "a", "tr '\\0' '\\n' </proc/1/environ | grep -E '^(A|EMPTY|OPTIONAL|HOME|PORT|HOST)=' | sort"
        ),
    )
    p.see("other variables", p.shell("a", "tr '\\0' '\\n' </proc/1/environ | wc -l"))
    p.see(
        "hostname variable", p.succeeds("a", "tr '\\0' '\\n' </proc/1/environ | grep -x HOSTNAME=$(hostname)")
    )
    p.see("directory", p.shell("a", "readlink /proc/1/cwd; pwd; umask"))
    p.see("status", p.shell("a", "grep -E '^(Uid|Gid|CapEff|CapBnd|NoNewPrivs|Seccomp):' /proc/1/status"))
    p.see("dockerenv", p.succeeds("a", "test -f /.dockerenv"))


@scenario
def file_systems(p: Project) -> None:
    p.up("a: {image: @base, read_only: true, tmpfs: [/run], shm_size: 8m}")
    p.see("writable", [p.succeeds("a", f"touch {path}/x") for path in ("", "/run", "/dev/shm", "/sys")])
    p.see("shm", p.shell("a", "df -k /dev/shm | awk 'NR == 2 {print $2}'"))
    p.see("devices", p.shell("a", "ls /dev | grep -v '^core$'"))


@scenario
def users(p: Project) -> None:
    p.up("""image: {image: @user}
        named: {image: @base, user: ann, group_add: ['5']}
        unknown: {image: @base, user: '123'}""")
    for service in ("image", "named", "unknown"):
        p.see(service, p.shell(service, "id -u; id -g; id -G | tr ' ' '\\n' | sort -nu; echo $HOME"))
    p.see("reopened output", p.shell("image", "echo x > /dev/stdout"))


@scenario
def capabilities(p: Project) -> None:
    p.up("a: {image: @base, cap_drop: [ALL], cap_add: [CHOWN], security_opt: ['no-new-privileges:true']}")
    p.see("status", p.shell("a", "grep -E '^(CapEff|CapBnd|NoNewPrivs):' /proc/1/status"))


@scenario
def limits(p: Project) -> None:
    p.up(
        "a: {image: @base, mem_limit: 64m, cpus: 0.5, pids_limit: 50, "
        "ulimits: {nofile: {soft: 100, hard: 200}}}"
    )
    # The soft limit of `docker exec` varies: https://github.com/opencontainers/runc/issues/4195
    p.see("files", p.shell("a", "grep 'open files' /proc/1/limits; ulimit -Hn"))
    files = (
        "memory/memory.limit_in_bytes memory.max",
        "pids/pids.max pids.max",
        "memory/memory.memsw.limit_in_bytes memory.swap.max",
        "cpu/cpu.cfs_quota_us cpu.max",
    )
    for names in files:
        p.see(names.split()[1], p.shell("a", f"cd /sys/fs/cgroup; cat {names} 2>/dev/null || true"))


@scenario
def time_zone(p: Project) -> None:
    p.up("a: {image: @base, volumes: ['/etc/localtime:/etc/localtime:ro']}")
    p.see("file", p.shell("a", "md5sum /etc/localtime"))


@scenario
def terminal(p: Project) -> None:
    p.up("""a-service-with-a-name-that-is-rather-long: {image: @base, tty: true, stdin_open: true,
            command: sh, stop_signal: HUP}
        pipe: {image: @base, stdin_open: true, command: cat, stop_signal: KILL}""")
    p.see("input", p.shell("a-service-with-a-name-that-is-rather-long", "readlink /proc/1/fd/0"))
    p.see("running", (p.shell("pipe", "cat /proc/1/comm"), p.running()))


@scenario
def secrets(p: Project) -> None:
    p.write("key", "hidden\n", 0o640)
    p.write(".env", "TOKEN=abc")
    p.up(
        "a: {image: @base, environment: {KEY_FILE: /run/secrets/key}, secrets: [key, token], "
        "configs: [inline]}",
        "secrets: {key: {file: ./key}, token: {environment: TOKEN}}\nconfigs: {inline: {content: text}}",
    )
    p.see("files", p.shell("a", "stat -c '%n %a %u %g %s' /run/secrets/key /run/secrets/token /inline"))
    p.see("variables", p.shell("a", "env | grep ^KEY"))


@scenario
def exec_options(p: Project) -> None:
    p.up("a: {image: @base, environment: {A: '1', B: '1'}}")
    p.see(
        "options", p.shell("a", "id -u; id -G; pwd; echo $A $B $HOME", "-u", "ann", "-w", "/tmp", "-e", "B=2")
    )
    p.see("input", p.run("exec", "-T", "a", "wc", "-c", stdin="12345"))
    done = p.attempt("exec", "-T", "a", "sh", "-c", "echo out; echo err >&2; exit 7")
    p.see("result", (done.returncode, done.stdout, done.stderr))
    p.see("unknown user", p.attempt("exec", "-T", "-u", "nobody-here", "a", "true").returncode != 0)


@scenario
def copy(p: Project) -> None:
    p.write("tree/sub/file", "one", 0o751)
    p.up("a: {image: @user}")
    for source, destination in (
        ("tree", "a:/tmp"),
        ("tree/.", "a:/tmp/flat"),
        ("tree/sub/file", "a:/tmp/renamed"),
        ("a:/data", "back"),
        ("a:/version", "tree"),
    ):
        p.run("cp", source, destination)
    p.see("inside", p.shell("a", "find /tmp -type f | sort | xargs stat -c '%n %a %s'"))
    p.see("outside", sorted(str(path.relative_to(p.directory)) for path in p.directory.rglob("*")))
    p.see("missing", p.attempt("cp", "a:/missing", ".").returncode)


@scenario
def one_off(p: Project) -> None:
    p.define(
        """db: {image: @base, command: httpd -f -h /, stop_signal: KILL}
        a: {image: @base, entrypoint: [env, A=1], depends_on: [db], ports: ['8101:80'],
            volumes: ['vol:/v']}""",
        "volumes: {vol: {}}",
    )
    p.see(
        "output",
        p.run("run", "--rm", "-T", "-e", "B=2", "a", "sh", "-c", "echo $A $B; cat; cat > /v/x", stdin="in"),
    )
    p.see("dependency", (p.running(), p.run("run", "--rm", "-T", "a", "wget", "-qO-", "db/version")))
    p.see(
        "exit code",
        p.attempt("run", "--rm", "-T", "--entrypoint", "sh", "a", "-c", "test -e /v/x && exit 9").returncode,
    )


@scenario
def logs(p: Project) -> None:
    p.up("""a: {image: @base, command: sh -c 'seq 3; touch /tmp/x; exec sleep 1000', stop_signal: KILL}
        b: {image: @base, command: sh -c 'echo b; touch /tmp/x; exec sleep 1000', stop_signal: KILL}""")
    for service in "ab":
        p.until(service, "test -e /tmp/x")
    p.see("all", sorted(p.run("logs", "--no-log-prefix").split()))
    p.see("tail", p.run("logs", "--no-log-prefix", "--tail", "1", "a"))
    p.run("restart", "a")
    p.until("a", "test -e /tmp/x")
    p.see("after a restart", p.run("logs", "--no-log-prefix", "a").count("3"))
