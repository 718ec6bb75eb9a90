{{- if .Values.restore }}
{{- $name := include "distlock.fullname" . -}}
# This pod restores the backup on its standard input into the first member's volume.
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-restore
  {{- include "distlock.jobMetadata" (list . "distlock-restore") | nindent 2 }}
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  {{- include "distlock.jobPodSettings" . | nindent 2 }}
  containers:
    - name: restore
      {{- include "distlock.jobContainerSettings" . | nindent 6 }}
      args: [cluster, restore, "-", --data-dir=/var/lib/distlock, --node-id={{ $name }}-0, --force]
      stdin: true
      stdinOnce: true
      volumeMounts:
        - {name: data, mountPath: /var/lib/distlock}
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: data-{{ $name }}-0}
{{- end }}
