# A temporary pod from which you can restore or copy the files of kubernetes-backup.yaml. Set the image below, and then:
#
#   kubectl apply -f kubernetes-backup-reader.yaml
#   kubectl wait --for=condition=Ready pod/redpaxos-backup-reader
#   kubectl exec redpaxos-backup-reader -- ls /backups
#   kubectl exec redpaxos-backup-reader -- redpaxos restore --verify-only /backups/FILE
#   kubectl exec redpaxos-backup-reader -- redpaxos restore /backups/FILE --timeout 60
#   kubectl delete -f kubernetes-backup-reader.yaml
#
# `cat /backups/FILE` copies a file instead. After changing the secret, create the pod again before you restore.
apiVersion: v1
kind: Pod
metadata:
  name: redpaxos-backup-reader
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
  terminationGracePeriodSeconds: 1
  automountServiceAccountToken: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 10001
    runAsGroup: 10001
    fsGroup: 10001
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: reader
      image: registry.example/redpaxos:latest
      command: [sleep, "86400"]
      env:
        - {name: REDPAXOS_CONFIG, value: /etc/redpaxos/config.toml}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: backups, mountPath: /backups, readOnly: true}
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
