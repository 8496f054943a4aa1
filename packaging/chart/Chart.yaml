apiVersion: v2
name: raft-kv
description: A replicated key-value store that speaks etcd's v3 API
type: application
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.27.0-0"
