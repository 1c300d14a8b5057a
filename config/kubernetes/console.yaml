# A pod with the console and the command line, for any namespace that has the secret raftdeck-admin.
#   kubectl exec -it raftdeck-console -- raftdeck
apiVersion: v1
kind: Pod
metadata:
  name: raftdeck-console
spec:
  automountServiceAccountToken: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    seccompProfile: { type: RuntimeDefault }
  containers:
    - name: console
      image: raftdeck
      # The image has no `sleep`. This command waits without calling the cluster, so the pod outlasts an outage.
      command: [raftdeck, idle]
      workingDir: /tmp
      env:
        - { name: RAFTDECK_CLUSTER, value: "" }
        - { name: RAFTDECK_CONNECT, value: "raftdeck.default.svc:7101" }
        - { name: RAFTDECK_CERT, value: /etc/raftdeck/certs/client.admin.crt }
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: { drop: [ALL] }
      volumeMounts:
        - { name: admin, mountPath: /etc/raftdeck/certs }
        - { name: tmp, mountPath: /tmp }
  volumes:
    - name: tmp
      emptyDir: {}
    - name: admin
      secret: { secretName: raftdeck-admin, defaultMode: 0440 }
