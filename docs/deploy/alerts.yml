# Alert rules to start from. They expect one job, "redpaxos", whose targets are the --http addresses of a cluster's nodes.
groups:
  - name: redpaxos
    rules:
      - alert: RedpaxosNoLeader
        expr: max by (job) (redpaxos_is_leader) == 0 or absent(redpaxos_is_leader)
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "No node leads, so nothing is written. `redpaxos status` names the missing members."}
      - alert: RedpaxosNodeDown
        expr: up{job="redpaxos"} == 0 or redpaxos_has_leader == 0
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} is down, or hears no leader."}
      - alert: RedpaxosNoReserve
        expr: sum by (job) (redpaxos_admitted and redpaxos_ready == 1) == floor(max by (job) (redpaxos_members > 2) / 2) + 1
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "One more loss would stop the cluster. `redpaxos status` names the missing members."}
      - alert: RedpaxosRestoreUnfinished
        expr: min by (job) (redpaxos_half_restored) == 1
        for: 10m
        labels: {severity: critical}
        annotations: {summary: "A restore is not finished, so writes are rejected. If it has stopped, run `redpaxos restore` again."}
      - alert: RedpaxosQuotaNear
        expr: max by (job) (redpaxos_state_bytes / (redpaxos_quota_bytes > 0)) >= 0.8
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The state has {{ $value | humanizePercentage }} of its quota. Delete keys, or run `redpaxos quota set SIZE`."}
      - alert: RedpaxosQuotaReached
        expr: max by (job) (redpaxos_state_bytes / (redpaxos_quota_bytes > 0)) >= 0.98
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "Writes that grow the state are rejected, or soon will be. Delete keys, or run `redpaxos quota set SIZE`."}
      - alert: RedpaxosNodeNotReady
        expr: redpaxos_ready == 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} is not ready. Its /ready says why."}
      - alert: RedpaxosNodeWaits
        expr: redpaxos_admitted == 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} runs, and takes no part. `redpaxos member list` says what it waits for."}
      - alert: RedpaxosLeaderKeepsChanging
        expr: max by (job) (increase(redpaxos_leader_changes_total[15m])) > 5
        labels: {severity: warning}
        annotations: {summary: "The leader keeps changing. Look for a slow disk or a busy host."}
      - alert: RedpaxosMemoryNearLimit
        expr: redpaxos_memory_used_bytes / redpaxos_memory_limit_bytes >= 0.8
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} nears the memory that its cgroup allows. Raise the limit, or remove keys."}
      - alert: RedpaxosRedisUnreachable
        expr: redpaxos_redis_up == 0
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} does not reach {{ $labels.server }}."}
      - alert: RedpaxosEarlyWarning
        expr: redpaxos_warning{kind!~"memory_low|quota_near"} == 1
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} warns of {{ $labels.kind }}. Its log says what to do."}
      - alert: RedpaxosMessagesRefused
        expr: increase(redpaxos_refused_total{reason=~"signature|forged|stranger|other members"}[5m]) > 0 or redpaxos_refused_total{reason="contradicted"} > 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} refuses messages: {{ $labels.reason }}."}
      - alert: RedpaxosOverloaded
        expr: increase(redpaxos_proposals_overloaded_total[5m]) > 0
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} has no room for published proposals. Limit what publishers have in flight."}
      - alert: RedpaxosSubscriptionCut
        expr: increase(redpaxos_redis_subscriptions_cut_total[5m]) > 0
        labels: {severity: warning}
        annotations: {summary: "Redis cut off {{ $labels.instance }}, which may have missed proposals. Raise client-output-buffer-limit for pubsub."}
