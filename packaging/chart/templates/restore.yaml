{{- /*
Restores pod 0 as a cluster of one member while no member runs. The others join it after the next
upgrade, so all have the same data. An init container would run again at each restart of the pod.
*/}}
{{- if .Values.restore.enabled }}
{{- $name := include "raft-kv.name" . }}
{{- $snapshot := .Values.restore.snapshotPath }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ $name }}-0
  labels: {{- include "raft-kv.memberLabels" . | nindent 4 }}
  annotations:
    # The claim must outlive `restore.enabled`. Argo CD would prune it in spite of Helm's annotation.
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false
    argocd.argoproj.io/compare-options: IgnoreExtraneous
spec: {{- include "raft-kv.claimSpec" . | nindent 2 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-restore
  labels: {{- include "raft-kv.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install
    helm.sh/hook-output-log-policy: hook-succeeded,hook-failed
spec:
  # The log names the restored revision. But while the pod exists, its claim cannot be deleted.
  ttlSecondsAfterFinished: 600
  backoffLimit: 0
  template:
    metadata:
      labels: {{- include "raft-kv.labels" . | nindent 8 }}
        {{- include "raft-kv.podLabels" . }}
    spec:
      {{- include "raft-kv.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: restore
          {{- include "raft-kv.container" . | nindent 10 }}
          args:
            {{- if $snapshot }}
            - snapshot
            - restore
            - {{ printf "/snapshot/%s" $snapshot | quote }}
            {{- else }}
            - backup
            - restore
            - {{ printf "--backup-url=%s" .Values.backup.url | quote }}
            {{- if .Values.backup.keySecretName }}
            - --backup-key-file=/backup-key/backup.key
            {{- end }}
            {{- end }}
            - --data-dir=/var/lib/raft-kv/data
            - --name={{ $name }}-0
            - --initial-advertise-peer-urls={{ include "raft-kv.peerUrl" (list . (printf "%s-0" $name)) }}
            {{- with .Values.restore.history }}
            - {{ printf "--history=%s" . | quote }}
            {{- end }}
            {{- with .Values.restore.toTime }}
            - {{ printf "--to-time=%s" . | quote }}
            {{- end }}
            {{- with .Values.restore.toRevision }}
            - --to-revision={{ int64 . }}
            {{- end }}
            {{- $bump := dig "bumpRevision" "" .Values.restore }}
            {{- if ne (toString $bump) "" }}
            - --bump-revision={{ int64 $bump }}
            {{- end }}
          env:
            # An image of release 0.5.0 ignores this variable, but would refuse the flag.
            - {name: ETCD_PLANNED_MEMBERS, value: {{ int .Values.replicas | quote }}}
            {{- with include "raft-kv.archiveEnv" . | trim }}
            {{- nindent 12 . }}
            {{- end }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/raft-kv}
            {{- if .Values.backup.keySecretName }}
            - {name: backup-key, mountPath: /backup-key, readOnly: true}
            {{- end }}
            {{- if .Values.backup.claimName }}
            - {name: backup, mountPath: /backup, readOnly: true}
            {{- end }}
            {{- if $snapshot }}
            - {name: snapshot, mountPath: /snapshot, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data-{{ $name }}-0}
        {{- with .Values.backup.keySecretName }}
        - name: backup-key
          secret: {secretName: {{ quote . }}, defaultMode: 0440}
        {{- end }}
        {{- with .Values.backup.claimName }}
        - name: backup
          persistentVolumeClaim: {claimName: {{ quote . }}}
        {{- end }}
        {{- with .Values.restore.snapshotClaimName }}
        - name: snapshot
          persistentVolumeClaim: {claimName: {{ quote . }}}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
