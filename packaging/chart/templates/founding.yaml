{{- /* _founding.tpl explains these objects. */}}
{{- $name := include "raft-kv.name" . }}
{{- $founders := include "raft-kv.founders" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-start
  labels: {{- include "raft-kv.labels" . | nindent 4 }}
data:
  {{- if $founders }}
  ETCD_INITIAL_CLUSTER: {{ quote $founders }}
  {{- else }}
  ETCD_JOIN: {{ include "raft-kv.joinAddresses" . }}
  {{- end }}
{{- if $founders }}
---
# Succeeds once a member is ready, because the join address resolves only to ready members.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-wait
  labels: {{- include "raft-kv.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  template:
    metadata:
      labels: {{- include "raft-kv.labels" . | nindent 8 }}
        {{- include "raft-kv.podLabels" . }}
    spec:
      {{- include "raft-kv.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: wait
          {{- include "raft-kv.container" . | nindent 10 }}
          # The peer port needs no user, and no certificate other than the members' own.
          args:
            - member
            - status
            - --endpoints={{ include "raft-kv.peerScheme" . }}://{{ include "raft-kv.joinHost" . }}:2380
            - --dial-timeout=5m
            - --command-timeout=5m
            {{- if include "raft-kv.peerSecret" . }}
            - --cacert=/tls/peer/ca.crt
            - --cert=/tls/peer/tls.crt
            - --key=/tls/peer/tls.key
            {{- end }}
          resources:
            requests: {cpu: 10m, memory: 64Mi}
            limits: {cpu: 500m, memory: 64Mi}
      {{- with include "raft-kv.peerSecret" . }}
          volumeMounts:
            - {name: peer-tls, mountPath: /tls/peer, readOnly: true}
      volumes:
        - name: peer-tls
          secret: {secretName: {{ quote . }}, defaultMode: 0440}
      {{- end }}
{{- end }}
{{- if not (include "raft-kv.isFounded" .) }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-founded
  labels: {{- include "raft-kv.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    # After the Job that waits or restores.
    helm.sh/hook-weight: "1"
data:
  ETCD_JOIN: {{ include "raft-kv.joinAddresses" . }}
{{- end }}
