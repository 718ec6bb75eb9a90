{{- include "distlock.check" . }}
{{- include "distlock.checkAccess" . }}
{{- include "distlock.checkRename" . }}
{{- include "distlock.checkMajority" . }}
{{- $name := include "distlock.fullname" . }}
{{- $settings := .Values.settings | default dict }}
{{- $domain := printf "%s-members.$(POD_NAMESPACE).svc" $name }}
{{- $clusterDomain := .Values.clusterDomain | default "cluster.local" }}
{{- $joinOnly := include "distlock.joinOnly" . }}
{{- $identity := (.Values.workloadIdentity | default dict).enabled }}
{{- $expectations := include "distlock.mountsExpectations" . }}
{{- $affinity := .Values.affinity | default dict }}
{{- $tls := hasKey $settings "tls-cert" }}
{{- $scheme := ternary "HTTPS" "HTTP" $tls -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels:
    {{- include "distlock.objectLabels" . | nindent 4 }}
  annotations:
    {{- include "distlock.override" (list .Values.statefulSetAnnotations (dict "distlock/chart" .Chart.Name)) | nindent 4 }}
spec:
  replicas: {{ if .Values.restore }}0{{ else }}{{ .Values.members }}{{ end }}
  serviceName: {{ $name }}-members
  # OrderedReady would deadlock, because the first pod needs the others to become ready.
  podManagementPolicy: Parallel
  # Lets a restarted member catch up and announce its address before an update stops the next one.
  minReadySeconds: 10
  selector:
    matchLabels:
      {{- include "distlock.labels" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "distlock.override" (list .Values.commonLabels .Values.podLabels (include "distlock.labels" . | fromYaml)) | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- with include "distlock.serviceAccount" . }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 60
      {{- include "distlock.podSettings" . | nindent 6 }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- $members := dict "labelSelector" (dict "matchLabels" (include "distlock.labels" $ | fromYaml)) }}
        {{- range . }}
        - {{ include "distlock.override" (list $members .) | indent 10 | trim }}
        {{- end }}
      {{- end }}
      affinity:
        {{- with $affinity }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- if not (hasKey $affinity "podAntiAffinity") }}
        podAntiAffinity:
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "distlock.labels" . | nindent 18 }}
          {{- end }}
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- range compact (list "topology.kubernetes.io/zone" (ternary "kubernetes.io/hostname" "" (eq .Values.antiAffinity "preferred"))) }}
            - weight: 100
              podAffinityTerm:
                topologyKey: {{ . }}
                labelSelector:
                  matchLabels:
                    {{- include "distlock.labels" $ | nindent 20 }}
            {{- end }}
        {{- end }}
      containers:
        - name: distlock
          {{- include "distlock.containerSettings" . | nindent 10 }}
          {{- with .Values.resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          args:
            - serve
            - --data-dir=/var/lib/distlock
            - --port=50051
            - --http-address=:50080
            - --http-host={{ $name }},{{ $name }}.$(POD_NAMESPACE),{{ $name }}.$(POD_NAMESPACE).svc,{{ $name }}.$(POD_NAMESPACE).svc.{{ $clusterDomain }}
            - --metrics-address=:50081
            - --node-id=$(POD_NAME)
            - --advertise-address=$(POD_NAME).{{ $domain }}:50051
            - --peer-address=$(POD_NAME).{{ $domain }}:50052
            - --peer-listen=:50052
            - --peer-cert=/etc/distlock/peers/$(POD_NAME).crt
            - --peer-key=/etc/distlock/peers/$(POD_NAME).key
            - --peer-ca=/etc/distlock/peers/peer-ca.crt
            {{- if $joinOnly }}
            - --join={{ include "distlock.joinAddress" . }}
            {{- end }}
            {{- if $identity }}
            - --issuers=/etc/distlock/identity/issuers.yaml
            {{- if not (hasKey $settings "policy") }}
            - --policy=/etc/distlock/identity/policy.yaml
            {{- end }}
            {{- end }}
            {{- range $flag, $value := $settings }}
            {{- /* toJson keeps a large number out of exponent notation. */}}
            {{- if kindIs "float64" $value }}{{ $value = toJson $value }}{{ end }}
            - {{ printf "--%s=%s" $flag (join "," $value) | quote }}
            {{- end }}
          {{- if not $joinOnly }}
          # The bootstrap Job creates this ConfigMap, which says whether to form a cluster or to join one.
          envFrom:
            - configMapRef: {name: {{ $name }}-bootstrap}
          {{- end }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            {{- if $tls }}
            # The preStop hook and kubectl exec verify the server against this CA.
            - name: DISTLOCK_TLS_CA
              value: {{ get $settings "tls-client-ca" | quote }}
            {{- end }}
            {{- if $expectations }}
            # An older image ignores this variable, but would reject the flag.
            - name: DISTLOCK_EXPECTATIONS
              value: /etc/distlock/expectations/expectations.yaml
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: grpc, containerPort: 50051}
            - {name: peer, containerPort: 50052}
            - {name: http, containerPort: 50080}
            - {name: metrics, containerPort: 50081}
          # The server responds only after it has loaded its snapshot.
          startupProbe:
            httpGet: {path: /livez, port: metrics, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /livez, port: metrics, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics, scheme: {{ $scheme }}}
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
            {{- if .Values.filesSecret }}
            - {name: files, mountPath: /etc/distlock/files, readOnly: true}
            {{- end }}
            {{- if $identity }}
            - {name: identity, mountPath: /etc/distlock/identity, readOnly: true}
            {{- end }}
            {{- if $expectations }}
            - {name: expectations, mountPath: /etc/distlock/expectations, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      # 288 is mode 0440: the server rejects world-readable keys, and reads these through fsGroup.
      volumes:
        - name: peers
          secret: {secretName: {{ .Values.peerSecret | default (printf "%s-peers" $name) | quote }}, defaultMode: 288}
        {{- with .Values.filesSecret }}
        - name: files
          secret: {secretName: {{ quote . }}, defaultMode: 288}
        {{- end }}
        {{- if $identity }}
        - name: identity
          projected:
            defaultMode: 288
            sources:
              - configMap: {name: {{ $name }}-identity}
              - configMap: {name: kube-root-ca.crt}
              - serviceAccountToken: {path: token}
        {{- end }}
        {{- if $expectations }}
        - name: expectations
          configMap: {name: {{ $name }}-expectations}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ quote .Values.storage.size }}
