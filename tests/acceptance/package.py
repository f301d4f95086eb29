"""The package journey on a booted Debian with systemd, plain or beside Docker and a firewall."""

import json
import re
import shutil
import subprocess

import lan as network
import release
import replication
import storage
import workload
from nodes import Node, debian_disk, debian_machine, flash, x86
from steps import attempt, step, until
from steps import run as execute

HOSTS = release.RESULTS / "debian"
INSTALL = f"curl -fsS {network.WEB}/install.sh | sh -s -- --from {network.WEB}"
REBOOT_SECONDS_MAX = 900
# The container reports its stop signal over the network, which must therefore still be up.
REPORT_STOP = (f"trap 'wget -qO- {network.WEB}/whoami-stopped; exit' QUIT; "
               "while :; do sleep 3600 & wait; done")


def run(work, docker):
    lan = network.Lan(work)
    lan.start_registry()
    host = boot_debian(lan, docker)

    refuse_bad_input(host)
    host.ssh(INSTALL)
    assert re.search(r"\(commit [0-9a-f]{7}", host.ssh("bramble --version"))
    step("install.sh has installed and started the package")
    client = log_in(host)
    deploy(client)
    check_workload(host, client, firewall=docker)
    workload.check_framework(client, host.address)
    workload.write_key(client)
    check_restart(host, client)
    workload.check_key(client)
    check_isolation(host, client)
    if not docker:
        check_storage(host, client)
        workload.check_key(client)
    resolve_in_debian_13(host)
    if not docker:
        replicate_to_node_image(host, client)
    host.ssh("apt-get purge -y bramble; test ! -e /var/lib/bramble")
    step("purge has removed the data")

    client = upgrade(host)
    check_workload(host, client, firewall=False)
    reboot(host, client)
    remove_and_purge(host)
    if not docker:
        join_with_binary(host)
    host.cut_power()


def boot_debian(lan, docker):
    host = Node(lan, debian_disk(lan, "debian", HOSTS), debian_machine(HOSTS, "amd64")).power_on()
    until("ssh", host.boot_id)
    trust_registry(host)
    host.ssh("test -e /sys/fs/cgroup/cgroup.controllers && systemctl is-active systemd-resolved")
    if docker:
        host.ssh(f"ufw allow proto tcp to any port 22,80,8080,{workload.SERVICE_PORT} && ufw --force enable"
                 " && systemctl enable --now ufw docker && iptables -S FORWARD | grep -q DOCKER-USER")
    step("Debian is running" + (" with Docker and ufw" if docker else ""))
    return host


def trust_registry(host: Node) -> None:
    host.ssh("cat >> /etc/ssl/certs/ca-certificates.crt", stdin=host.lan.ca.read_text())


def refuse_bad_input(host):
    package = f"bramble_{release.VERSION}-1_amd64.deb"
    done = host.try_ssh(f"mkdir damaged && cd damaged && curl -fsS -O {network.WEB}/install.sh"
                        f" -O {network.WEB}/SHA256SUMS && echo x > {package} && sh install.sh")
    assert done.returncode == 1 and "checksum mismatch" in done.stderr, done
    done = host.try_ssh(f"{INSTALL} --token BRAMBLE-1-typo")
    assert done.returncode == 1 and "token" in done.stderr, done
    host.ssh("! command -v bramble && test ! -e /etc/bramble")
    step("install.sh refuses a damaged package and a wrong token, and changes nothing")


def login_command(host, name):
    fingerprint = host.ssh("bramble ca --fingerprint").strip()
    return ["login", f"https://{name}:8080", "--user", workload.USER, "--fingerprint", fingerprint]


def log_in(host):
    host.ssh(f"bramble user create {workload.USER} admin", stdin=workload.PASSWORD)
    client = workload.Client(release.bramble())
    client(*login_command(host, "debian.local"), stdin=workload.PASSWORD)
    return client


def deploy(client, **fields):
    client.store_registry_login()
    client.deploy(workload.web(**fields))
    client.deploy(workload.database(cmd=REPORT_STOP, **fields))
    workload.write_note(client)


def check_workload(host, client, firewall):
    workload.check_serving([host.address])
    if firewall:
        # Outbound connections need no help, but DNS is blocked until the user opens it.
        by_address = f"wget -qO- {network.SERVERS}:8000/whoami"
        until("an outbound connection", lambda: client.inside("web", by_address))
        report = until("an alert", lambda: client.attempt("doctor").stdout, lambda text: "firewall" in text)
        (command,) = re.findall(r"run on that node: (.*)", report)
        host.ssh(command)
        step(f"doctor has named the blocked traffic, and its fix is applied: {command}")
    workload.check_container_network(client, [host.address])
    workload.check_job(client)
    workload.check_stop(client)
    workload.check_sent_files(client)
    until("a memory limit for all tasks", lambda: host.ssh("cat /sys/fs/cgroup/bramble/memory.max").strip(),
          str.isdigit)
    workload.check_doctor(client)


def executors(host):
    return host.ssh("pgrep -f ' executor /run/bramble/tasks/(web|db)'").split()


def check_restart(host, client):
    before = executors(host)
    assert len(before) == 2, before
    host.ssh("echo 'allow-host-volumes = true' >> /etc/bramble/bramble.toml && systemctl restart bramble")
    workload.check_serving([host.address])
    until("the agent", lambda: client.inside("web", "echo running"))
    assert before[0] in executors(host), "the restart has replaced the tasks"
    assert set(host.ssh("ps -o comm= -p " + before[0]).split()) == {"bramble-exec"}
    journal = host.ssh("journalctl -u bramble -o cat")
    assert "left-over" not in journal and "remains running" not in journal, journal
    step("systemctl restart keeps the tasks, and systemd reports no left-over processes")


def check_storage(host, client):
    before = executors(host)
    storage.check_restore(host, client)
    storage.check_full_disk(host, client)
    assert executors(host) == before, "tasks were replaced"


def replicate_to_node_image(host: Node, client: workload.Client) -> None:
    """Leaves the volume mounted, for the purge that follows."""
    assert "btrfs-progs" in host.ssh("dpkg-query --show --showformat '${Recommends}' bramble")
    disk = flash(host.lan, release.bramble_image(), release.artifact("x86.img.xz"), "card", "--role", "agent",
                 "--token", host.ssh("bramble token").strip(), "--ca-cert", host.lan.ca)
    card = Node(host.lan, disk, x86(256)).power_on()
    until("two agents", lambda: client.json("node", "resources") or [],
          lambda agents: sum(agent["connected"] for agent in agents) > 1)
    replication.check_moves(client, "debian", "card")
    card.cut_power()


def check_isolation(host, client):
    for option, script in (("--device=/dev/vda:/dev/disk:r", "head -c 0 /dev/disk && : >> /dev/disk"),
                           ("--volume=/dev:/host", "head -c 0 /host/null && head -c 0 /host/vda")):
        done = client.attempt("run", "--rm", option, network.IMAGE, "--", "sh", "-c", script)
        assert re.search(r"(create /dev/disk|/host/vda): Operation not permitted", done.stderr), done
    # This host profile allows nothing, and matches the path of the container's only binary.
    profile = "profile host-busybox /bin/busybox flags=(attach_disconnected) {}"
    host.ssh("apparmor_parser --replace", stdin=profile)
    client("run", "--rm", network.IMAGE, "--", "cat", "/www/index.html")
    host.ssh("apparmor_parser --remove", stdin=profile)
    step("device rules are enforced, and the host's AppArmor profiles leave containers alone")


def resolve_in_debian_13(host):
    """The static binary must not load NSS modules, which were built for another C library."""
    root = HOSTS / "trixie"
    execute("mount", "-t", "tmpfs", "tmpfs", root / "root")
    execute("mount", "-t", "proc", "proc", root / "proc")
    execute("mount", "-t", "tmpfs", "tmpfs", root / "run")
    shutil.copy(release.bramble(), root / "root/bramble")
    (root / "etc/resolv.conf").unlink(missing_ok=True)
    (root / "etc/resolv.conf").write_text(f"nameserver {network.ROUTER}\n")
    assert "mdns4_minimal" in (root / "etc/nsswitch.conf").read_text()
    bramble = ["chroot", root, "env", "HOME=/root", "/root/bramble"]
    for name in ("debian.local", "debian.test"):
        execute(*bramble, *login_command(host, name), stdin=workload.PASSWORD)
        assert "/web" in execute(*bramble, "app", "ls")
    done = attempt(*bramble, "--url", "http://nowhere.test:8080", "status")
    assert done.returncode == 3 and "cannot resolve nowhere.test" in done.stderr, done
    step("names resolve in a Debian 13 root with NSS modules")


def upgrade(host):
    host.upload(release.previous("bramble.deb"), "/tmp/")
    host.ssh("dpkg -i /tmp/bramble.deb && systemctl enable --now bramble")
    until("the previous release",
          lambda: "connected" in host.try_ssh("bramble --json node resources").stdout)
    client = log_in(host)
    deploy(client)
    before = executors(host)
    host.ssh(INSTALL)
    assert client.json("status")["version"] == release.VERSION
    assert before[0] in executors(host), "the upgrade has replaced the tasks"
    workload.check_note(client)
    outdated = host.ssh("needrestart -r l -l 2>&1 | grep '^ systemctl restart' || true")
    assert "bramble" not in outdated, host.ssh("systemctl status bramble; ps -eo pid,cgroup,args")
    step("the upgrade from the previous release keeps tasks and data")
    return client


def reboot(host, client):
    network.WebHandler.paths.clear()
    before = host.boot_id()
    host.try_ssh("systemctl reboot")
    until("the reboot", host.boot_id, lambda now: now not in (before, None), REBOOT_SECONDS_MAX)
    assert "/whoami-stopped" in network.WebHandler.paths, "the container was not stopped before the network"
    workload.check_serving([host.address])
    workload.check_container_network(client, [host.address])
    workload.check_note(client)
    step("a reboot stops containers in order and starts them again")


def remove_and_purge(host):
    host.ssh("apt-get remove -y bramble")
    leftovers = host.ssh("pgrep -l '^bramble|httpd'; nft list ruleset | grep 'table.*bramble';"
                         " iptables -S DOCKER-USER | grep bramble; ls /sys/class/net /sys/fs/cgroup |"
                         " grep bramble; true")
    assert leftovers == "", leftovers
    assert workload.NOTE in host.ssh("find /var/lib/bramble/volumes -name note -exec cat {} +")
    # A bind mount from the same file system is the case that `rm --one-file-system` misses.
    host.ssh("mkdir -p /srv/disk '/var/lib/bramble/volumes/my disk' && echo photos > /srv/disk/file"
             " && mount --bind /srv/disk '/var/lib/bramble/volumes/my disk' && apt-get purge -y bramble")
    left = host.ssh("cd /var/lib/bramble && find . -type f").strip()
    assert left == "./volumes/my disk/file", left
    host.ssh("umount '/var/lib/bramble/volumes/my disk' && rm -r /var/lib/bramble")
    step("remove keeps the data; purge deletes it, but not a mounted disk")


def check_hidden_token(host, token):
    """Stops the installer at its first download, and reads the process list as a local user would."""
    stall = "#!/bin/sh\ncat /proc/[0-9]*/cmdline | tr '\\0' ' ' > /root/processes\nexit 1\n"
    host.ssh(f"mkdir -p /root/stall && cd /root/stall && curl -fsS -O {network.WEB}/install.sh"
             " && cat > curl && chmod +x curl", stdin=stall)
    # The token arrives on standard input, so that the test's own shell does not have it as an argument.
    host.try_ssh("cd /root/stall && read -r token && PATH=$PWD:$PATH"
                 f' sh install.sh --from {network.WEB} --binary --token "$token"', stdin=token + "\n")
    processes = host.ssh("cat /root/processes && rm -r /root/processes /root/stall")
    assert f"--token {'x' * len(token)}" in processes and token not in processes, processes
    step("install.sh hides the token from the process list")


def join_with_binary(host):
    """Installs the static binary with a token for a master that runs outside the VM."""
    work = host.lan.work
    master = workload.Client(release.bramble(), "--run-dir", work / "run")
    with open(work / "master.log", "w") as log:
        subprocess.Popen([*master.command, "master", "--data-dir", work / "master"], stdout=log, stderr=log)
    token = until("a token", lambda: master.attempt("token").stdout.strip())
    check_hidden_token(host, token)
    host.ssh(f"{INSTALL} --binary --token {token} --join files.test:7443")
    until("the new node", lambda: json.dumps(master.json("node", "resources")),
          lambda text: '"debian"' in text)
    assert host.try_ssh(f"grep -rqF {token.rsplit('-', 1)[1]} /etc /var/lib/bramble /var/log").returncode == 1
    host.ssh(f"{INSTALL} && test ! -e /usr/bin/bramble")
    host.ssh(f"{INSTALL} --token {token}")
    host.ssh("bramble uninstall --yes && ! ls /etc/systemd/system/bramble*")
    step("install.sh --binary --token has joined a cluster, and a second run keeps that method")
