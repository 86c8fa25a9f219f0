apiVersion: v1
kind: Service
metadata:
  {{- include "rusd.metadata" (dict "top" . "name" (include "rusd.name" .) "annotations" .Values.service.annotations) | nindent 2 }}
spec:
  type: {{ .Values.service.type }}
  {{- with .Values.service.trafficDistribution }}
  trafficDistribution: {{ . }}
  {{- end }}
  selector: {{- include "rusd.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: 2379}
---
apiVersion: v1
kind: Service
metadata: {{- include "rusd.metadata" (dict "top" . "name" (include "rusd.headless" .)) | nindent 2 }}
spec:
  clusterIP: None
  # Members must find each other before any is ready.
  publishNotReadyAddresses: true
  selector: {{- include "rusd.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: 2379}
    - {name: peer, port: 2380, targetPort: 2380}
    - {name: metrics, port: 2381, targetPort: 2381}
