# A template for three nodes and an application with a gateway sidecar.
#
# Build docker/Dockerfile, push the image to your registry, and name it below with its version as the tag. With
# `latest`, any restart can change a pod's version. Create the files and configure Redis as in the production setup of
# docs/deployment.md, with redpaxos-0, redpaxos-1 and redpaxos-2 as the nodes' names. Then:
#
#   kubectl create secret generic redpaxos --save-config --from-file=config.toml --from-file=ca.pem --from-file=secret \
#       --from-file=app.login --from-file=redpaxos-0.login --from-file=redpaxos-1.login --from-file=redpaxos-2.login
#   kubectl apply --server-side -f kubernetes.yaml
#   kubectl exec redpaxos-0 -- redpaxos status
#
# Add the cluster ID to config.toml, so that empty volumes cannot start a second cluster. To update the secret, repeat the
# first command with `--dry-run=client -o yaml | kubectl apply -f -`.
#
# Change the image and `replicas` only in this file, because `kubectl set image` and `kubectl scale` make a later apply
# fail. After applying a new image, or after `kubectl rollout restart statefulset/redpaxos`, run
# `sh kubernetes-rollout.sh`.
#
# Clients talk to Redis, not to these pods. The example at the end mounts the files that they need.
apiVersion: v1
kind: Service
metadata:
  name: redpaxos
  labels: {app.kubernetes.io/name: redpaxos}
spec:
  clusterIP: None
  # Prometheus should also scrape nodes that are not ready.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: redpaxos}
  ports:
    - {name: http, port: 9400, targetPort: http}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: redpaxos
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: redpaxos}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: redpaxos
spec:
  serviceName: redpaxos
  # Scaling does not change the membership, so do not use an autoscaler. See docs/kubernetes.md.
  replicas: 3
  # After an outage no pod should wait for another, since any two are a quorum.
  podManagementPolicy: Parallel
  # A rolling update of parallel pods ignores the disruption budget, and stops a pod while another is unready, which loses
  # the quorum. Use kubernetes-rollout.sh instead.
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels: {app.kubernetes.io/name: redpaxos}
  template:
    metadata:
      labels: {app.kubernetes.io/name: redpaxos}
    spec:
      # Services whose names begin with "redpaxos" would set variables that look like options.
      enableServiceLinks: false
      automountServiceAccountToken: false
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: redpaxos}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: redpaxos}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: node
          image: registry.example/redpaxos:latest
          args: [node, run, --http, "0.0.0.0:9400", --log-format, json]
          # Commands read these too: kubectl exec redpaxos-0 -- redpaxos status
          env:
            - name: REDPAXOS_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - {name: REDPAXOS_CONFIG, value: /etc/redpaxos/config.toml}
            # Each node needs its own Redis user. The pods share one template, so all of them can read all nodes' logins.
            - {name: REDPAXOS_CREDENTIALS_FILE, value: /etc/redpaxos/$(REDPAXOS_NAME).login}
            - {name: REDPAXOS_MEMBERS, value: "redpaxos-0,redpaxos-1,redpaxos-2"}
            # A pod with a new, empty volume takes its old place. Never reattach the old volume.
            # If it has heard another pod run under its name, it waits for `redpaxos member replace NAME`.
            - {name: REDPAXOS_REJOINS, value: "1"}
            - {name: REDPAXOS_DATA_DIR, value: /var/lib/redpaxos}
          ports:
            - {name: http, containerPort: 9400}
          # /live answers while the stores are opened, so a long start needs no startup probe.
          livenessProbe:
            httpGet: {path: /live, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /ready, port: http}
            periodSeconds: 5
            timeoutSeconds: 5
          # No CPU limit: a throttled leader misses its heartbeats.
          # A node needs twice the quota (1 GiB by default) plus 500 MB. Change the request and the quota together.
          resources:
            requests: {cpu: 500m, memory: 2560Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/redpaxos}
            - {name: secret, mountPath: /etc/redpaxos, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: secret
          secret: {secretName: redpaxos, defaultMode: 288} # 0440
        - name: tmp
          emptyDir: {}
  # Use a block device, and never restore one of these volumes from a snapshot.
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
---
# An application that takes locks with its Redis library, through a gateway in its own pod (docs/gateway.md). Copy the sidecar and its
# volumes to your own pods, and remove this Deployment. To try it:
#
#   kubectl exec deployment/redpaxos-example -c application -- redis-cli -p 6380 LOCK invoices me 30000
apiVersion: apps/v1
kind: Deployment
metadata:
  name: redpaxos-example
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: redpaxos-example}
  template:
    metadata:
      labels: {app.kubernetes.io/name: redpaxos-example}
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        # Such a sidecar starts before the application, and stops after it has released its locks. It needs Kubernetes 1.29.
        - name: gateway
          restartPolicy: Always
          image: registry.example/redpaxos:latest
          # Only this pod can reach its loopback, so the gateway needs no users.
          args: [gateway, run, --listen, "127.0.0.1:6380", --http, "0.0.0.0:9401", --log-format, json]
          env:
            - {name: REDPAXOS_CONFIG, value: /etc/redpaxos/config.toml}
          ports:
            - {name: gateway-http, containerPort: 9401}
          # No readiness probe: /ready fails while the cluster has no leader, and the whole pod would then get no requests.
          startupProbe:
            httpGet: {path: /live, port: gateway-http}
            periodSeconds: 1
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /live, port: gateway-http}
            periodSeconds: 10
            timeoutSeconds: 5
          resources:
            requests: {cpu: 100m, memory: 128Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: secret, mountPath: /etc/redpaxos, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      containers:
        # A placeholder for your application, with redis-cli.
        - name: application
          image: redis:8-trixie
          command: [sleep, infinity]
          env:
            - {name: LOCKS_URL, value: "redis://127.0.0.1:6380"}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
      volumes:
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
        - name: tmp
          emptyDir: {}
