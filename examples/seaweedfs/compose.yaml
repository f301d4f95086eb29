# A file store on three nodes. SeaweedFS keeps two copies of each file, on different nodes.
#
#   NODE1=pi-1 NODE2=pi-2 NODE3=pi-3 bramble deploy compose.yaml --wait
#
# Apps on the network files_default write and read files over HTTP, without credentials:
#
#   curl -T photo.jpg http://filer:8888/photos/photo.jpg
#   curl -O http://filer:8888/photos/photo.jpg
name: files

x-server: &server
  image: chrislusf/seaweedfs:4.18
  # Each server needs its own ports: SeaweedFS 4.18 sends all gRPC calls for one of its ports to itself.
  entrypoint:
    - sh
    - -ec
    - >-
      n=$${HOSTNAME#files};
      exec weed server -dir=/data -ip=$$HOSTNAME -ip.bind=0.0.0.0
      -master.port=933$$n -volume.port=808$$n -filer.port.grpc=1888$$n
      -master.peers=files1:9331,files2:9332,files3:9333 -master.defaultReplication=001
      -master.volumeSizeLimitMB=256 -master.telemetry=false -volume.max=0 -filer
  networks:
    default:
      aliases: [filer]
  restart: always
  mem_limit: 384m

services:
  files1:
    <<: *server
    hostname: files1
    volumes: ["files1:/data"]
    deploy:
      placement:
        constraints: ["node.hostname == ${NODE1:?name the first node}"]
  files2:
    <<: *server
    hostname: files2
    volumes: ["files2:/data"]
    deploy:
      placement:
        constraints: ["node.hostname == ${NODE2:?name the second node}"]
  files3:
    <<: *server
    hostname: files3
    volumes: ["files3:/data"]
    deploy:
      placement:
        constraints: ["node.hostname == ${NODE3:?name the third node}"]

volumes:
  files1:
  files2:
  files3:
