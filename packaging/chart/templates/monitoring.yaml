{{- $name := include "raft-kv.name" . }}
{{- $job := printf "%s/%s" .Release.Namespace $name }}
{{- $labels := merge (include "raft-kv.labels" . | fromYaml) .Values.monitoring.labels }}
{{- if .Values.monitoring.podMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "raft-kv.memberLabels" . | nindent 6 }}
  podMetricsEndpoints:
    - port: health
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ quote $job }}}
        # A pod's address changes when it restarts, and its name does not.
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- if .Values.monitoring.prometheusRule }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{- toYaml $labels | nindent 4 }}
{{- /* The rules select only this release, so that two releases do not repeat each other's alerts. */}}
{{- $rules := .Files.Get "monitoring/alerts.yaml" | replace `job=~".*raft-kv.*"` (printf "job=%q" $job) }}
spec: {{- $rules | fromYaml | toYaml | nindent 2 }}
{{- end }}
