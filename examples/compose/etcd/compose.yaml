# Three etcd containers. Docker ignores the key `x-ordeal`.
#
#   ../make_image.py etcd.tar --file "$(command -v etcd):/usr/local/bin/etcd"
#   ordeal run --compose compose.yaml
#   ordeal run --compose compose.yaml --set NO_FSYNC=true     loses acknowledged writes
#
# `--set IMAGE=REFERENCE` takes the image from a registry, Docker or Podman.
name: etcd

x-member: &member
  image: ${IMAGE:-docker-archive:etcd.tar}
  volumes: [/var/lib/etcd]

x-settings: &settings
  ETCD_DATA_DIR: /var/lib/etcd/data
  ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
  ETCD_INITIAL_CLUSTER: etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380
  ETCD_ELECTION_TIMEOUT: 200
  ETCD_HEARTBEAT_INTERVAL: 20
  ETCD_UNSAFE_NO_FSYNC: ${NO_FSYNC:-false}

services:
  etcd1:
    <<: *member
    environment: *settings
    command: etcd --name etcd1 --advertise-client-urls http://etcd1:2379 --initial-advertise-peer-urls http://etcd1:2380
  etcd2:
    <<: *member
    environment: *settings
    command: etcd --name etcd2 --advertise-client-urls http://etcd2:2379 --initial-advertise-peer-urls http://etcd2:2380
  etcd3:
    <<: *member
    environment: *settings
    command: etcd --name etcd3 --advertise-client-urls http://etcd3:2379 --initial-advertise-peer-urls http://etcd3:2380

x-ordeal:
  client: {builtin: etcd}
  workloads: [mixed, register, append, bank]
  defaults: {rate: 300, op-timeout: 400ms, consistency-models: linearizable}
  durable_copies: majority
  ports: {client: 2379}
  ready: {http: /health}
  leader:
    http: /v3/maintenance/status
    body: "{}"
    expect: '"member_id": *"(?<node>\d+)".*"leader": *"(?<leader>\d+)"'
