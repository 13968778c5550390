# A daily full backup of the cluster in kubernetes.yaml, and an incremental one every ten minutes. Each run writes a
# dated file and verifies it. The newest seven full backups are kept, plus the last one of each of seven days, all with
# their incremental ones.
#
# Set both images below to the nodes' image. Apply this file now and after each upgrade, and run a first backup:
#
#   kubectl apply -f kubernetes-backup.yaml
#   kubectl create job --from=cronjob/redpaxos-backup first-backup
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: redpaxos-backups
spec:
  accessModes: [ReadWriteOnce]
  # Allow for eight full backups, because the oldest is deleted last, or for 14 if you erase entries often. Add 1,000
  # copies of the keys for the incremental ones. Use storage that is independent of the nodes' volumes.
  resources:
    requests: {storage: 20Gi}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: redpaxos-backup
spec:
  schedule: "0 3 * * *"
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # Retry for at least half an hour if Redis or the quorum is down.
      backoffLimit: 10
      # A run that hangs must not block the next one.
      activeDeadlineSeconds: 21600
      template:
        metadata:
          # With the nodes' label, the Service and the disruption budget would count this pod.
          labels: {app.kubernetes.io/name: redpaxos-backup}
        spec:
          restartPolicy: Never
          # The volume attaches to one host at a time, so pods that overlap must share their host.
          affinity:
            podAffinity:
              requiredDuringSchedulingIgnoredDuringExecution:
                - topologyKey: kubernetes.io/hostname
                  labelSelector:
                    matchLabels: {app.kubernetes.io/name: redpaxos-backup}
          enableServiceLinks: false
          automountServiceAccountToken: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 10001
            runAsGroup: 10001
            fsGroup: 10001
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: backup
              image: registry.example/redpaxos:latest
              args: [backup, /backups, --keep, "7", --keep-daily, "7", --timeout, "60"]
              env:
                - {name: REDPAXOS_CONFIG, value: /etc/redpaxos/config.toml}
              # Keys and log entries are streamed. Custom state machines are held in memory, so allow more for them.
              resources:
                requests: {cpu: 100m, memory: 256Mi}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: backups, mountPath: /backups}
                - {name: secret, mountPath: /etc/redpaxos, readOnly: true}
          volumes:
            - name: backups
              persistentVolumeClaim: {claimName: redpaxos-backups}
            - name: secret
              secret:
                secretName: redpaxos
                defaultMode: 288 # 0440
                # A client must not see the nodes' logins.
                items:
                  - {key: config.toml, path: config.toml}
                  - {key: ca.pem, path: ca.pem}
                  - {key: secret, path: secret}
                  - {key: app.login, path: login}
---
# This job differs only in its schedule and in --incremental. Without a usable predecessor, it takes a full backup.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: redpaxos-backup-incremental
spec:
  schedule: "5-55/10 * * * *"
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 10
      activeDeadlineSeconds: 21600
      template:
        metadata:
          labels: {app.kubernetes.io/name: redpaxos-backup}
        spec:
          restartPolicy: Never
          affinity:
            podAffinity:
              requiredDuringSchedulingIgnoredDuringExecution:
                - topologyKey: kubernetes.io/hostname
                  labelSelector:
                    matchLabels: {app.kubernetes.io/name: redpaxos-backup}
          enableServiceLinks: false
          automountServiceAccountToken: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 10001
            runAsGroup: 10001
            fsGroup: 10001
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: backup
              image: registry.example/redpaxos:latest
              args: [backup, /backups, --keep, "7", --keep-daily, "7", --incremental, --timeout, "60"]
              env:
                - {name: REDPAXOS_CONFIG, value: /etc/redpaxos/config.toml}
              resources:
                requests: {cpu: 100m, memory: 256Mi}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: backups, mountPath: /backups}
                - {name: secret, mountPath: /etc/redpaxos, readOnly: true}
          volumes:
            - name: backups
              persistentVolumeClaim: {claimName: redpaxos-backups}
            - name: secret
              secret:
                secretName: redpaxos
                defaultMode: 288 # 0440
                items:
                  - {key: config.toml, path: config.toml}
                  - {key: ca.pem, path: ca.pem}
                  - {key: secret, path: secret}
                  - {key: app.login, path: login}
