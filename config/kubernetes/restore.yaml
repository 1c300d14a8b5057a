# Fills the volume of the node raftdeck-0 from a backup on stdin, before the StatefulSet exists. The claim must match the template
# in raftdeck.yaml. docs/operations/containers.md#backups-on-kubernetes runs it for each node.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-raftdeck-0
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 10Gi
---
apiVersion: v1
kind: Pod
metadata:
  name: restore-raftdeck-0
  labels: { app: raftdeck-restore }
spec:
  # A volume may stay on the machine that used it first, and no two nodes share a machine.
  affinity:
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: { app: raftdeck-restore }
  automountServiceAccountToken: false
  restartPolicy: Never
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    seccompProfile: { type: RuntimeDefault }
  containers:
    - name: restore
      image: raftdeck
      command: [raftdeck, restore, "-", --cluster, /etc/raftdeck/cluster.toml, --node, raftdeck-0, --data, /data/node]
      stdin: true
      stdinOnce: true
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: { drop: [ALL] }
      volumeMounts:
        - { name: cluster, mountPath: /etc/raftdeck/cluster.toml, subPath: cluster.toml }
        - { name: data, mountPath: /data }
        - { name: tmp, mountPath: /tmp }
  volumes:
    - name: cluster
      configMap: { name: raftdeck-restore }
    - name: data
      persistentVolumeClaim: { claimName: data-raftdeck-0 }
    - name: tmp
      emptyDir: {}
