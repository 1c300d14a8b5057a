# Three nodes with TLS. docs/operations/containers.md#kubernetes says how to start them.

# One name for all nodes: clients need only `--connect raftdeck.default.svc:7101`.
apiVersion: v1
kind: Service
metadata:
  name: raftdeck
  labels: { app: raftdeck }
spec:
  clusterIP: None
  # The nodes must find each other before they are ready. And if all are low on disk space, none is ready, but workers
  # must still finish jobs, and operators must still purge them.
  publishNotReadyAddresses: true
  selector: { app: raftdeck }
  ports:
    - { name: api, port: 7101 }
    - { name: peer, port: 7201 }
    - { name: metrics, port: 7301 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: raftdeck
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: raftdeck }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: raftdeck
spec:
  serviceName: raftdeck
  replicas: 3
  # The first election needs all of them.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: raftdeck }
  template:
    metadata:
      labels: { app: raftdeck }
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "7301"
    spec:
      # At least drain_ms of the cluster file, and 10 s more.
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app: raftdeck }
      containers:
        - name: node
          image: raftdeck
          env:
            - name: RAFTDECK_NODE
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - { name: RAFTDECK_LISTEN_API, value: "0.0.0.0:7101" }
            - { name: RAFTDECK_LISTEN_PEER, value: "0.0.0.0:7201" }
            - { name: RAFTDECK_METRICS, value: "0.0.0.0:7301" }
            - { name: RAFTDECK_LOG_FORMAT, value: json }
          ports:
            - { name: api, containerPort: 7101 }
            - { name: peer, containerPort: 7201 }
            - { name: metrics, containerPort: 7301 }
          # A node with many jobs takes a while to read them.
          startupProbe:
            httpGet: { path: /livez, port: metrics }
            failureThreshold: 60
          livenessProbe:
            httpGet: { path: /livez, port: metrics }
            timeoutSeconds: 5
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
            periodSeconds: 2
          # The limit is the node's memory budget. With a smaller request, a pod that uses it is the first to be evicted.
          resources:
            requests: { cpu: 250m, memory: 2Gi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: cluster, mountPath: /etc/raftdeck/cluster.toml, subPath: cluster.toml }
            # Of the keys in the secret, a node sees only its own.
            - { name: certificates, mountPath: /etc/raftdeck/certs/ca.crt, subPath: ca.crt }
            - { name: certificates, mountPath: /etc/raftdeck/certs/tls.crt, subPathExpr: node.$(RAFTDECK_NODE).crt }
            - { name: certificates, mountPath: /etc/raftdeck/certs/tls.key, subPathExpr: node.$(RAFTDECK_NODE).key }
      volumes:
        - name: cluster
          configMap: { name: raftdeck-cluster }
        - name: certificates
          secret: { secretName: raftdeck-certificates, defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
