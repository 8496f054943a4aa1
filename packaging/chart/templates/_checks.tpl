{{/* The rules for values that values.schema.json cannot explain in its messages. */}}
{{- define "raft-kv.checkValues" -}}
{{- $name := include "raft-kv.name" . }}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,51}$" $name) }}
  {{- fail (printf "%s cannot name a StatefulSet and a Service: it must begin with a letter, and have no dots and at most 52 characters. Choose another release name" $name) }}
{{- end }}
{{- $backup := .Values.backup }}
{{- if ne (hasPrefix "file:" $backup.url) (not (empty $backup.claimName)) }}
  {{- fail "a backup.url of the form file:///backup/NAME and backup.claimName need each other; set both or neither" }}
{{- end }}
{{- if and $backup.secretName (not (hasPrefix "s3:" $backup.url)) }}
  {{- fail "backup.secretName has no effect without an S3 bucket; set backup.url" }}
{{- end }}
{{- if and $backup.keySecretName (not $backup.url) }}
  {{- fail "backup.keySecretName has no effect without an archive; set backup.url" }}
{{- end }}
{{- if and .Values.restore.enabled (not $backup.url) }}
  {{- fail "restore.enabled needs an archive; set backup.url" }}
{{- end }}
{{- if and .Values.restore.toTime .Values.restore.toRevision }}
  {{- fail "restore.toTime and restore.toRevision exclude each other; set one" }}
{{- end }}
{{- range .Values.extraArgs }}
  {{- if regexMatch "^--(name|data-dir|join|replace|force-new-cluster|config-file|discovery[-a-z]*|initial-(cluster[-a-z]*|advertise-peer-urls))(=|$)" . }}
    {{- fail (printf "extraArgs must not have %s, because the chart decides each member's identity and cluster; remove it" (first (splitList "=" .))) }}
  {{- end }}
{{- end }}
{{- range $label, $_ := .Values.podLabels }}
  {{- if hasKey (include "raft-kv.memberLabels" $ | fromYaml) $label }}
    {{- fail (printf "podLabels must not have %s, because the Services select pods by it; remove it" $label) }}
  {{- end }}
{{- end }}
{{- range .Values.extraEnv }}
  {{- if hasPrefix "ETCD_" .name }}
    {{- fail (printf "extraEnv must not have %s; set server flags in extraArgs" .name) }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Refuses an install that contradicts the remains of an earlier release. */}}
{{- define "raft-kv.checkInstall" -}}
{{- $name := include "raft-kv.name" . }}
{{- $claims := include "raft-kv.existingClaims" . | trim }}
{{- if and $claims .Values.restore.enabled }}
  {{- fail (printf "cannot restore beside the volumes of an earlier cluster: %s. Delete these PersistentVolumeClaims, or restore under another release name" $claims) }}
{{- else if and $claims (include "raft-kv.founders" .) }}
  {{- fail (printf "cannot found a cluster beside existing volumes: %s. To use their data, set allowFounding=false. To start empty, delete these PersistentVolumeClaims" $claims) }}
{{- else if and (include "raft-kv.isFounded" .) (not $claims) (not .Values.restore.enabled) }}
  {{- fail (printf "a cluster was founded under this name, and its volumes are gone. To restore a backup, set restore.enabled=true. To start empty, run: kubectl delete configmap --namespace %s %s-founded" .Release.Namespace $name) }}
{{- end }}
{{- end }}

{{- define "raft-kv.checkUpgrade" -}}
{{- if .Values.restore.enabled }}
  {{- fail "only `helm install` can restore; set restore.enabled=false" }}
{{- end }}
{{- $replicas := int .Values.replicas }}
{{- $current := int (dig "spec" "replicas" 0 (lookup "apps/v1" "StatefulSet" .Release.Namespace (include "raft-kv.name" .))) }}
{{- if and (lt $replicas $current) (ne $replicas (int .Values.confirmScaleDownTo)) }}
  {{- fail (printf "lowering replicas from %d to %d can cost the quorum, because stopped members still count. Run `raft-kv member remove` for each pod numbered %d or higher, then set confirmScaleDownTo=%d" $current $replicas $replicas $replicas) }}
{{- end }}
{{- end }}
