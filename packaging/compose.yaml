# Three members on one machine, for development:
#
#   docker compose -f packaging/compose.yaml up --wait
#
# Clients connect to 127.0.0.1:12379, 127.0.0.1:22379 and 127.0.0.1:32379.
name: rusd

x-member: &member
  build: ..
  restart: unless-stopped
  read_only: true
  tmpfs: [/tmp]
  mem_limit: 1g
  environment:
    RUSD_AUTO_MEMBERSHIP: "true"
    # The peer ports are not published. Set a secret token before you publish them.
    RUSD_AUTO_MEMBERSHIP_TOKEN: ${RUSD_AUTO_MEMBERSHIP_TOKEN:-only-for-development}
    RUSD_INITIAL_CLUSTER: m1=http://m1:2380,m2=http://m2:2380,m3=http://m3:2380
    RUSD_DATA_DIR: /var/lib/etcd/data
    RUSD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
    RUSD_LISTEN_PEER_URLS: http://0.0.0.0:2380
  healthcheck:
    test: [CMD, etcdctl, endpoint, health]
    interval: 5s
    start_period: 1m

services:
  m1:
    <<: *member
    command: [rusd, --name=m1, "--advertise-client-urls=http://m1:2379", "--initial-advertise-peer-urls=http://m1:2380"]
    ports: ["127.0.0.1:12379:2379"]
    volumes: ["m1:/var/lib/etcd"]
  m2:
    <<: *member
    command: [rusd, --name=m2, "--advertise-client-urls=http://m2:2379", "--initial-advertise-peer-urls=http://m2:2380"]
    ports: ["127.0.0.1:22379:2379"]
    volumes: ["m2:/var/lib/etcd"]
  m3:
    <<: *member
    command: [rusd, --name=m3, "--advertise-client-urls=http://m3:2379", "--initial-advertise-peer-urls=http://m3:2380"]
    ports: ["127.0.0.1:32379:2379"]
    volumes: ["m3:/var/lib/etcd"]

volumes:
  m1:
  m2:
  m3:
