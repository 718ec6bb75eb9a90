{{/* distlock.serviceAccount names the members' service account, or is empty for the namespace's default. */}}
{{- define "distlock.serviceAccount" }}
  {{- $account := .Values.serviceAccount | default dict }}
  {{- if $account.name }}{{ $account.name }}{{ else if $account.create }}{{ include "distlock.fullname" . }}{{ end }}
{{- end }}
{{- if (.Values.serviceAccount | default dict).create -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "distlock.serviceAccount" . | quote }}
  labels:
    {{- include "distlock.objectLabels" . | nindent 4 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
