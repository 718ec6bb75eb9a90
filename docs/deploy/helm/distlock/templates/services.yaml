{{- $service := .Values.service | default dict }}
{{- /* Without appProtocol, a service mesh takes the names grpc and http to mean plaintext. */}}
{{- $secure := ternary "https" "" (hasKey (.Values.settings | default dict) "tls-cert") }}
{{- $protocols := $service.appProtocols | default dict -}}
# Clients and joining pods connect to this Service, which routes only to ready pods.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "distlock.fullname" . }}
  labels:
    {{- include "distlock.override" (list .Values.commonLabels $service.labels (include "distlock.labels" . | fromYaml)) | nindent 4 }}
  {{- with $service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with $service.type }}
  type: {{ . }}
  {{- end }}
  {{- range $field := list "loadBalancerClass" "loadBalancerSourceRanges" "externalTrafficPolicy" "ipFamilyPolicy" }}
  {{- with get $service $field }}
  {{- toYaml (dict $field .) | nindent 2 }}
  {{- end }}
  {{- end }}
  selector:
    {{- include "distlock.labels" . | nindent 4 }}
  ports:
    - {name: grpc, port: 50051, targetPort: grpc{{ with $protocols.grpc | default $secure }}, appProtocol: {{ quote . }}{{ end }}}
    - {name: http, port: 50080, targetPort: http{{ with $protocols.http | default $secure }}, appProtocol: {{ quote . }}{{ end }}}
---
# This Service gives each pod a stable DNS name.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "distlock.fullname" . }}-members
  labels:
    {{- include "distlock.objectLabels" . | nindent 4 }}
spec:
  clusterIP: None
  # No pod is ready before there is a leader, and the election needs these names.
  publishNotReadyAddresses: true
  selector:
    {{- include "distlock.labels" . | nindent 4 }}
  ports:
    - {name: grpc, port: 50051, targetPort: grpc{{ with $secure }}, appProtocol: {{ . }}{{ end }}}
    - {name: peer, port: 50052, targetPort: peer, appProtocol: tls}
    - {name: metrics, port: 50081, targetPort: metrics, appProtocol: {{ $secure | default "http" }}}
