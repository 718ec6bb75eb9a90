{{- $identity := .Values.workloadIdentity | default dict }}
{{- if $identity.enabled }}
{{- $settings := .Values.settings | default dict }}
{{- if not (hasKey $settings "tls-cert") }}
  {{- fail "workloadIdentity needs settings.tls-cert, because clients send tokens only over TLS" }}
{{- end }}
{{- if hasKey $settings "issuers" }}
  {{- fail "settings.issuers conflicts with workloadIdentity: remove one of them" }}
{{- end }}
{{- if and $identity.publicKeys (include "distlock.issuerIsAPIServer" .) }}
  {{- fail "workloadIdentity.publicKeys needs the cluster's public issuer: set workloadIdentity.issuer" }}
{{- end }}
{{- if and (hasKey $settings "policy") (or $identity.namespaces $identity.operators) }}
  {{- fail "settings.policy replaces the policy for workloadIdentity.namespaces and operators: remove it, or them" }}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "distlock.fullname" . }}-identity
  labels:
    {{- include "distlock.objectLabels" . | nindent 4 }}
data:
  issuers.yaml: |
    issuers:
      - name: k8s
        issuer: {{ include "distlock.issuer" . | quote }}
        audience: {{ $identity.audience | default "distlock" | quote }}
        {{- if not $identity.publicKeys }}
        ca: ca.crt
        token-file: token
        {{- if not (include "distlock.issuerIsAPIServer" .) }}
        kubernetes-api: https://kubernetes.default.svc
        {{- end }}
        {{- end }}
  {{- if not (hasKey $settings "policy") }}
  {{- /* The final / and : keep the namespace team apart from team-b. */}}
  policy.yaml: |
    roles: {{- if not $identity.namespaces }} {}{{ end }}
      {{- range $identity.namespaces }}
      namespace-{{ . }}: {rules: [{prefix: "{{ . }}/", allow: [acquire, read, watch]}]}
      {{- end }}
    bindings: {{- if not (or $identity.namespaces $identity.operators) }} []{{ end }}
      {{- range $identity.namespaces }}
      - {role: namespace-{{ . }}, principals: ["jwt:k8s:system:serviceaccount:{{ . }}:*"]}
      {{- end }}
      {{- with $identity.operators }}
      - {role: operator, principals: {{ toJson . }}}
      {{- end }}
  {{- end }}
{{- end }}
