# Three nodes and the console on one machine, for trying Ordo: no TLS and no roles, with ports only on loopback. Load the
# image as docs/operating/install.md says, then run in this directory:
#
#     docker compose up --detach --wait
#     docker compose exec console cat /var/lib/ordo/web.token    # for the login at http://127.0.0.1:7480
name: ordo

x-container: &container
  image: ordo:0.9.0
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
  # A node raises its limit of descriptors as far as the engine allows.
  ulimits:
    core: 0
  # /readyz would fail until `cluster init`.
  healthcheck:
    test: [CMD, curl, --silent, --fail, --noproxy, "*", "127.0.0.1:7402/healthz"]
    interval: 5s
    start_period: 10m

x-settings: &settings
  ORDO_DATA_DIR: /var/lib/ordo
  ORDO_PUBLIC: 0.0.0.0:7400
  ORDO_PEER: 0.0.0.0:7401
  ORDO_HTTP: 0.0.0.0:7402
  ORDO_ALLOW_PLAINTEXT: "true"
  ORDO_ACCESS__MODE: "off"
  # Node 1 leads whenever it runs, because a client on the host cannot follow a redirect to the name of another node.
  ORDO_RAFT__AVOID_LEADERSHIP: "true"
  ORDO_PEERS: >-
    [{node_id=1,peer="node1:7401",public="node1:7400"},
    {node_id=2,peer="node2:7401",public="node2:7400"},
    {node_id=3,peer="node3:7401",public="node3:7400"}]

x-client: &client
  <<: *container
  environment: &cluster
    ORDO_CLUSTER: node1:7400,node2:7400,node3:7400

services:
  node1:
    <<: *node
    environment:
      <<: *settings
      ORDO_NODE_ID: "1"
      ORDO_RAFT__AVOID_LEADERSHIP: "false"
    ports: ["127.0.0.1:7400:7400"]
    volumes: ["node1:/var/lib/ordo"]
  node2:
    <<: *node
    environment:
      <<: *settings
      ORDO_NODE_ID: "2"
    ports: ["127.0.0.1:7410:7400"]
    volumes: ["node2:/var/lib/ordo"]
  node3:
    <<: *node
    environment:
      <<: *settings
      ORDO_NODE_ID: "3"
    ports: ["127.0.0.1:7420:7400"]
    volumes: ["node3:/var/lib/ordo"]
  # Forms the cluster at the first start, and waits for its leader at later ones.
  init:
    <<: *client
    entrypoint: [bash, -c]
    command: ["ordo cluster init --timeout 5m || ordo interface list --timeout 5m >/dev/null"]
    depends_on:
      node1: {condition: service_healthy}
      node2: {condition: service_healthy}
      node3: {condition: service_healthy}
  console:
    <<: *client
    command: [web, --listen, "0.0.0.0:7480", --allow-plaintext]
    environment:
      <<: *cluster
      STATE_DIRECTORY: /var/lib/ordo
    volumes: ["console:/var/lib/ordo"]
    restart: unless-stopped
    ports: ["127.0.0.1:7480:7480"]
    healthcheck:
      test: [CMD, curl, --silent, --fail, --noproxy, "*", "127.0.0.1:7480/readyz"]
      interval: 5s
      start_period: 1m
    depends_on:
      init: {condition: service_completed_successfully}
  # The profile keeps `docker compose up` from starting it.
  cli:
    <<: *client
    profiles: [cli]
    command: [cluster, status]

volumes:
  node1:
  node2:
  node3:
  console:
