# One container for each role actor on one host: three acceptors, two proposers, a learner and a Redis server.
# `make actors` starts them. Publish a proposal, and read it from the learner:
#
#   docker compose -f docker/actors.yaml exec redis redis-cli PUBLISH redpaxos:actors:propose '{"id": "first", "value": "blue"}'
#   docker compose -f docker/actors.yaml exec l1 redpaxos log show --node l1
#
# Each plain actor takes its image, volume, health check and hardening from roles.yaml. docs/compose.md shows how to
# run your worker, and how to replace a lost volume. The service `shop` runs your own subclass of Learner, which it
# expects as the class Orders in shop.py.
name: redpaxos-actors

x-actor: &actor
  # This is longer than --stop-timeout, so that a process with a hung actor still closes its store.
  stop_grace_period: 15s
  environment: &environment
    REDPAXOS_CLUSTER: actors
    # After bootstrap, set the ID from `redpaxos status`, so that empty volumes cannot start a second cluster.
    # The empty value overrides an ID in roles.yaml, which belongs to another cluster.
    REDPAXOS_CLUSTER_ID: ""
    REDPAXOS_HTTP: 0.0.0.0:9400

x-own-image: &own-image
  image: shop
  pull_policy: never
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped
  logging:
    driver: json-file
    options: {max-size: 10m, max-file: "3"}
  # Without this, `up --wait` reports success for a build that cannot start.
  healthcheck:
    test: [CMD, bash, -c, 'exec 3<>/dev/tcp/127.0.0.1/9400 && printf "GET /ready HTTP/1.0\r\n\r\n" >&3 && grep " 200 " <&3']
    interval: 5s
    timeout: 5s
    start_period: 60s
    retries: 3

services:
  redis:
    extends: {file: roles.yaml, service: redis}

  # With --waits, an acceptor that has lost its volume waits until `make replace ACTOR=a1` admits it again.
  a1:
    <<: *actor
    extends: {file: roles.yaml, service: a1}
    command: [actor, run, acceptor, a1, --waits]

  a2:
    <<: *actor
    extends: {file: roles.yaml, service: a2}
    command: [actor, run, acceptor, a2, --waits]

  a3:
    <<: *actor
    extends: {file: roles.yaml, service: a3}
    command: [actor, run, acceptor, a3, --waits]

  # A proposer that has lost its volume has forgotten its ballots, so it needs a new name. Set that in docker/.env.
  p1:
    <<: *actor
    extends: {file: roles.yaml, service: p1}
    command: [actor, run, proposer, "${P1_NAME:-p1}"]

  p2:
    <<: *actor
    extends: {file: roles.yaml, service: p2}
    command: [actor, run, proposer, "${P2_NAME:-p2}"]

  l1:
    <<: *actor
    extends: {file: roles.yaml, service: l1}
    command: [actor, run, learner, l1]

  # Your own actor, as a worker. It starts only if you name it. It is a client of the cluster, so it needs no volume.
  # Upgrade redpaxos in the actors first, because a worker waits until the cluster supports it.
  kitchen:
    <<: *own-image
    profiles: [kitchen]
    command:
      - consumer
      - run
      - kitchen
      - --handler=shop:Kitchen
      - --concurrency=4
      - --time-limit=30
      - --stop-timeout=30
    environment:
      <<: *environment
      REDPAXOS_REDIS: redis://redis:6379
    read_only: true
    tmpfs: [/tmp]
    # Keep this at least five seconds above --stop-timeout, or a deploy repeats entries.
    stop_grace_period: 40s

  # Your own subclass of Learner. It starts only if you name it, and its files are in the container's own layer.
  # Each start copies the whole log, so a large log needs a longer start_period in the health check.
  shop:
    <<: *own-image
    profiles: [shop]
    command: [actor, run, "shop:Orders", shop, --ephemeral]
    environment:
      <<: *environment
      REDPAXOS_MEMBERS: a1,a2,a3
      REDPAXOS_REDIS: redis://redis:6379
    stop_grace_period: 15s

# `extends` does not bring along the volumes and secrets that a service names.
volumes:
  a1:
  a2:
  a3:
  p1:
  p2:
  l1:

secrets:
  pip.conf:
    file: ${REDPAXOS_PIP_SECRET:-/dev/null}
