{{/* `helm upgrade --reuse-values` lacks the defaults that the installed chart did not have. */}}
{{- define "raft-kv.minReadySeconds" -}}
{{ ternary .Values.minReadySeconds 35 (hasKey .Values "minReadySeconds") | int }}
{{- end }}

{{/* The template of a member's pod. */}}
{{- define "raft-kv.memberPod" -}}
{{- $name := include "raft-kv.name" . }}
{{- $tls := .Values.tls }}
{{- $tlsSecrets := dict "client" $tls.client.secretName "peer" (include "raft-kv.peerSecret" .) }}
{{- $rootSecret := include "raft-kv.rootSecret" . }}
{{- $preStop := int (ternary .Values.preStopSeconds 5 (hasKey .Values "preStopSeconds")) }}
{{- /*
Disruption budgets ignore minReadySeconds, and so does this StatefulSet before Kubernetes 1.34. The
next member therefore waits itself until DNS has the address of the one that restarted before it.
*/}}
{{- $preStop = max $preStop (include "raft-kv.minReadySeconds" . | int) }}
{{- if semverCompare "<1.30.0-0" .Capabilities.KubeVersion.Version }}
  {{- /* These releases lack the sleep action, and the image has no program for it. */}}
  {{- $preStop = 0 }}
{{- end }}
metadata:
  labels: {{- include "raft-kv.memberLabels" . | nindent 4 }}
    {{- with .Values.podLabels }}{{ toYaml . | nindent 4 }}{{ end }}
  {{- with .Values.podAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- include "raft-kv.pod" . | nindent 2 }}
  # A stopping member may take a minute to rewrite a missing file.
  terminationGracePeriodSeconds: {{ add 90 $preStop }}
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
  topologySpreadConstraints: {{- toYaml . | nindent 4 }}
  {{- end }}
  containers:
    - name: member
      {{- include "raft-kv.container" . | nindent 6 }}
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
        {{- if $tlsSecrets.peer }}
        - --peer-cert-file=/tls/peer/tls.crt
        - --peer-key-file=/tls/peer/tls.key
        - --peer-trusted-ca-file=/tls/peer/ca.crt
        # Peers are identified by this name, so a client of the same CA cannot act as one. Their
        # source addresses are not checked, because DNS lags behind a pod's new address.
        - --peer-cert-allowed-hostname={{ include "raft-kv.joinHost" . }}
        - --peer-skip-client-san-verification
        {{- else if include "raft-kv.joinsAsClient" . }}
        # The peer port stays plain. These flags are for the call with which a member joins.
        - --peer-cert-file=/tls/client/tls.crt
        - --peer-key-file=/tls/client/tls.key
        - --peer-trusted-ca-file=/tls/client/ca.crt
        - --peer-cert-allowed-hostname={{ include "raft-kv.clientHost" . }}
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
        {{- with $rootSecret }}
        - name: ETCD_ROOT_PASSWORD
          valueFrom:
            secretKeyRef: {name: {{ quote . }}, key: password}
        # The entry point then refuses an empty password.
        - name: ALLOW_NONE_AUTHENTICATION
          value: "no"
        {{- end }}
        {{- /* Not a flag, because older images would refuse that. */}}
        {{- if and .Values.backup.url .Values.backup.unencrypted (not .Values.backup.keySecretName) }}
        - {name: ETCD_BACKUP_UNENCRYPTED, value: "true"}
        {{- end }}
        {{- /* For `kubectl exec`. A variable in `extraEnv` replaces its default. */}}
        {{- $defaults := dict }}
        {{- if $rootSecret }}
          {{- $_ := set $defaults "ETCDCTL_USER" "root:$(ETCD_ROOT_PASSWORD)" }}
        {{- end }}
        {{- if $tls.client.secretName }}
          {{- $_ := set $defaults "ETCDCTL_ENDPOINTS" (printf "https://$(POD_NAME).%s:2379" (include "raft-kv.memberDomain" .)) }}
          {{- $_ := set $defaults "ETCDCTL_CACERT" "/tls/client/ca.crt" }}
          {{- if $tls.client.requireCertificate }}
            {{- $_ := set $defaults "ETCDCTL_CERT" "/tls/client/tls.crt" }}
            {{- $_ := set $defaults "ETCDCTL_KEY" "/tls/client/tls.key" }}
          {{- end }}
        {{- end }}
        {{- /* For `backup verify`, because /tmp is read-only. An emptyDir would block plain drains. */}}
        {{- $_ := set $defaults "TMPDIR" "/var/lib/raft-kv" }}
        {{- range .Values.extraEnv }}{{ $_ := unset $defaults .name }}{{ end }}
        {{- range $variable, $value := $defaults }}
        - {name: {{ $variable }}, value: {{ quote $value }}}
        {{- end }}
        {{- with include "raft-kv.archiveEnv" . | trim }}
        {{- nindent 8 . }}
        {{- end }}
      ports:
        - {name: client, containerPort: 2379}
        - {name: peer, containerPort: 2380}
        - {name: health, containerPort: 2381}
      {{- if $preStop }}
      lifecycle:
        preStop:
          sleep: {seconds: {{ $preStop }}}
      {{- end }}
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
      resources: {{- toYaml .Values.resources | nindent 8 }}
      volumeMounts:
        - {name: data, mountPath: /var/lib/raft-kv}
        {{- range $port := list "client" "peer" }}
        {{- if get $tlsSecrets $port }}
        - {name: {{ $port }}-tls, mountPath: /tls/{{ $port }}, readOnly: true}
        {{- end }}
        {{- end }}
        {{- if .Values.backup.keySecretName }}
        - {name: backup-key, mountPath: /backup-key, readOnly: true}
        {{- end }}
        {{- if .Values.backup.claimName }}
        - {name: backup, mountPath: /backup}
        {{- end }}
        {{- with .Values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  {{- if or $tlsSecrets.client $tlsSecrets.peer .Values.backup.claimName .Values.backup.keySecretName .Values.extraVolumes }}
  volumes:
    {{- range $port := list "client" "peer" }}
    {{- with get $tlsSecrets $port }}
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
    {{- with .Values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- end }}
{{- end }}
