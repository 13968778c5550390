# Example alert rules. They expect one job, "redpaxos", whose targets are the --http addresses of a cluster's nodes.
# Scrape the workers of `consumer run --handler` in another job.
groups:
  - name: redpaxos
    rules:
      - alert: RedpaxosNoLeader
        expr: max by (job) (redpaxos_is_leader) == 0 or absent(redpaxos_is_leader)
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "The cluster has no leader and cannot commit writes. Run `redpaxos status` to see which members are missing."}
      # The leader is hung, or the acceptors that are not hung are no majority.
      - alert: RedpaxosClusterHung
        expr: max by (job) (redpaxos_is_leader == 1 and on (job, instance) redpaxos_warning{kind="actor_hung"} == 1) or (sum by (job) (redpaxos_admitted) - sum by (job) (redpaxos_admitted and on (job, instance) redpaxos_warning{kind="actor_hung"} == 1) <= max by (job) (redpaxos_members) / 2)
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "The cluster cannot commit writes, because actors are hung. Run `redpaxos status` to see which."}
      - alert: RedpaxosLogStalled
        expr: redpaxos_warning{kind="log_stalled"} == 1
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "The leader at {{ $labels.instance }} gets no majority for a proposal, although a quorum responds. Run `redpaxos status`, and check whether an on_receive drops or delays messages."}
      - alert: RedpaxosNodeDown
        expr: up{job="redpaxos"} == 0 or redpaxos_has_leader == 0
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} is down or has no leader."}
      - alert: RedpaxosNoReserve
        expr: sum by (job) (redpaxos_admitted and redpaxos_ready == 1) == floor(max by (job) (redpaxos_members > 2) / 2) + 1
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "The cluster will lose its quorum if one more node fails. Run `redpaxos status` to see which members are missing."}
      - alert: RedpaxosCopiesFew
        expr: sum by (job) (redpaxos_complete_copies) < max by (job) (redpaxos_needed_copies) and max by (job) (redpaxos_deleted_slots) > 0
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "Old votes are deleted, and too few nodes hold a complete copy ({{ $value }}). Start a proposer or learner on another lasting disk, and replace no node until it is ready. If no node has one, only an old disk or a backup helps: run `redpaxos status`."}
      - alert: RedpaxosCopiesShareDisk
        expr: redpaxos_warning{kind="copies_share_disk"} == 1
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "The copy at {{ $labels.instance }} shares its disk with another, which leaves too few. Start a proposer or learner on another disk, and replace no node until it is ready. `redpaxos status` says whether old votes are already deleted."}
      - alert: RedpaxosMembersShareDisk
        expr: redpaxos_warning{kind="members_share_disk"} == 1
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "The member at {{ $labels.instance }} shares its disk with another, so the loss of that disk may lose acknowledged writes. Move one of them to a disk of its own with `redpaxos member replace`."}
      - alert: RedpaxosReplicaAbsent
        expr: max by (job, replica) (redpaxos_replica_expected) unless max by (job, replica) (redpaxos_replica_running)
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.replica }} has a copy of the log, but is down or not scraped. Start it on its disk, or run `redpaxos actor retire`."}
      - alert: RedpaxosVotesKept
        expr: sum by (job) (redpaxos_complete_copies) < max by (job) (redpaxos_needed_copies) and max by (job) (redpaxos_deleted_slots) == 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "The acceptors' disks grow, because too few nodes hold a complete copy ({{ $value }}). Start a proposer or learner on another lasting disk."}
      - alert: RedpaxosRestoreUnfinished
        expr: min by (job) (redpaxos_half_restored) == 1
        for: 10m
        labels: {severity: critical}
        annotations: {summary: "Writes are rejected because a restore has not finished. If it was interrupted, run `redpaxos restore` again."}
      - alert: RedpaxosStoreDamaged
        expr: redpaxos_damaged_rows > 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} has damaged rows that it has not been able to repair. Start any stopped nodes, and check its disk."}
      - alert: RedpaxosStoreRepaired
        expr: increase(redpaxos_repaired_rows_total[1h]) > 0 or (redpaxos_repaired_rows_total > 0 unless redpaxos_repaired_rows_total offset 1h)
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} has repaired damaged rows from other nodes. Check its disk, and replace it if this recurs."}
      - alert: RedpaxosEntriesRefused
        expr: max by (job) (redpaxos_warning{kind="entries_refused"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "New entries are refused, because the nodes' disks are down to their reserve. Enlarge the disks, or run `redpaxos log trim --before REVISION`."}
      - alert: RedpaxosQuotaNear
        expr: max by (job) (redpaxos_state_bytes / (redpaxos_quota_bytes > 0)) >= 0.8
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The cluster is using {{ $value | humanizePercentage }} of its quota. Delete keys, or run `redpaxos quota set SIZE`."}
      - alert: RedpaxosQuotaReached
        expr: max by (job) (redpaxos_state_bytes / (redpaxos_quota_bytes > 0)) >= 0.98 or max by (job) (redpaxos_warning{kind="quota_full"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "The cluster is full: writes that add data are rejected, or soon will be. Delete keys, or run `redpaxos quota set SIZE`."}
      - alert: RedpaxosNodeNotReady
        expr: redpaxos_ready == 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} is not ready. Its /ready endpoint gives the reason."}
      - alert: RedpaxosNodeWaits
        expr: redpaxos_admitted == 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} is running but cannot vote. Run `redpaxos member list` to see what it is waiting for."}
      - alert: RedpaxosLeaderKeepsChanging
        expr: max by (job) (increase(redpaxos_leader_changes_total[15m])) > 5
        labels: {severity: warning}
        annotations: {summary: "The leader is changing frequently. Check for a slow disk or an overloaded host."}
      - alert: RedpaxosMemoryNearLimit
        expr: redpaxos_memory_used_bytes / redpaxos_memory_limit_bytes >= 0.8
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} is close to its cgroup memory limit. Raise the limit, or delete keys."}
      - alert: RedpaxosRedisUnreachable
        expr: redpaxos_redis_up == 0
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} cannot reach Redis at {{ $labels.server }}."}
      - alert: RedpaxosConsumerLagging
        expr: min by (job, consumer) (redpaxos_consumer_lag) > 10000 or min by (job, consumer) (redpaxos_consumer_lag > 0 and redpaxos_consumer_workers == 0)
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "Consumer {{ $labels.consumer }} is {{ $value }} revisions behind. Check its workers, or delete it."}
      # The lag exceeds the log's growth over ten minutes, so this fires for a hung worker on a quiet log too.
      - alert: RedpaxosConsumerLate
        expr: min by (job, consumer) (redpaxos_consumer_lag - on (job, instance) group_left () clamp_min(redpaxos_log_last_revision - redpaxos_log_last_revision offset 10m, 0)) > 0
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "Consumer {{ $labels.consumer }} has yet to handle an entry that is over ten minutes old. Check its workers."}
      - alert: RedpaxosConsumerParked
        expr: max by (job, consumer) (redpaxos_consumer_parked_streams) > 0
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "Consumer {{ $labels.consumer }} has parked streams. See `redpaxos consumer ls`, then fix the cause or skip their entries."}
      - alert: RedpaxosConsumerBlocked
        expr: max by (job) (redpaxos_warning{kind="consumer_blocked"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "A worker handles no new entries, because it cannot park more streams. See `redpaxos consumer ls`, which prints the commands to retry the parked entries or to drop them."}
      - alert: RedpaxosWorkerStuck
        expr: redpaxos_worker_stuck == 1 or redpaxos_warning{kind="worker_stuck"} == 1
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "A worker of {{ $labels.instance }} is stuck, and its log says where. Restart it."}
      # A node that is catching up sees old due times, so the lowest figure counts.
      - alert: RedpaxosDelaysOverdue
        expr: min by (job) (redpaxos_delayed_overdue_seconds) > 60
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "A delayed value is overdue by {{ $value | humanizeDuration }}. Check that the cluster commits writes, and see `redpaxos log delayed`."}
      - alert: RedpaxosEarlyWarning
        expr: redpaxos_warning{kind!~"memory_low|quota_near|quota_full|redis_connect_failing|actor_hung|actor_slow|log_stalled|store_damaged|consumer_parked|consumer_blocked|worker_stuck|delays_overdue|copies_share_disk|members_share_disk|entries_refused"} == 1
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} reports the warning {{ $labels.kind }}. See its log for the remedy."}
      - alert: RedpaxosMessagesRefused
        expr: increase(redpaxos_refused_total{reason=~"signature|forged|stranger|other members"}[5m]) > 0 or redpaxos_refused_total{reason="contradicted"} > 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} is rejecting messages: {{ $labels.reason }}."}
      - alert: RedpaxosOverloaded
        expr: increase(redpaxos_proposals_overloaded_total[5m]) > 0
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} is overloaded and is rejecting published proposals. Limit how many proposals publishers have in flight."}
      - alert: RedpaxosSubscriptionCut
        expr: increase(redpaxos_redis_subscriptions_cut_total[5m]) > 0
        labels: {severity: warning}
        annotations: {summary: "Redis closed the subscription of {{ $labels.instance }}, which may have missed proposals. Raise client-output-buffer-limit for pubsub."}
      - alert: RedpaxosDiskStalled
        expr: redpaxos_disk_stall_seconds > 1
        for: 30s
        labels: {severity: warning}
        annotations: {summary: "The disk of {{ $labels.instance }} is not responding: a write has been blocked for {{ $value | humanizeDuration }}."}
      - alert: RedpaxosNodeStalled
        expr: redpaxos_actor_stalled == 1 unless on (job, instance) redpaxos_disk_stall_seconds > 1
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "The {{ $labels.actor }} of {{ $labels.instance }} is not responding. Check its disk, its CPU and any custom state machine."}
      - alert: RedpaxosActorHung
        expr: redpaxos_warning{kind="actor_hung"} == 1
        for: 30s
        labels: {severity: warning}
        annotations: {summary: "The actor at {{ $labels.instance }} is hung. Its log shows where the application's code is blocked."}
      - alert: RedpaxosActorSlow
        expr: redpaxos_warning{kind="actor_slow"} == 1
        for: 30s
        labels: {severity: warning}
        annotations: {summary: "Paxos messages wait for the actor at {{ $labels.instance }}. Move slow work out of its on_receive and its proxy calls."}
      - alert: RedpaxosRedisConnectFailing
        expr: redpaxos_warning{kind="redis_connect_failing"} == 1
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} cannot open new connections to Redis, so it could not reconnect. Check certificates, credentials and maxclients."}
