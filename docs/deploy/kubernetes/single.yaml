# Generated from docs/deploy/helm/distlock with members=1. Before you apply a copy, set the images
# and create the Secret distlock-peers, as docs/kubernetes.md describes. Before you apply a changed
# image, delete the completed Job.
#
# --address=0.0.0.0 lets every pod acquire and break locks. To restrict that, set up TLS and a policy.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: distlock
  labels:
    app.kubernetes.io/name: distlock
    app.kubernetes.io/instance: "distlock"
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: distlock
      app.kubernetes.io/instance: "distlock"
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: distlock-bootstrap
  labels:
    app.kubernetes.io/name: distlock
    app.kubernetes.io/instance: "distlock"
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: distlock-expectations
  labels:
    app.kubernetes.io/name: distlock
    app.kubernetes.io/instance: "distlock"
data:
  expectations.yaml: |
    []
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: distlock-bootstrap
  labels:
    app.kubernetes.io/name: distlock
    app.kubernetes.io/instance: "distlock"
rules:
  - {apiGroups: [""], resources: [configmaps], resourceNames: [distlock-bootstrap], verbs: [get, create, patch]}
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: ["distlock"], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: distlock-bootstrap
  labels:
    app.kubernetes.io/name: distlock
    app.kubernetes.io/instance: "distlock"
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: distlock-bootstrap}
subjects:
  - {kind: ServiceAccount, name: distlock-bootstrap}
---
# Clients and joining pods connect to this Service, which routes only to ready pods.
apiVersion: v1
kind: Service
metadata:
  name: distlock
  labels:
    app.kubernetes.io/instance: distlock
    app.kubernetes.io/name: distlock
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: distlock
    app.kubernetes.io/instance: "distlock"
  ports:
    - {name: grpc, port: 50051, targetPort: grpc}
    - {name: http, port: 50080, targetPort: http}
---
# This Service gives each pod a stable DNS name.
apiVersion: v1
kind: Service
metadata:
  name: distlock-members
  labels:
    app.kubernetes.io/name: distlock
    app.kubernetes.io/instance: "distlock"
spec:
  clusterIP: None
  # No pod is ready before there is a leader, and the election needs these names.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: distlock
    app.kubernetes.io/instance: "distlock"
  ports:
    - {name: grpc, port: 50051, targetPort: grpc}
    - {name: peer, port: 50052, targetPort: peer, appProtocol: tls}
    - {name: metrics, port: 50081, targetPort: metrics, appProtocol: http}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: distlock
  labels:
    app.kubernetes.io/name: distlock
    app.kubernetes.io/instance: "distlock"
  annotations:
    distlock/chart: distlock
spec:
  replicas: 1
  serviceName: distlock-members
  # OrderedReady would deadlock, because the first pod needs the others to become ready.
  podManagementPolicy: Parallel
  # Lets a restarted member catch up and announce its address before an update stops the next one.
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: distlock
      app.kubernetes.io/instance: "distlock"
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: distlock
        app.kubernetes.io/name: distlock
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 60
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
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: distlock
                  app.kubernetes.io/instance: "distlock"
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: distlock
                    app.kubernetes.io/instance: "distlock"
      containers:
        - name: distlock
          image: "ghcr.io/distlock/distlock:VERSION"
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          resources:
            requests:
              cpu: 100m
              memory: 256Mi
          args:
            - serve
            - --data-dir=/var/lib/distlock
            - --port=50051
            - --http-address=:50080
            - --http-host=distlock,distlock.$(POD_NAMESPACE),distlock.$(POD_NAMESPACE).svc,distlock.$(POD_NAMESPACE).svc.cluster.local
            - --metrics-address=:50081
            - --node-id=$(POD_NAME)
            - --advertise-address=$(POD_NAME).distlock-members.$(POD_NAMESPACE).svc:50051
            - --peer-address=$(POD_NAME).distlock-members.$(POD_NAMESPACE).svc:50052
            - --peer-listen=:50052
            - --peer-cert=/etc/distlock/peers/$(POD_NAME).crt
            - --peer-key=/etc/distlock/peers/$(POD_NAME).key
            - --peer-ca=/etc/distlock/peers/peer-ca.crt
            - "--address=0.0.0.0"
          # The bootstrap Job creates this ConfigMap, which says whether to form a cluster or to join one.
          envFrom:
            - configMapRef: {name: distlock-bootstrap}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            # An older image ignores this variable, but would reject the flag.
            - name: DISTLOCK_EXPECTATIONS
              value: /etc/distlock/expectations/expectations.yaml
          ports:
            - {name: grpc, containerPort: 50051}
            - {name: peer, containerPort: 50052}
            - {name: http, containerPort: 50080}
            - {name: metrics, containerPort: 50081}
          # The server responds only after it has loaded its snapshot.
          startupProbe:
            httpGet: {path: /livez, port: metrics, scheme: HTTP}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /livez, port: metrics, scheme: HTTP}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics, scheme: HTTP}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          lifecycle:
            preStop:
              exec:
                command: [distlock, cluster, transfer, --if-leader]
          volumeMounts:
            - {name: data, mountPath: /var/lib/distlock}
            - {name: peers, mountPath: /etc/distlock/peers, readOnly: true}
            - {name: expectations, mountPath: /etc/distlock/expectations, readOnly: true}
      # 288 is mode 0440: the server rejects world-readable keys, and reads these through fsGroup.
      volumes:
        - name: peers
          secret: {secretName: "distlock-peers", defaultMode: 288}
        - name: expectations
          configMap: {name: distlock-expectations}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: "4Gi"
---
# This Job lets the pods form a cluster, and then records in a ConfigMap that they must never form
# another. Later runs change nothing. A Job's pod is immutable, so the name ends with its hash.
apiVersion: batch/v1
kind: Job
metadata:
  name: distlock-bootstrap-29d35222
  labels:
    app.kubernetes.io/name: distlock
    app.kubernetes.io/instance: "distlock"
spec:
  # The Job must not give up while the pods may still form a cluster.
  backoffLimit: 1000000
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: distlock
        app.kubernetes.io/name: distlock-bootstrap
        sidecar.istio.io/inject: "false"
    spec:
      restartPolicy: OnFailure
      serviceAccountName: distlock-bootstrap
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
        - name: bootstrap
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
          args:
            - kubernetes-bootstrap
            - "distlock"
            - distlock-bootstrap
            - distlock.$(POD_NAMESPACE).svc:50051
            - --initial-cluster=distlock-0=distlock-0.distlock-members.$(POD_NAMESPACE).svc:50052
          env:
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
