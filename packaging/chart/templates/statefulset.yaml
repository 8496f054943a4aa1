{{- include "raft-kv.checkValues" . }}
{{- include (ternary "raft-kv.checkInstall" "raft-kv.checkUpgrade" .Release.IsInstall) . }}
{{- $name := include "raft-kv.name" . }}
{{- $tls := .Values.tls }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "raft-kv.labels" . | nindent 4 }}
spec:
  replicas: {{ if .Values.restore.enabled }}0{{ else }}{{ int .Values.replicas }}{{ end }}
  serviceName: {{ $name }}-members
  # No member is ready without a quorum, so pods cannot wait for their predecessors.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "raft-kv.memberLabels" . | nindent 6 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec: {{- include "raft-kv.claimSpec" . | nindent 8 }}
  template:
    metadata:
      labels: {{- include "raft-kv.memberLabels" . | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "raft-kv.pod" . | nindent 6 }}
      # A stopping member may take a minute to rewrite a missing file.
      terminationGracePeriodSeconds: 90
      affinity:
        podAntiAffinity:
          {{- $members := dict "matchLabels" (include "raft-kv.memberLabels" . | fromYaml) | toJson }}
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: {{ $members }}
          {{- end }}
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
            - weight: 100
              podAffinityTerm:
                topologyKey: {{ . }}
                labelSelector: {{ $members }}
            {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: member
          {{- include "raft-kv.container" . | nindent 10 }}
          args:
            - server
            - --name=$(POD_NAME)
            - --data-dir=/var/lib/raft-kv/data
            - --listen-client-urls={{ include "raft-kv.clientScheme" . }}://0.0.0.0:2379
            - --advertise-client-urls={{ include "raft-kv.clientScheme" . }}://$(POD_NAME).{{ include "raft-kv.memberDomain" . }}:2379
            - --listen-peer-urls={{ include "raft-kv.peerScheme" . }}://0.0.0.0:2380
            - --initial-advertise-peer-urls={{ include "raft-kv.peerUrl" (list . "$(POD_NAME)") }}
            - --listen-metrics-urls=http://0.0.0.0:2381
            {{- if $tls.client.secretName }}
            - --cert-file=/tls/client/tls.crt
            - --key-file=/tls/client/tls.key
            {{- if $tls.client.requireCertificate }}
            - --trusted-ca-file=/tls/client/ca.crt
            - --client-cert-auth
            {{- end }}
            {{- end }}
            {{- if $tls.peer.secretName }}
            - --peer-cert-file=/tls/peer/tls.crt
            - --peer-key-file=/tls/peer/tls.key
            - --peer-trusted-ca-file=/tls/peer/ca.crt
            # Peers are identified by this name, so a client of the same CA cannot act as one. Their
            # source addresses are not checked, because DNS lags behind a pod's new address.
            - --peer-cert-allowed-hostname={{ include "raft-kv.joinHost" . }}
            - --peer-skip-client-san-verification
            {{- end }}
            {{- if .Values.backup.url }}
            - {{ printf "--backup-url=%s" .Values.backup.url | quote }}
            {{- if .Values.backup.keySecretName }}
            - --backup-key-file=/backup-key/backup.key
            {{- end }}
            - --backup-interval={{ .Values.backup.interval }}
            - --backup-retention={{ .Values.backup.retention }}
            {{- /* The default is left out, because older images lack the flag. */}}
            {{- if gt (int .Values.backup.keep) 1 }}
            - --backup-keep={{ int .Values.backup.keep }}
            {{- end }}
            {{- end }}
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          # These decide between founding and joining; see _founding.tpl in the chart.
          envFrom:
            - configMapRef: {name: {{ $name }}-founded, optional: true}
            - configMapRef: {name: {{ $name }}-start}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            {{- with include "raft-kv.archiveEnv" . | trim }}
            {{- nindent 12 . }}
            {{- end }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: health, containerPort: 2381}
          # /livez needs no quorum, so an outage of other members restarts no healthy one.
          startupProbe:
            httpGet: {path: /livez, port: health}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: {{ div .Values.startupTimeoutSeconds 2 }}
          livenessProbe:
            httpGet: {path: /livez, port: health}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: health}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/raft-kv}
            {{- range $port := list "client" "peer" }}
            {{- if (get $tls $port).secretName }}
            - {name: {{ $port }}-tls, mountPath: /tls/{{ $port }}, readOnly: true}
            {{- end }}
            {{- end }}
            {{- if .Values.backup.keySecretName }}
            - {name: backup-key, mountPath: /backup-key, readOnly: true}
            {{- end }}
            {{- if .Values.backup.claimName }}
            - {name: backup, mountPath: /backup}
            {{- end }}
      {{- if or $tls.client.secretName $tls.peer.secretName .Values.backup.claimName .Values.backup.keySecretName }}
      volumes:
        {{- range $port := list "client" "peer" }}
        {{- with (get $tls $port).secretName }}
        - name: {{ $port }}-tls
          secret: {secretName: {{ quote . }}, defaultMode: 0440}
        {{- end }}
        {{- end }}
        {{- with .Values.backup.keySecretName }}
        - name: backup-key
          secret: {secretName: {{ quote . }}, defaultMode: 0440}
        {{- end }}
        {{- with .Values.backup.claimName }}
        - name: backup
          persistentVolumeClaim: {claimName: {{ quote . }}}
        {{- end }}
      {{- end }}
