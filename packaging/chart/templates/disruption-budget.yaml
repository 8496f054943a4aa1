{{- /* A budget for a single member would only block every drain of its node. */}}
{{- if gt (int .Values.replicas) 1 }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "raft-kv.name" . }}
  labels: {{- include "raft-kv.labels" . | nindent 4 }}
spec:
  # A cluster of two needs both members for its quorum.
  maxUnavailable: {{ if gt (int .Values.replicas) 2 }}1{{ else }}0{{ end }}
  selector:
    matchLabels: {{- include "raft-kv.memberLabels" . | nindent 6 }}
{{- end }}
