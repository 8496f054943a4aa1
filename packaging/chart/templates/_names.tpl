{{/* The name of the StatefulSet and the client Service, and the prefix of all other names. */}}
{{- define "raft-kv.name" -}}
{{ .Release.Name }}{{ if not (contains "raft-kv" .Release.Name) }}-raft-kv{{ end }}
{{- end }}

{{- define "raft-kv.labels" -}}
app.kubernetes.io/name: raft-kv
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Selects the members, and not the pods of the Jobs. */}}
{{- define "raft-kv.memberLabels" -}}
{{ include "raft-kv.labels" . }}
app.kubernetes.io/component: member
{{- end }}

{{/* The lines that follow the chart's own labels of a pod. */}}
{{- define "raft-kv.podLabels" -}}
{{- with .Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
{{- end }}

{{- define "raft-kv.serviceDomain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The domain under which each member's pod has its name. */}}
{{- define "raft-kv.memberDomain" -}}
{{ include "raft-kv.name" . }}-members.{{ include "raft-kv.serviceDomain" . }}
{{- end }}

{{- define "raft-kv.clientHost" -}}
{{ include "raft-kv.name" . }}.{{ include "raft-kv.serviceDomain" . }}
{{- end }}

{{/* The host name that resolves to the ready members. */}}
{{- define "raft-kv.joinHost" -}}
{{ include "raft-kv.name" . }}-join.{{ include "raft-kv.serviceDomain" . }}
{{- end }}

{{- define "raft-kv.clientScheme" -}}
{{ if .Values.tls.client.secretName }}https{{ else }}http{{ end }}
{{- end }}

{{- define "raft-kv.peerScheme" -}}
{{ if include "raft-kv.peerSecret" . }}https{{ else }}http{{ end }}
{{- end }}

{{/* Takes a list of the root context and a pod's name. */}}
{{- define "raft-kv.peerUrl" -}}
{{ include "raft-kv.peerScheme" (first .) }}://{{ last . }}.{{ include "raft-kv.memberDomain" (first .) }}:2380
{{- end }}
