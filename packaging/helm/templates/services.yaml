apiVersion: v1
kind: Service
metadata:
  {{- include "rusd.metadata" (list . (include "rusd.name" .)) | nindent 2 }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "rusd.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: 2379}
---
apiVersion: v1
kind: Service
metadata: {{- include "rusd.metadata" (list . (include "rusd.headless" .)) | nindent 2 }}
spec:
  clusterIP: None
  # Members must find each other before any is ready.
  publishNotReadyAddresses: true
  selector: {{- include "rusd.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: 2379}
    - {name: peer, port: 2380, targetPort: 2380}
    - {name: metrics, port: 2381, targetPort: 2381}
