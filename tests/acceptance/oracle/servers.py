"""Scenarios with Debian's nginx, PostgreSQL, Mosquitto and s6."""

import os

from project import Project, scenario

POSTGRES = """set -e; PATH=$(echo /usr/lib/postgresql/*/bin):$PATH
chown postgres /pg; chmod 700 /pg
as_postgres="setpriv --reuid postgres --regid postgres --init-groups"
[ -e /pg/PG_VERSION ] || $as_postgres initdb --no-sync -A trust /pg
echo 'host all all all trust' >> /pg/pg_hba.conf
exec $as_postgres postgres -D /pg -k /tmp -h '*'"""


@scenario
def nginx_app_and_database(p: Project) -> None:
    p.write("postgres.sh", POSTGRES)
    p.write("nginx.conf", "daemon off; events {} http { server { location / { proxy_pass http://app; } } }")
    p.write(
        "www/cgi-bin/count",
        "#!/bin/sh\necho; psql -h db -U postgres -Atqc 'create table if not exists t (); "
        "insert into t default values; select count(*) from t'",
        0o755,
    )
    p.up("""db: {image: @servers, command: sh /postgres.sh, stop_signal: INT,
            volumes: ['./postgres.sh:/postgres.sh:ro', './pg:/pg'],
             healthcheck: {test: pg_isready -h 127.0.0.1, interval: 1s, retries: 100}}
        app: {image: @servers, command: busybox httpd -f -h /www, stop_signal: KILL,
            volumes: ['./www:/www:ro'],
              depends_on: {db: {condition: service_healthy}}}
        proxy: {image: @servers, command: nginx -c /nginx.conf, volumes: ['./nginx.conf:/nginx.conf'],
            depends_on: [app]}""")
    for step in (("ps",), ("restart", "app"), ("restart", "db")):
        p.run(*step)
        p.see(" ".join(step), p.until("proxy", "busybox wget -qO- 127.0.0.1/cgi-bin/count | grep ."))
    p.run("down")
    p.see("clean shutdown", (p.directory / "pg/postmaster.pid").exists())


@scenario
def mosquitto(p: Project) -> None:
    p.write(
        "config/mosquitto.conf",
        "listener 1883\nallow_anonymous true\npersistence true\npersistence_location /m/\n",
    )
    (p.directory / "m").mkdir(mode=0o777)
    (p.directory / "m").chmod(0o777)
    p.up("a: {image: @servers, command: mosquitto -c /c/mosquitto.conf, volumes: ['./config:/c', './m:/m']}")
    p.until("a", "mosquitto_pub -t t -m retained -r -q 1")
    p.run("restart")
    p.see("message", p.until("a", "mosquitto_sub -t t -C 1 -W 2"))
    p.write("config/mosquitto.conf", "listener 1883\nallow_anonymous false\n")
    p.run("restart")
    p.see("edit", p.until("a", "mosquitto_pub -t t -m x 2>&1 | grep -m1 -o 'not authorised'"))


@scenario
def supervised_with_puid(p: Project) -> None:
    p.write(
        "service/app/run",
        "#!/bin/sh\nexec s6-applyuidgid -u $PUID -g $PUID sh -c "
        "'trap \"touch /d/stopped; exit\" TERM; id -u > /d/id; while :; do sleep 1 & wait; done'",
        0o755,
    )
    (p.directory / "d").mkdir()
    os.chown(p.directory / "d", 1000, 1000)
    p.up(
        "a: {image: @servers, command: s6-svscan /service, environment: [PUID=1000], "
        "volumes: ['./service:/service', './d:/d']}"
    )
    p.see("user", p.until("a", "grep . /d/id"))
    p.run("stop")
    p.see("files", sorted((path.name, path.stat().st_uid) for path in (p.directory / "d").iterdir()))
