{{- if dig "enabled" true (.Values.podDisruptionBudget | default dict) -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "distlock.fullname" . }}
  labels:
    {{- include "distlock.objectLabels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "distlock.labels" . | nindent 6 }}
{{- end }}
