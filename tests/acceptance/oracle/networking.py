"""Scenarios about names, ports and shared network namespaces."""

import urllib.request

from project import Project, scenario

SERVER = "image: @base, command: httpd -f -h /etc, stop_signal: KILL"


@scenario
def names(p: Project) -> None:
    p.up(
        f"""db: {{{SERVER}, hostname: box, networks: {{default: {{aliases: [sql]}}}}}}
        named: {{{SERVER}, container_name: custom}}
        apart: {{{SERVER}, networks: [other]}}
        web: {{image: @base, extra_hosts: ['nas:192.0.2.1']}}""",
        "networks: {other: {}}",
    )
    p.until("web", "wget -qO- db/hostname && wget -qO- named/hostname")
    for name in ("db", "sql", "box", "custom", "names-db-1", "apart"):
        p.see(name, p.succeeds("web", f"timeout 3 wget -qO- {name}/hostname"))
    p.see("hosts", p.shell("web", "grep nas /etc/hosts | tr -s '\\t ' ' '"))
    p.see("own name", p.succeeds("db", "nslookup -type=a db | grep -w $(hostname -i)"))
    p.see("resolver", p.succeeds("web", "nslookup -type=a db 127.0.0.11"))
    p.see("ping", p.succeeds("web", "ping -c1 -W2 db"))
    p.see("address", p.succeeds("web", f"nslookup -type=a db | grep -w {p.shell('db', 'hostname -i')}"))


@scenario
def cached_address(p: Project) -> None:
    p.up(f"db: {{{SERVER}}}\nweb: {{image: @base}}")
    address = p.until("web", "ping -c1 db | sed -n '1s/.*(\\(.*\\)).*/\\1/p' | grep .")
    p.run("restart", "db")
    p.see(
        "after a restart",
        p.until("web", f"timeout 2 wget -qO- {address}/hostname") == p.shell("db", "hostname"),
    )


@scenario
def published_port(p: Project) -> None:
    p.up(f"a: {{{SERVER}, hostname: box, ports: ['0.0.0.0:8102:80', '127.0.0.1:8103:80']}}")
    p.until("a", "wget -qO- 127.0.0.1/hostname")
    for port in (8102, 8103):
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/hostname", timeout=10) as response:
            p.see(str(port), response.read())


@scenario
def network_modes(p: Project) -> None:
    p.up("none: {image: @base, network_mode: none}\nhost: {image: @base, network_mode: host}")
    p.see("host", p.succeeds("host", "ip link show void"))
    p.see("interfaces of none", p.shell("none", "ls /sys/class/net | wc -l"))
    p.see("route of none", p.succeeds("none", "ping -c1 -W1 10.78.0.1"))


@scenario
def shared_namespace(p: Project) -> None:
    p.up(f"""vpn: {{image: @base, ports: ['8104:80']}}
        member: {{{SERVER}, network_mode: 'service:vpn'}}
        web: {{image: @base}}""")
    namespace = "readlink /proc/1/ns/net; hostname"
    p.see("same", p.shell("vpn", namespace) == p.shell("member", namespace))
    p.see("through the owner", p.until("web", "wget -qO- vpn/group"))
    p.see("resolves", p.succeeds("member", "ping -c1 web"))
    p.run("restart", "vpn")
    p.see(
        "follows a restart",
        p.succeeds(
            "web", "for i in $(seq 15); do timeout 1 wget -qO- vpn/group && exit; sleep 1; done; false"
        ),
    )
    p.define("vpn: {image: @base}\nmember: {image: @base, network_mode: 'service:vpn', ports: ['8105:80']}")
    p.see("ports of a member", p.attempt("up", "-d").returncode)
