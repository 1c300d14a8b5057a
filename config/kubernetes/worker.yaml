# Workers that run the handlers of cluster.toml apart from the nodes. See docs/operations/containers.md#workers-on-kubernetes.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: raftdeck-worker
spec:
  replicas: 2
  selector:
    matchLabels: { app: raftdeck-worker }
  template:
    metadata:
      labels: { app: raftdeck-worker }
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
      containers:
        - name: worker
          # Replace it by an image that has raftdeck-node and the programs of your handlers.
          image: raftdeck
          command: [raftdeck-node, worker, --cluster, /etc/raftdeck/cluster.toml, --data, /data, --log-format, json]
          resources:
            requests: { cpu: 250m, memory: 1Gi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: cluster, mountPath: /etc/raftdeck/cluster.toml, subPath: cluster.toml }
            - { name: certificate, mountPath: /etc/raftdeck/certs }
      volumes:
        - name: data
          emptyDir: {}
        - name: cluster
          configMap: { name: raftdeck-cluster }
        - name: certificate
          secret: { secretName: raftdeck-worker, defaultMode: 0440 }
