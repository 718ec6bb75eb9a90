{{- define "distlock.bootstrapPod" }}
{{- $name := include "distlock.fullname" . }}
{{- $members := list }}
{{- range until (int .Values.members) }}
  {{- $members = append $members (printf "%s-%d=%s-%d.%s-members.$(POD_NAMESPACE).svc:50052" $name . $name . $name) }}
{{- end -}}
metadata:
  {{- include "distlock.jobMetadata" (list . "distlock-bootstrap") | nindent 2 }}
spec:
  restartPolicy: OnFailure
  serviceAccountName: {{ $name }}-bootstrap
  {{- include "distlock.jobPodSettings" . | nindent 2 }}
  containers:
    - name: bootstrap
      {{- include "distlock.jobContainerSettings" . | nindent 6 }}
      args:
        - kubernetes-bootstrap
        - {{ quote $name }}
        - {{ $name }}-bootstrap
        - {{ include "distlock.joinAddress" . }}
        {{- if not (include "distlock.joinOnly" .) }}
        - --initial-cluster={{ join "," $members }}
        {{- end }}
      env:
        - name: POD_NAMESPACE
          valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
{{- end }}
{{- $name := include "distlock.fullname" . }}
{{- $pod := include "distlock.bootstrapPod" . -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-bootstrap
  labels:
    {{- include "distlock.objectLabels" . | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-bootstrap
  labels:
    {{- include "distlock.objectLabels" . | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [configmaps], resourceNames: [{{ $name }}-bootstrap], verbs: [get, create, patch]}
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ quote $name }}], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-bootstrap
  labels:
    {{- include "distlock.objectLabels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-bootstrap}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-bootstrap}
---
# This Job lets the pods form a cluster, and then records in a ConfigMap that they must never form
# another. Later runs change nothing. A Job's pod is immutable, so the name ends with its hash.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ printf "%s-bootstrap" $name | trunc 54 }}-{{ sha256sum $pod | trunc 8 }}
  labels:
    {{- include "distlock.objectLabels" . | nindent 4 }}
spec:
  # The Job must not give up while the pods may still form a cluster.
  backoffLimit: 1000000
  template:
    {{- $pod | nindent 4 }}
