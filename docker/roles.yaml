# One container for each role on one host: three acceptors, two proposers, a learner and a Redis server.
#
#   docker compose -f docker/roles.yaml build
#   docker compose -f docker/roles.yaml up --wait
#
# Publish a proposal, and read it from the learner:
#
#   docker compose -f docker/roles.yaml exec redis redis-cli PUBLISH redpaxos:roles:propose '{"id": "first", "value": "blue"}'
#   docker compose -f docker/roles.yaml exec l1 redpaxos log show --node l1
#
# Any one acceptor and any one proposer may stop. Every role has a volume: the acceptors keep their votes there, and the
# proposers and the learner keep copies of the log. `down` keeps the volumes, and `down --volumes` resets the cluster.
name: redpaxos-roles

x-hardened: &hardened
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped
  stop_grace_period: 5s
  logging:
    driver: json-file
    options: {max-size: 10m, max-file: "3"}

x-environment: &environment
  REDPAXOS_CLUSTER: roles
  # After bootstrap, set the ID from `redpaxos status`, so that empty volumes cannot start a second cluster.
  # REDPAXOS_CLUSTER_ID: "0123456789abcdef"
  # Only the acceptors are members, because only they vote.
  REDPAXOS_MEMBERS: a1,a2,a3
  REDPAXOS_REDIS: redis://redis:6379

# Every role runs the same image, which a1 builds.
x-role: &role
  <<: *hardened
  image: redpaxos
  pull_policy: never
  environment: *environment
  # Docker picks a free port of the host's loopback: `docker compose port p1 9400` prints it.
  ports: ["127.0.0.1::9400"]
  tmpfs: [/tmp]
  depends_on:
    redis: {condition: service_healthy}
  healthcheck:
    # The image has no curl, and starting Python this often would take more time than the role itself.
    test: [CMD, bash, -c, 'exec 3<>/dev/tcp/127.0.0.1/9400 && printf "GET /ready HTTP/1.0\r\n\r\n" >&3 && grep " 200 " <&3']
    interval: 5s
    timeout: 5s
    start_period: 60s
    retries: 3

services:
  # Redis only carries the messages. It has no password, so its port is not published.
  redis:
    <<: *hardened
    image: ${REDPAXOS_REDIS_IMAGE:-redis:8-trixie}
    command: [redis-server, --save, "", --appendonly, "no", --protected-mode, "no"]
    user: "65534:65534"
    tmpfs: [/data]
    healthcheck:
      test: [CMD, redis-cli, ping]
      interval: 2s
      timeout: 2s
      retries: 15

  # With --waits, an acceptor that has lost its volume waits until `redpaxos member replace` admits it again.
  a1:
    <<: *role
    build:
      context: ..
      dockerfile: docker/Dockerfile
      secrets: [pip.conf]
    command: [node, run, a1, --roles, acceptor, --waits, --http, "0.0.0.0:9400"]
    volumes: ["a1:/var/lib/redpaxos"]

  a2:
    <<: *role
    command: [node, run, a2, --roles, acceptor, --waits, --http, "0.0.0.0:9400"]
    volumes: ["a2:/var/lib/redpaxos"]

  a3:
    <<: *role
    command: [node, run, a3, --roles, acceptor, --waits, --http, "0.0.0.0:9400"]
    volumes: ["a3:/var/lib/redpaxos"]

  # A proposer that has lost its volume needs a new name.
  p1:
    <<: *role
    command: [node, run, p1, --roles, proposer, --http, "0.0.0.0:9400"]
    volumes: ["p1:/var/lib/redpaxos"]

  p2:
    <<: *role
    command: [node, run, p2, --roles, proposer, --http, "0.0.0.0:9400"]
    volumes: ["p2:/var/lib/redpaxos"]

  l1:
    <<: *role
    command: [node, run, l1, --roles, learner, --http, "0.0.0.0:9400"]
    volumes: ["l1:/var/lib/redpaxos"]

volumes:
  a1:
  a2:
  a3:
  p1:
  p2:
  l1:

secrets:
  # For a private package mirror: see the Dockerfile.
  pip.conf:
    file: ${REDPAXOS_PIP_SECRET:-/dev/null}
