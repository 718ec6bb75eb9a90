{{- $monitor := .Values.serviceMonitor | default dict }}
{{- if $monitor.enabled }}
{{- $scheme := ternary "https" "http" (hasKey (.Values.settings | default dict) "tls-cert") -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "distlock.fullname" . }}
  labels:
    {{- include "distlock.override" (list .Values.commonLabels $monitor.labels (include "distlock.labels" . | fromYaml)) | nindent 4 }}
spec:
  # Both Services match, but only the members' has this port. It also lists pods that are not ready.
  selector:
    matchLabels:
      {{- include "distlock.labels" . | nindent 6 }}
  endpoints:
    - {{ include "distlock.override" (list (dict "port" "metrics" "scheme" $scheme) $monitor.endpoint) | indent 6 | trim }}
{{- end }}
