apiVersion: v1
kind: ConfigMap
metadata: {name: web, labels: {app: web}}
data: {boolean: "yes", octal: "0755", empty: "", date: "2001-02-03", lines: "  a: b\n\tü\n\n", "n": "~"}
binaryData: {bytes: AP8K}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, labels: {app: web}}
spec:
  replicas: 0
  selector: {matchLabels: {app: web}}
  strategy: {rollingUpdate: {maxSurge: 50%, maxUnavailable: 0}}
  template:
    metadata: {labels: {app: web}}
    spec:
      automountServiceAccountToken: false
      containers:
        - name: web
          image: web
          args: ["", "1"]
          envFrom: [{configMapRef: {name: web}}]
          ports: [{name: http, containerPort: 80}]
          readinessProbe: {httpGet: {port: http}}
          livenessProbe: {tcpSocket: {port: 80}}
          resources: {limits: {cpu: 500m, memory: 1Gi}}
      volumes: [{name: tmp, emptyDir: {}}, {name: web, configMap: {name: web}}]
