services:
  Web_App:
    image: nginx:1
    restart: unless-stopped
    container_name: front
    ports: ["8000:80", "127.0.0.1:8001:81", "5353:53/udp"]
    networks: [default, back]
    volumes: ["./site:/srv:ro", "./data:/data", "./app.conf:/etc/app.conf", "/etc/localtime:/etc/localtime:ro"]
    configs: [inline]
    depends_on:
      db: {condition: service_healthy}
      migrate: {condition: service_completed_successfully}
    labels:
      traefik.http.routers.web.rule: Host(`shop.test`) && PathPrefix(`/app`)
      traefik.http.routers.web.entrypoints: websecure
  db:
    image: postgres:16
    restart: always
    environment: {POSTGRES_PASSWORD_FILE: /run/secrets/password}
    secrets: [password]
    networks: [back]
    volumes: ["db:/var/lib/postgresql/data", /scratch]
    shm_size: 128m
    mem_limit: 1g
    healthcheck: {test: pg_isready, interval: 5s, start_period: 1m}
  migrate:
    build: .
    entrypoint: sh -c
    command: ["echo a b"]
    restart: on-failure
  workers:
    image: worker
    depends_on: [vpn]
    deploy: {replicas: 3, placement: {constraints: [node.labels.disk==ssd]}}
    x-bramble: {backoffSeconds: 5}
  vpn:
    image: vpn
    cap_add: [NET_ADMIN]
    devices: [/dev/net/tun]
    extra_hosts: ["host.docker.internal:host-gateway"]
  downloader:
    image: downloader
    network_mode: service:vpn
    tmpfs: /tmp
  exporter:
    image: exporter
    network_mode: host
    volumes: ["/proc:/host/proc:ro", "/var/run/docker.sock:/var/run/docker.sock"]
    deploy: {mode: global}
  hub:
    image: hub
    network_mode: host
    volumes: ["/etc/hub:/config", "nas:/media"]
networks:
  back: {internal: true}
volumes:
  db: {}
  nas: {driver_opts: {type: nfs, o: addr=nas.test, device: ":/media"}}
configs:
  inline: {content: text}
secrets:
  password: {file: ./password}
