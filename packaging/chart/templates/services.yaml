{{- $name := include "raft-kv.name" . }}
# The address for clients.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "raft-kv.labels" . | nindent 4 }}
spec:
  selector: {{- include "raft-kv.memberLabels" . | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: client}
---
# Gives each pod a host name. Members must reach each other before any of them can be ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-members
  labels: {{- include "raft-kv.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "raft-kv.memberLabels" . | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: client}
    - {name: peer, port: 2380, targetPort: peer}
---
# The address for --join. Unlike a list of pods, it does not change with `replicas`, so scaling
# restarts no member.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-join
  labels: {{- include "raft-kv.labels" . | nindent 4 }}
spec:
  clusterIP: None
  selector: {{- include "raft-kv.memberLabels" . | nindent 4 }}
  ports:
    - {name: peer, port: 2380, targetPort: peer}
