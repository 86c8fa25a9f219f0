apiVersion: v2
name: rusd
description: A replacement for etcd v3 that manages its own membership
type: application
version: 2.1.0
appVersion: 2.1.0
kubeVersion: ">=1.27.0-0"
keywords: [etcd, key-value, raft]
