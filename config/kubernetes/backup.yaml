# A complete backup every night, of which the newest 14 are kept. The volume needs room for 15.
# docs/operations/containers.md#backups-on-kubernetes says how to start it.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: raftdeck-backups
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 50Gi
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: raftdeck-backup
spec:
  schedule: "17 0 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # A backup that hangs must not block the next one.
      activeDeadlineSeconds: 21600
      template:
        spec:
          automountServiceAccountToken: false
          restartPolicy: Never
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            fsGroup: 65532
            seccompProfile: { type: RuntimeDefault }
          containers:
            - name: backup
              image: raftdeck
              command: [raftdeck, backup, /backups, --keep, "14"]
              env:
                - { name: RAFTDECK_CLUSTER, value: "" }
                - { name: RAFTDECK_CONNECT, value: "raftdeck.default.svc:7101" }
                - { name: RAFTDECK_CERT, value: /etc/raftdeck/certs/client.backup.crt }
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: { drop: [ALL] }
              volumeMounts:
                - { name: certificate, mountPath: /etc/raftdeck/certs }
                - { name: backups, mountPath: /backups }
                - { name: tmp, mountPath: /tmp }
          volumes:
            - name: certificate
              secret: { secretName: raftdeck-backup, defaultMode: 0440 }
            - name: backups
              persistentVolumeClaim: { claimName: raftdeck-backups }
            - name: tmp
              emptyDir: {}
