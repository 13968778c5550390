# Example alert rules for the daily backup of one cluster. The time of the last backup comes from backup-age.sh through
# node_exporter, or from kube-state-metrics for the CronJob of kubernetes-backup.yaml.
groups:
  - name: redpaxos-backup
    rules:
      # One host with a recent backup is enough.
      - alert: RedpaxosBackupOld
        expr: time() - max(redpaxos_backup_timestamp_seconds or kube_cronjob_status_last_successful_time{cronjob="redpaxos-backup"}) > 26 * 3600
        for: 10m
        labels: {severity: critical}
        annotations: {summary: "The newest backup is more than 26 hours old. Read the log of the service or job redpaxos-backup."}
      - alert: RedpaxosBackupUnknown
        expr: absent(redpaxos_backup_timestamp_seconds or kube_cronjob_status_last_successful_time{cronjob="redpaxos-backup"})
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "Nothing reports the time of the last backup. Check that a backup has run, and that its exporter is scraped."}
