# Example alert rules for the backups of one cluster. The times of the last backups come from backup-age.sh through
# node_exporter, or from kube-state-metrics for the CronJobs of kubernetes-backup.yaml.
groups:
  - name: redpaxos-backup
    rules:
      # One host with a recent backup is enough.
      - alert: RedpaxosBackupOld
        expr: time() - max(redpaxos_backup_timestamp_seconds or kube_cronjob_status_last_successful_time{cronjob="redpaxos-backup"}) > 26 * 3600
        for: 10m
        labels: {severity: critical}
        annotations: {summary: "The newest full backup is more than 26 hours old. Read the log of the service or job redpaxos-backup."}
      # This rule is silent until there is an incremental backup, or a CronJob for them.
      - alert: RedpaxosBackupIncrementOld
        expr: >-
          time() - max(redpaxos_incremental_backup_timestamp_seconds
          or kube_cronjob_status_last_successful_time{cronjob="redpaxos-backup-incremental"}
          or kube_cronjob_created{cronjob="redpaxos-backup-incremental"}) > 3600
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "The newest incremental backup is more than an hour old. Read the log of the service or job redpaxos-backup-incremental."}
      - alert: RedpaxosBackupUnknown
        expr: absent(redpaxos_backup_timestamp_seconds or kube_cronjob_status_last_successful_time{cronjob="redpaxos-backup"})
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "Nothing reports the time of the last backup. Check that a backup has run, and that its exporter is scraped."}
