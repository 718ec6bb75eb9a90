{{- if and .Values.expectations (hasKey (.Values.settings | default dict) "expectations") }}
  {{- fail "settings.expectations conflicts with expectations: remove one of them" }}
{{- end }}
{{- /* The server rejects the whole file for one invalid entry, so fail early. Only the server checks the value of during. */}}
{{- $seen := dict }}
{{- range $i, $entry := .Values.expectations }}
  {{- $subject := pick $entry "lock" "prefix" "group" }}
  {{- $rules := omit $entry "lock" "prefix" "group" "during" }}
  {{- $name := $entry.lock | default $entry.prefix | default $entry.group | default "" }}
  {{- if or (ne (len $subject) 1) (not (compact (values $rules))) }}
    {{- fail (printf "expectations[%d] must have either lock or prefix or group, and a rule such as succeeds-every" $i) }}
  {{- else if or (not $name) (gt (len $name) 512) (contains "*" $name) }}
    {{- fail (printf "expectations[%d] must name a lock or prefix in 1 to 512 bytes, without a *" $i) }}
  {{- else if hasSuffix "/" ($entry.lock | default "") }}
    {{- fail (printf "expectations[%d].lock looks like a prefix: write prefix instead of lock" $i) }}
  {{- else if hasSuffix "/" ($entry.group | default "") }}
    {{- fail (printf "expectations[%d].group looks like a prefix: remove the slash" $i) }}
  {{- else if and (hasKey $entry "during") (not (pick $entry "succeeds-every" "vacant-at-most")) }}
    {{- fail (printf "expectations[%d].during needs succeeds-every or vacant-at-most" $i) }}
  {{- else if hasKey $seen (toJson $subject) }}
    {{- fail (printf "expectations[%d] repeats %q: put all its rules into one entry" $i $name) }}
  {{- end }}
  {{- $_ := set $seen (toJson $subject) true }}
  {{- range $rule, $limit := $rules }}
    {{- if and $entry.group (ne $rule "vacant-at-most") }}
      {{- fail (printf "expectations[%d].%s does not apply to a group: use vacant-at-most" $i $rule) }}
    {{- else if eq $rule "refused-at-most" }}
      {{- if not (regexMatch "^[0-9]{1,2}([.][0-9]{1,9})? ?%$" (toString $limit)) }}
        {{- fail (printf "expectations[%d].%s must be a percentage below 100%%, such as 5%%, got %s" $i $rule (toJson $limit)) }}
      {{- end }}
    {{- else if and $entry.prefix (ne $rule "waits-at-most") }}
      {{- fail (printf "expectations[%d].%s applies to one lock: write lock instead of prefix" $i $rule) }}
    {{- else if eq $rule "never-fails" }}
    {{- else if not (regexMatch "^([1-9][0-9]{0,7}s|[1-9][0-9]{0,4}([.][0-9]+)?[mhd]|[1-9][0-9]{0,2}w|[1-9]y)([0-9]{1,2}[dhms]){0,3}$" (toString $limit)) }}
      {{- fail (printf "expectations[%d].%s must be a duration such as 90s, 26h or 8d, got %s" $i $rule (toJson $limit)) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if include "distlock.mountsExpectations" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "distlock.fullname" . }}-expectations
  labels:
    {{- include "distlock.objectLabels" . | nindent 4 }}
data:
  expectations.yaml: |
    {{- range .Values.expectations }}
    - {{ toJson . }}
    {{- else }}
    []
    {{- end }}
{{- end }}
