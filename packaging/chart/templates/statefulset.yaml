{{- include "raft-kv.checkValues" . }}
{{- include "raft-kv.checkArchive" . }}
{{- include (ternary "raft-kv.checkInstall" "raft-kv.checkUpgrade" .Release.IsInstall) . }}
{{- $name := include "raft-kv.name" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "raft-kv.labels" . | nindent 4 }}
  annotations:
    # Tells the next upgrade whether it restarts the members.
    raft-kv/pod-checksum: {{ include "raft-kv.memberPod" . | sha256sum | quote }}
    # Keeps the release closed or open in an upgrade whose values do not say.
    raft-kv/access: {{ include "raft-kv.access" . }}
spec:
  replicas: {{ if .Values.restore.enabled }}0{{ else }}{{ int .Values.replicas }}{{ end }}
  serviceName: {{ $name }}-members
  # No member is ready without a quorum, so pods cannot wait for their predecessors.
  podManagementPolicy: Parallel
  # Two restarted members cannot reach each other while DNS caches their old addresses, although
  # both are ready. Stopping a third one then would cost the quorum.
  minReadySeconds: {{ include "raft-kv.minReadySeconds" . }}
  selector:
    matchLabels: {{- include "raft-kv.memberLabels" . | nindent 6 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec: {{- include "raft-kv.claimSpec" . | nindent 8 }}
  template: {{- include "raft-kv.memberPod" . | trim | nindent 4 }}
