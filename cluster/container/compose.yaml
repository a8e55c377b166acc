# Three nodes on one machine, for trying Ordo: no TLS, no roles and no published ports. Load or build the image as
# docs/operating/install.md says, then run in this directory:
#
#     docker compose up --detach --wait
#     docker compose run --rm cli cluster init
name: ordo

x-container: &container
  image: ordo:0.5.0
  pull_policy: never
  init: true
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *container
  command: [serve]
  restart: unless-stopped
  stop_grace_period: 2m
  ulimits:
    nofile: 65536
    core: 0
  # /readyz would fail until `cluster init`.
  healthcheck:
    test:
      - CMD
      - bash
      - -c
      - exec 3<>/dev/tcp/127.0.0.1/7402 && printf 'GET /healthz HTTP/1.0\r\n\r\n' >&3 && grep -q ' 200 OK' <&3
    interval: 5s
    start_period: 10m

x-settings: &settings
  ORDO_DATA_DIR: /var/lib/ordo
  ORDO_PUBLIC: 0.0.0.0:7400
  ORDO_PEER: 0.0.0.0:7401
  ORDO_HTTP: 0.0.0.0:7402
  ORDO_ALLOW_PLAINTEXT: "true"
  ORDO_PEERS: >-
    [{node_id=1,peer="node1:7401",public="node1:7400"},
    {node_id=2,peer="node2:7401",public="node2:7400"},
    {node_id=3,peer="node3:7401",public="node3:7400"}]

services:
  node1:
    <<: *node
    environment:
      <<: *settings
      ORDO_NODE_ID: "1"
    volumes: ["node1:/var/lib/ordo"]
  node2:
    <<: *node
    environment:
      <<: *settings
      ORDO_NODE_ID: "2"
    volumes: ["node2:/var/lib/ordo"]
  node3:
    <<: *node
    environment:
      <<: *settings
      ORDO_NODE_ID: "3"
    volumes: ["node3:/var/lib/ordo"]
  # The profile keeps `docker compose up` from starting it.
  cli:
    <<: *container
    profiles: [cli]
    command: [cluster, status]
    environment:
      ORDO_CLUSTER: node1:7400,node2:7400,node3:7400

volumes:
  node1:
  node2:
  node3:

networks:
  default:
    internal: true
