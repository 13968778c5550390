# Example alert rules for the backups of one cluster. The times of the last backups come from backup-age.sh through
# node_exporter, or from kube-state-metrics for the CronJobs of kubernetes-backup.yaml.
groups:
  - name: redpaxos-backup
    rules:
      - record: redpaxos:backup_timestamp_seconds
        expr: redpaxos_backup_timestamp_seconds or kube_cronjob_status_last_successful_time{cronjob="redpaxos-backup"}
      - record: redpaxos:incremental_backup_timestamp_seconds
        expr: >-
          redpaxos_incremental_backup_timestamp_seconds
          or kube_cronjob_status_last_successful_time{cronjob="redpaxos-backup-incremental"}
          or kube_cronjob_created{cronjob="redpaxos-backup-incremental"}
      # One host with a recent backup is enough. A time that is more than five minutes in the future counts as 0.
      - alert: RedpaxosBackupOld
        expr: >-
          time() - max(redpaxos:backup_timestamp_seconds <= time() + 300
          or redpaxos:backup_timestamp_seconds * 0) > 26 * 3600
        for: 10m
        labels: {severity: critical}
        annotations: {summary: "The newest full backup is more than 26 hours old. Read the log of the service or job redpaxos-backup."}
      # This rule is silent until there is an incremental backup, or a CronJob for them.
      - alert: RedpaxosBackupIncrementOld
        expr: >-
          time() - max(redpaxos:incremental_backup_timestamp_seconds <= time() + 300
          or redpaxos:incremental_backup_timestamp_seconds * 0) > 3600
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "The newest incremental backup is more than an hour old. Read the log of the service or job redpaxos-backup-incremental."}
      - alert: RedpaxosBackupUnknown
        expr: absent(redpaxos:backup_timestamp_seconds)
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "Nothing reports the time of the last backup. Check that a backup has run, and that its exporter is scraped."}
