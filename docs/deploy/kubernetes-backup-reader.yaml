# A temporary pod from which you can copy the files of kubernetes-backup.yaml. Set the image below, and then:
#
#   kubectl apply -f kubernetes-backup-reader.yaml
#   kubectl wait --for=condition=Ready pod/redpaxos-backup-reader
#   kubectl exec redpaxos-backup-reader -- ls /backups
#   kubectl exec redpaxos-backup-reader -- cat /backups/FILE > rescue.backup
#   kubectl delete -f kubernetes-backup-reader.yaml
#
# While this pod exists, a backup that is scheduled on another host cannot attach the volume.
apiVersion: v1
kind: Pod
metadata:
  name: redpaxos-backup-reader
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  automountServiceAccountToken: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 10001
    runAsGroup: 10001
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: reader
      image: registry.example/redpaxos:latest
      command: [sleep, "3600"]
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: backups, mountPath: /backups, readOnly: true}
  volumes:
    - name: backups
      persistentVolumeClaim: {claimName: redpaxos-backups}
