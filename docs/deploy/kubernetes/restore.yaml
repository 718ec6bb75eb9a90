# Generated from docs/deploy/helm/distlock with restore=true. Before you apply a copy, set the image.
# This pod restores the backup on its standard input into the first member's volume.
apiVersion: v1
kind: Pod
metadata:
  name: distlock-restore
  labels:
    app.kubernetes.io/instance: distlock
    app.kubernetes.io/name: distlock-restore
    sidecar.istio.io/inject: "false"
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  # distlock reads DISTLOCK_ variables as flags, and Service links would have that prefix.
  enableServiceLinks: false
  securityContext:
    fsGroup: 65532
    fsGroupChangePolicy: OnRootMismatch
    runAsGroup: 65532
    runAsNonRoot: true
    runAsUser: 65532
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: restore
      image: "ghcr.io/distlock/distlock:VERSION"
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop:
          - ALL
        readOnlyRootFilesystem: true
      resources:
        requests: {cpu: "0", memory: "0"}
        limits: {cpu: "0", memory: "0"}
      args: [cluster, restore, "-", --data-dir=/var/lib/distlock, --node-id=distlock-0, --force]
      stdin: true
      stdinOnce: true
      volumeMounts:
        - {name: data, mountPath: /var/lib/distlock}
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: data-distlock-0}
