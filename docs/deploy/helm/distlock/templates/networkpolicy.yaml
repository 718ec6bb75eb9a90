{{- $policy := .Values.networkPolicy | default dict }}
{{- if $policy.enabled -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "distlock.fullname" . }}
  labels:
    {{- include "distlock.objectLabels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "distlock.labels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # Members use the client port too, to join.
    - ports: [{port: 50051}, {port: 50052}]
      from:
        - podSelector:
            matchLabels:
              {{- include "distlock.labels" . | nindent 14 }}
    - ports: [{port: 50051}, {port: 50080}]
      {{- with $policy.clients }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    - ports: [{port: 50081}]
      {{- with $policy.metrics }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
