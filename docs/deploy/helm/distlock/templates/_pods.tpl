{{/* The defaults are here rather than in values.yaml, for the reason at the top of _helpers.tpl. */}}

{{/* distlock.podSettings has the fields that all pods share. */}}
{{- define "distlock.podSettings" -}}
{{- $restricted := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- $ids := ternary dict (dict "runAsUser" 65532 "runAsGroup" 65532 "fsGroup" 65532) (.Values.openshift | default false) -}}
# distlock reads DISTLOCK_ variables as flags, and Service links would have that prefix.
enableServiceLinks: false
securityContext:
  {{- include "distlock.override" (list $restricted $ids .Values.podSecurityContext) | nindent 2 }}
{{- range $field := list "nodeSelector" "tolerations" "priorityClassName" "dnsConfig" "hostAliases" }}
{{- with get $.Values $field }}
{{ toYaml (dict $field .) }}
{{- end }}
{{- end }}
{{- with .Values.imagePullSecrets }}
imagePullSecrets:
  {{- range . }}
  {{- if kindIs "string" . }}
  - name: {{ quote . }}
  {{- else }}
  - name: {{ quote .name }}
  {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* distlock.containerSettings has the fields that all containers share. */}}
{{- define "distlock.containerSettings" -}}
{{- $restricted := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) -}}
image: {{ include "distlock.image" . }}
{{- with .Values.imagePullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
securityContext:
  {{- include "distlock.override" (list $restricted .Values.containerSecurityContext) | nindent 2 }}
{{- end }}

{{/*
distlock.jobMetadata takes the chart's context and a name for the bootstrap or restore pod, and
returns its labels and annotations. A sidecar would keep such a pod from finishing.
*/}}
{{- define "distlock.jobMetadata" -}}
{{- $root := first . }}
{{- $jobs := $root.Values.jobs | default dict }}
{{- $own := dict "app.kubernetes.io/name" (last .) "app.kubernetes.io/instance" (include "distlock.fullname" $root) "sidecar.istio.io/inject" "false" -}}
labels:
  {{- include "distlock.override" (list $root.Values.commonLabels $own $jobs.podLabels) | nindent 2 }}
{{- with $jobs.podAnnotations }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* distlock.jobPodSettings has the fields of the bootstrap and restore pods. Rules about other pods apply only to members. */}}
{{- define "distlock.jobPodSettings" -}}
{{ include "distlock.podSettings" . }}
{{- with (.Values.affinity | default dict).nodeAffinity }}
affinity:
  nodeAffinity:
    {{- toYaml . | nindent 4 }}
{{- end }}
{{- end }}

{{/*
distlock.jobContainerSettings has the fields of the bootstrap and restore containers. The Job and
the members wait for each other, so under a quota that the members fill, any request would deadlock.
A quota rejects a missing amount, but accepts 0. A limit of 0 means no limit.
*/}}
{{- define "distlock.jobContainerSettings" -}}
{{ include "distlock.containerSettings" . }}
resources:
{{- with (.Values.jobs | default dict).resources }}
  {{- toYaml . | nindent 2 }}
{{- else }}
  requests: {cpu: "0", memory: "0"}
  limits: {cpu: "0", memory: "0"}
{{- end }}
{{- end }}
