# A template that runs your own actor beside the cluster of kubernetes.yaml. docs/kubernetes.md has the steps.
#
# The pods are only clients. They keep no data, so you can change `replicas` freely in this file.
# Upgrade redpaxos on the nodes first. A new worker is not ready until the cluster supports it.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: shop
spec:
  # Draining hosts evicts one ready worker at a time. A worker that is not ready does not block a drain.
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {app.kubernetes.io/name: shop}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop
spec:
  # Once an autoscaler or `kubectl scale` has changed the count, delete this line, or the next apply fails.
  # Deleting it earlier scales down to one pod.
  replicas: 2
  # An old pod stops only after a new one is ready, so a build that cannot start replaces nothing.
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  # After this long, `kubectl rollout status` fails for such a build.
  progressDeadlineSeconds: 300
  selector:
    matchLabels: {app.kubernetes.io/name: shop}
  template:
    metadata:
      labels: {app.kubernetes.io/name: shop}
    spec:
      # Services whose names begin with "redpaxos" would set variables that look like options.
      enableServiceLinks: false
      automountServiceAccountToken: false
      # The pod's pause process becomes PID 1, and reaps the processes that your handler's subprocesses leave behind.
      shareProcessNamespace: true
      # Keep this at least five seconds above --stop-timeout, or a deploy repeats entries.
      terminationGracePeriodSeconds: 40
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: worker
          # Give each build a new tag. Applying an unchanged tag replaces no pod.
          image: registry.example/shop:1
          args:
            - consumer
            - run
            - kitchen
            - --handler=shop:Kitchen
            - --concurrency=4
            - --time-limit=30
            - --stop-timeout=30
            - --http=0.0.0.0:9400
            - --log-format=json
          # Commands read these too: kubectl exec deployment/shop -- redpaxos consumer ls
          env:
            - {name: REDPAXOS_CONFIG, value: /etc/redpaxos/config.toml}
            - {name: REDPAXOS_CREDENTIALS_FILE, value: /etc/redpaxos/shop.login}
          ports:
            - {name: http, containerPort: 9400}
          # /live fails if all actors hang beyond --time-limit, but not during an outage of the cluster.
          livenessProbe:
            httpGet: {path: /live, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # /ready waits until every actor's on_start has returned, and the worker has joined its consumer.
          readinessProbe:
            httpGet: {path: /ready, port: http}
            periodSeconds: 5
            timeoutSeconds: 5
          # Add `limits: {memory: SIZE}` for your handler, so that one entry cannot fill the host's memory.
          resources:
            requests: {cpu: 100m, memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: secret, mountPath: /etc/redpaxos, readOnly: true}
            # This is only for your own code.
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: secret
          projected:
            defaultMode: 288 # 0440
            sources:
              # Your code must not see the nodes' logins.
              - secret:
                  name: redpaxos
                  items:
                    - {key: config.toml, path: config.toml}
                    - {key: ca.pem, path: ca.pem}
                    - {key: secret, path: secret}
              - secret: {name: shop}
        - name: tmp
          emptyDir: {}
